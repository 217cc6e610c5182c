"""What scripts rely on: locks that cover the whole job, watch commands, and exit codes."""

import fcntl
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pexpect
import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cli import raft_server
from raft_harness.cli_fixtures import Cli
from raft_harness.process import Process, clean_environment
from raft_harness.tls import TlsCluster

Start = Callable[..., Process]
# It holds a file lock for as long as it runs.
WORKER = "exec 9>busy; flock 9; echo $$ >pid; >ready; exec sleep 90"


@pytest.fixture
def start(client_cli: Cli, tmp_path: Path) -> Iterator[Start]:
    """Starts the CLI in the background, in a directory with the script `worker`."""
    (tmp_path / "worker").write_text(WORKER)
    (tmp_path / "stubborn").write_text(f"trap '' TERM; {WORKER}")
    started: list[Process] = []

    def run(*arguments: str, stdin: int = subprocess.DEVNULL) -> Process:
        log = tmp_path / f"{len(started)}.log"
        started.append(Process([*client_cli.command, *arguments], log, tmp_path, stdin=stdin))
        return started[-1]

    yield run
    for process in started:
        process.kill()
    if is_working(tmp_path):
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)


def is_working(directory: Path) -> bool:
    with (directory / "busy").open("a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def job_arguments(cli: Cli, kind: str) -> list[str]:
    """The arguments with which `lock` or `watch` runs the command after them once."""
    if kind == "lock":
        return ["lock", "job", "--ttl", "60", "--"]
    since = str(cli.json("set", "before", "1")["revision"])
    cli.ok("set", "k", "v")
    return ["watch", "k", "--since", since, "--"]


@pytest.mark.parametrize("kind", ["lock", "watch"])
@pytest.mark.parametrize(
    "wrapper", [[], ["timeout", "80"], pytest.param(["sh", "-c", '"$@"; true', "-"], marks=pytest.mark.full)]
)
@pytest.mark.full
def test_ctrl_c_lets_a_job_clean_up(client_cli: Cli, kind: str, wrapper: list[str]) -> None:
    job = "import time\ntry: print('ready'); time.sleep(90)\nfinally: time.sleep(0.3); print('cleaned')"
    if "timeout" in wrapper:  # It repeats the signal, as it does without the CLI.
        job = "import os, signal, time\n"
        job += "signal.signal(2, lambda *_: (os.write(1, b'cleaned\\n'), os._exit(0)))\n"
        job += "print('ready'); time.sleep(90)"
    program, *arguments = [*client_cli.command, *job_arguments(client_cli, kind), *wrapper]
    with pexpect.spawn(program, [*arguments, sys.executable, "-c", job]) as terminal:
        terminal.expect("ready")
        terminal.sendintr()
        assert b"cleaned\r\n" in terminal.read()


def in_terminal(cli: Cli, ttl: str, *command: str) -> pexpect.spawn:
    program, *arguments = cli.command
    return pexpect.spawn(program, [*arguments, "lock", "job", "--ttl", ttl, "--", *command], timeout=TIMEOUT)


@pytest.mark.parametrize("script", ["sh -c {work} & wait", "timeout 900 sh -c {work}; echo next"])
def test_ctrl_c_stops_work_that_the_terminal_does_not_reach(client_cli: Cli, script: str) -> None:
    script = script.format(work="'echo ready; exec sleep 900'")
    with in_terminal(client_cli, "600", "sh", "-c", script) as terminal:
        terminal.expect("ready")
        terminal.sendintr()
        assert b"next" not in terminal.read()
    assert terminal.signalstatus == signal.SIGINT


@pytest.mark.parametrize("kind", ["lock", "watch"])
@pytest.mark.full
def test_ctrl_c_ends_a_shell_loop(client_cli: Cli, kind: str) -> None:
    command = [
        *client_cli.command,
        *job_arguments(client_cli, kind),
        "sh",
        "-c",
        "echo ready; exec sleep 900",
    ]
    loop = 'for n in 1; do "$@"; echo next; done'
    with pexpect.spawn("bash", ["-c", loop, "-", *command], timeout=TIMEOUT) as terminal:
        terminal.expect("ready")
        terminal.sendintr()
        assert b"next" not in terminal.read()


@pytest.mark.full
def test_ctrl_c_ends_a_waiter_by_the_signal_and_a_command_keeps_its_exit_code(client_cli: Cli) -> None:
    script = "trap 'exit 130' INT; echo ready; read line"
    with in_terminal(client_cli, "600", "sh", "-c", script) as holder:
        holder.expect("ready")
        with in_terminal(client_cli, "600", "true") as waiter:
            eventually(lambda: len(client_cli.ok("keys").split()) == 2, "it is queued")
            waiter.sendintr()
            waiter.read()
        holder.sendintr()
        holder.read()
    assert (waiter.signalstatus, holder.exitstatus) == (signal.SIGINT, 130)


@pytest.mark.full
def test_a_command_that_handles_ctrl_c_outlasts_the_ttl(client_cli: Cli) -> None:
    script = """
import os, select, signal, time
signal.signal(signal.SIGINT, lambda *_: os.write(1, b"handled"))
print("ready")
# Python would delay the handler of a signal that arrives just before a blocking read.
while not select.select([0], [], [], 0.05)[0]:
    pass
time.sleep(4)
print("finished")
"""
    with in_terminal(client_cli, "3", sys.executable, "-c", script) as terminal:
        terminal.expect("ready")
        for _ in range(2):
            terminal.sendintr()
            terminal.expect("handled")
        terminal.sendline()
        assert b"finished" in terminal.read()
    assert terminal.exitstatus == 0


@pytest.mark.full
def test_a_second_ctrl_c_stops_a_process_that_ignores_the_first(client_cli: Cli) -> None:
    script = "trap 'echo handled' INT; (echo ready; exec sleep 900) & until wait; do :; done; echo finished"
    with in_terminal(client_cli, "600", "sh", "-c", script) as terminal:
        terminal.expect("ready")
        terminal.sendintr()
        terminal.expect("handled")
        assert terminal.expect(["finished", pexpect.TIMEOUT], timeout=1) == 1
        terminal.sendintr()
        terminal.expect("finished")


@pytest.mark.full
def test_sigint_from_a_program_stops_the_job(client_cli: Cli) -> None:
    with in_terminal(client_cli, "600", "sh", "-c", "echo ready; exec sleep 900") as terminal:
        terminal.expect("ready")
        terminal.kill(signal.SIGINT)
        terminal.read()
    assert terminal.exitstatus == 143


@pytest.mark.parametrize("kind", ["lock", "watch"])
@pytest.mark.parametrize("cause", [signal.SIGTERM, signal.SIGKILL])
@pytest.mark.full
def test_an_orphan_without_its_environment_stops(
    client_cli: Cli, start: Start, tmp_path: Path, kind: str, cause: signal.Signals
) -> None:
    """Setting a process title overwrites the environment, too."""
    # Each poll of the CLI reaps orphans, and then tells the watchdog of the others. So wait for two polls.
    script = """(env -i setsid sh worker &)
        for poll in 1 2; do
            orphan=$(sleep 90 >/dev/null & echo $!); kill -9 $orphan
            while kill -0 $orphan; do sleep 0.05; done
        done; >reaped; sleep 90"""
    cli = start(*job_arguments(client_cli, kind), "sh", "-c", script)
    eventually(lambda: (tmp_path / "ready").exists() and (tmp_path / "reaped").exists(), "it has started")
    cli.send(cause)
    assert cli.wait(TIMEOUT) == (143 if (kind, cause) == ("lock", signal.SIGTERM) else -cause)
    if cause == signal.SIGKILL:
        eventually(lambda: not is_working(tmp_path), "the watchdog has stopped the job")
    assert not is_working(tmp_path)


@pytest.mark.full
def test_a_watch_spares_and_reaps_what_an_earlier_command_left(
    client_cli: Cli, start: Start, tmp_path: Path
) -> None:
    script = "if [ -e ready ]; then kill -9 $$; else sh worker & fi"
    watch = start(*job_arguments(client_cli, "watch"), "sh", "-c", script)
    eventually((tmp_path / "ready").exists, "the server has started")
    client_cli.ok("set", "k", "again")
    eventually(lambda: "killed by signal 9" in watch.output(), "the second command has ended")
    assert is_working(tmp_path)
    server = int((tmp_path / "pid").read_text())
    os.kill(server, signal.SIGKILL)
    eventually(lambda: not Path(f"/proc/{server}").exists(), "no zombie remains")


@pytest.mark.full
def test_a_lock_holder_cannot_be_suspended(client_cli: Cli) -> None:
    command = [*client_cli.command, "lock", "job", "--", "sh", "-c", "kill -TSTP $PPID; exit 7"]
    # The kernel discards the signal for a process in a session of its own.
    done = subprocess.run(command, env=clean_environment(), process_group=0, timeout=TIMEOUT, check=False)
    assert done.returncode == 7


@pytest.mark.parametrize("cause", ["SIGTERM", "SIGKILL", "lost", "script killed"])
@pytest.mark.parametrize(
    "script",
    [
        "env -i sh worker",
        pytest.param("(setsid sh worker &); sleep 90", marks=pytest.mark.full),
        pytest.param("timeout 90 sh stubborn", marks=pytest.mark.long),
    ],
)
@pytest.mark.full
def test_the_whole_job_stops(client_cli: Cli, start: Start, tmp_path: Path, script: str, cause: str) -> None:
    lock = start("lock", "job", "--", "sh", "-c", f"echo $$ >script; ({script}; true); >continued")
    eventually((tmp_path / "ready").exists, "the job has started")
    assert is_working(tmp_path)
    if cause == "lost":
        client_cli.ok("delete", "--all")
    elif cause == "script killed":
        os.kill(int((tmp_path / "script").read_text()), signal.SIGKILL)
    else:
        lock.send(signal.Signals[cause])
    assert lock.wait(TIMEOUT) == {"SIGTERM": 143, "SIGKILL": -9, "lost": 3, "script killed": 137}[cause]
    if cause == "SIGKILL":
        eventually(lambda: not is_working(tmp_path), "the watchdog has stopped the job")
    assert not is_working(tmp_path)
    assert not (tmp_path / "continued").exists()


@pytest.mark.full
def test_the_lock_is_held_while_a_child_cleans_up(client_cli: Cli, start: Start, tmp_path: Path) -> None:
    (tmp_path / "slow").write_text("trap '>stopping' TERM; >ready; until [ -e finish ]; do sleep 0.1; done")
    lock = start("lock", "job", "--ttl", "60", "--", "sh", "-c", "sh slow; true")
    eventually((tmp_path / "ready").exists, "the job has started")
    lock.send(signal.SIGTERM)
    eventually((tmp_path / "stopping").exists, "the child has got the signal")
    assert f"(pid {lock.pid})" in client_cli.ok("get", "--prefix", "job/")
    for limit in ("--try", "--wait=200ms"):
        refused = client_cli.run("lock", "job", limit, "--", "echo", "ran")
        assert (refused.code, refused.out) == (1, ""), refused
        assert f"(pid {lock.pid})" in refused.err
    (tmp_path / "finish").touch()
    lock.wait(TIMEOUT)
    new, old = client_cli.ok(
        "lock", "job", "--try", "--", "sh", "-c", "echo $RAFT_FENCING_TOKEN $RAFT_TOKEN_OF_LOCK"
    ).split()
    assert new == old


def test_a_finished_command_can_leave_a_server_running(start: Start, tmp_path: Path) -> None:
    assert start("lock", "job", "--", "sh", "-c", "sh worker &").wait(TIMEOUT) == 0
    eventually((tmp_path / "ready").exists, "the server has started")
    assert is_working(tmp_path)


@pytest.mark.full
def test_a_locked_command_can_read_the_terminal(client_cli: Cli) -> None:
    program, *arguments = client_cli.command
    with pexpect.spawn(
        program, [*arguments, "lock", "job", "--", "sh", "-c", "read a; echo got $a"]
    ) as terminal:
        terminal.sendline("yes")
        assert b"got yes" in terminal.read()


@pytest.mark.parametrize("lines", ["lock job -- sh worker\nset after 1\n", "lock job -- touch ready\n"])
@pytest.mark.full
def test_a_signal_ends_piped_commands(client_cli: Cli, start: Start, tmp_path: Path, lines: str) -> None:
    shell = start(stdin=subprocess.PIPE)
    with shell.child.stdin as pipe:
        os.write(pipe.fileno(), lines.encode())
        eventually((tmp_path / "ready").exists, "the job has started")
        shell.send(signal.SIGTERM)
        assert shell.wait(TIMEOUT) == 130
    assert client_cli.ok("keys") == ""


def test_a_watch_command_gets_changes_of_any_size(client_cli: Cli, start: Start) -> None:
    since = str(client_cli.json("set", "before", "1")["revision"])
    values = ["x" * 200_000, "small"]
    for value in values:
        client_cli.ok("set", "app/k", "-", stdin=value)
    watch = start(
        "watch",
        "--prefix",
        "app/",
        "--since",
        since,
        "--",
        "sh",
        "-c",
        'echo "${RAFT_CHANGE:-$(cat)}"; exit 7',
    )
    eventually(lambda: watch.output().count("exit code 7") == 2, "both failures are reported")
    assert [
        json.loads(line)["changes"][0]["set"]["value"] for line in watch.output().splitlines()[::2]
    ] == values


@pytest.mark.full
def test_a_closed_stdout_hides_no_failure(client_cli: Cli) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    for arguments, stdin, code in [
        ("", b"set a 1\nset b 2\n", 1),
        ("", b"set a 1\n\n", 0),
        ("keys", b"", 0),
        ("export", b"", 1),
        ("get missing -o json", b"", 1),
        ("delete missing -o json", b"", 1),
        ('txn --fail {"if":[{"key":"a","absent":true}]}', b"", 1),
        ('txn --fail {"if":[{"key":"a","present":true}]}', b"", 0),
        ('txn {"if":[{"key":"a","absent":true}]}', b"", 0),
    ]:
        command = [*client_cli.command, *arguments.split()]
        done = subprocess.run(command, input=stdin, stdout=writer, env=clean_environment(), check=False)
        assert done.returncode == code, (arguments, stdin)
    os.close(writer)


@pytest.mark.full
def test_a_dead_member_and_its_advice_are_reported_once(make_cluster) -> None:
    node = make_cluster(3)[0].start()
    eventually(lambda: "peer_unreachable" in node.log_text(), "the node logs its problems")
    cli = Cli(node)
    for text in (node.log_text().partition("peer_unreachable")[0], cli.run("why").out):
        assert text.count("data directory is new") == 1, text
    assert cli.run("status").out.lower().count("connection refused") == 2
    failed = raft_server("client", "--endpoints", node.address, "--timeout", "1s", "get", "k")
    assert failed.err.count("no leader") <= 1


@pytest.mark.full
def test_tls_flags_override_their_variables(make_cluster) -> None:
    cluster = make_cluster(1, kind=TlsCluster, arguments=["--tls-client-auth"]).start()
    flags, command = (
        cluster.certificates.options("client"),
        ["client", "--endpoints", cluster.endpoints, "keys"],
    )
    assert raft_server(*command, *flags, env={"RAFT_TLS_CA": "missing"}).code == 0
    assert raft_server(*command, *flags[2:], env={"RAFT_TLS_CA": str(flags[1])}).code == 0
    assert "RAFT_TLS_CA" in raft_server(*command, *flags[2:]).one_line_error()
    missing = raft_server(*command, *flags[2:], env={"RAFT_TLS_CA": "missing"})
    assert "the path is in RAFT_TLS_CA" in missing.one_line_error()
    assert "--tls-key" in raft_server(*command, *flags[:4]).one_line_error()


@pytest.mark.full
def test_status_shows_a_held_cluster_version(client_cli: Cli, make_cluster) -> None:
    held = Cli(make_cluster(1, arguments=["--max-cluster-version=5"]).start()[0])
    eventually(lambda: "held at 5 by --max-cluster-version" in held.ok("status"), "the version has risen")
    assert "held" not in client_cli.ok("status")
    held.node.pause()
    timed_out = raft_server("client", "--endpoints", held.node.address, "--timeout", "5", "get", "k")
    assert timed_out.code == 3
    assert "--timeout is 5 ms" in timed_out.err


@pytest.mark.full
def test_status_does_not_merge_a_copy_with_its_original(make_cluster) -> None:
    original, copy = make_cluster(2).start(), make_cluster(2)
    original[0].set_eventually("k", 1)
    original.kill_all()
    for source, target in zip(original, copy, strict=True):
        source.copy_data(target.data)
    for cluster in (original.start(), copy.start()):
        assert "two copies" not in Cli(cluster[0]).run("status").err
    for command in (["status"], ["safe-to-stop", "node_0"]):
        mixed = raft_server("client", "--endpoints", f"{original[0].address},{copy[1].address}", *command)
        assert (mixed.code, "two copies" in mixed.err) == (2, True)
        assert mixed.out.startswith("NODE ") == (command == ["status"])
