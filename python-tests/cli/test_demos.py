"""The demos succeed only if they observed what they claim, and leave nothing behind."""

import contextlib
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Process, eventually, server_binary
from raft_harness.cli import CommandResult, raft_server
from raft_harness.http import Http
from raft_harness.ports import FIRST, LAST, free_ports
from raft_harness.procfs import children, process_state
from regenerate_demos import DEMOS, run, saved

GOOD = "All of this was observed. The servers are stopped, and their directory is removed."


def running_in(directory: Path) -> list[int]:
    """The processes whose working directory is this one or below it."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            cwd = str((process / "cwd").readlink())
        except OSError:
            continue
        if cwd.startswith(str(directory)):
            found.append(int(process.name))
    return found


@pytest.fixture
def scratch(tmp_path: Path) -> Iterator[Path]:
    """The temporary directory for demos. No file or process may be left in it."""
    directory = tmp_path / "scratch"
    directory.mkdir()
    yield directory
    assert running_in(directory) == []
    assert list(directory.iterdir()) == []


def demo(scratch: Path, *arguments: str, **variables: str) -> CommandResult:
    env = {"TMPDIR": str(scratch), **variables}
    return raft_server("demo", *arguments, directory=scratch.parent, env=env, timeout=2 * TIMEOUT)


class RunningDemo:
    """A running demo."""

    def __init__(self, scratch: Path, *arguments: str) -> None:
        env = {"TMPDIR": str(scratch)}
        command: list[str | Path] = [server_binary(), "demo", *arguments]
        stdin = subprocess.PIPE if "--step" in arguments else subprocess.DEVNULL
        self.process = Process(command, scratch.parent / "out", env=env, stdin=stdin)

    def says(self, text: str) -> "RunningDemo":
        eventually(lambda: text in self.process.output(), f"it says {text!r}")
        return self

    def resume(self) -> "RunningDemo":
        """Lets a demo with --step run to its end. Until then, it neither kills nor starts a server."""
        assert self.process.child.stdin
        self.process.child.stdin.close()
        return self

    def step_to(self, last_pause: int) -> "RunningDemo":
        """Lets a demo with --step run until it waits for the nth time."""
        assert self.process.child.stdin
        for pause in range(1, last_pause + 1):
            eventually(lambda n=pause: self.process.output().count("Press Enter") == n, "it waits")
            if pause < last_pause:
                os.write(self.process.child.stdin.fileno(), b"\n")
        return self

    def servers(self) -> list[int]:
        return children(self.process.pid)

    def ends_badly(self) -> str:
        code = self.process.wait()
        output = self.process.output()
        assert code == 1, output
        assert GOOD not in output
        last = output.splitlines()[-1]
        assert last.startswith("raft-server: ")
        return last


@pytest.mark.parametrize("size", [3, pytest.param(5, marks=pytest.mark.long)])
def test_failover(scratch: Path, size: int) -> None:
    done = demo(scratch, "failover", "--rounds", "2", "--nodes", str(size))
    assert (done.code, done.err) == (0, ""), done
    assert done.out.splitlines()[-1] == GOOD
    assert len(re.findall(r"No write for: median \S+ ms, min \S+ ms, max \S+ ms\.", done.out)) == 2
    row = r"^   node_\d, term \d+ +\S+ ms   node_\d, term \d+ +\S+ ms$"
    assert len(re.findall(row, done.out, re.MULTILINE)) == 4
    assert max(map(len, done.out.replace(str(scratch), "/tmp").splitlines())) <= 100
    (count,) = re.findall(r"(\d+) writes were acknowledged", done.out)
    assert int(count) > 10
    assert done.out.count(f"all {count} are there") == size
    assert "\x1b" not in done.out, "colour is for terminals"


@pytest.mark.long
def test_terms_increase_and_leaders_change(scratch: Path) -> None:
    done = demo(scratch, "failover", "--rounds", "3")
    rounds = re.findall(r"^   (node_\d), term (\d+) .* (node_\d), term (\d+) ", done.out, re.MULTILINE)
    assert len(rounds) == 6
    for before, old, after, new in rounds:
        assert before != after
        assert int(old) < int(new)


@pytest.mark.full
def test_consistency(scratch: Path) -> None:
    done = demo(scratch, "consistency")
    assert (done.code, done.err) == (0, ""), done
    assert done.out.splitlines()[-1] == GOOD
    for words in (
        r"\n   set balance = 200 +50[34] (timeout|no_leader)\n",
        r"\n   get balance +50[34] (timeout|no_leader)\n",
        r"\n   get balance\?consistency=stale +200: 100, which may be old",
        r"acknowledged \S+ ms after the partition",
        r"set balance = 300 through node_\d: acknowledged",
        r"entries of term \d+ that it cannot commit",
    ):
        assert re.search(words, done.out), words
    assert len(re.findall(r"node_\d holds (\d+) keys; balance is 300", done.out)) == 3
    assert max(map(len, done.out.replace(str(scratch), "/tmp").splitlines())) <= 100


@pytest.mark.full
def test_it_waits_for_the_user(scratch: Path) -> None:
    """Until nothing can be entered any more."""
    done = demo(scratch, "failover", "--rounds", "1", "--step")
    assert (done.code, done.err) == (0, ""), done
    assert len(re.findall(r"^   node_\d  http://127\.0\.0\.1:\d+$", done.out, re.MULTILINE)) == 3
    assert done.out.count("\nPress Enter to continue.\n") == 4


@pytest.mark.long
def test_the_partition_lasts_while_it_waits_for_the_user(scratch: Path) -> None:
    running = RunningDemo(scratch, "consistency", "--step").step_to(3)
    time.sleep(25)  # The servers try every address that they know of each other.
    balances = []
    for port in re.findall(r"http://127\.0\.0\.1:(\d+)", running.process.output()):
        with contextlib.closing(Http("127.0.0.1", int(port))) as http:
            balances.append(http.get("/api/get/balance?consistency=stale").json()["value"])
    code = running.resume().process.wait(60)
    assert (sorted(balances), code) == ([100, 300, 300], 0), running.process.output()


@pytest.mark.full
def test_the_servers_of_a_demo_ignore_the_users_settings(scratch: Path) -> None:
    (scratch.parent / "raft.toml").write_text("nonsense = true\n")
    assert demo(scratch, "consistency", RAFT_HOST="0.0.0.0", RAFT_PEERS="nobody").code == 0


@pytest.mark.full
def test_a_demo_fails_if_another_process_kills_a_server(scratch: Path) -> None:
    running = RunningDemo(scratch, "consistency").says("1. Reads")
    victim = running.servers()[0]
    os.kill(victim, signal.SIGKILL)
    assert "was killed by signal 9, but not because of this demo" in running.ends_badly()


@pytest.mark.long
def test_the_failover_demo_fails_if_a_server_is_killed(scratch: Path) -> None:
    running = RunningDemo(scratch, "failover", "--rounds", "100").says("1. The leader")

    def spoil() -> bool:
        # The demo kills servers too: one that it was about to kill is not missed.
        for victim in running.servers()[:1]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(victim, signal.SIGKILL)
        return not running.process.running

    eventually(spoil, "it ends", 60, interval=0.5)
    assert "not because of this demo" in running.ends_badly()


@pytest.mark.parametrize("name", ["failover", pytest.param("consistency", marks=pytest.mark.long)])
@pytest.mark.full
def test_a_demo_reports_no_success_without_a_quorum(scratch: Path, name: str) -> None:
    running = RunningDemo(scratch, name, "--step").says("Press Enter")
    for victim in running.servers()[:2]:
        os.kill(victim, signal.SIGSTOP)
    assert running.resume().ends_badly()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.parametrize("name", ["failover", pytest.param("consistency", marks=pytest.mark.long)])
@pytest.mark.full
def test_an_interrupt_cleans_up(scratch: Path, name: str, number: signal.Signals) -> None:
    running = RunningDemo(scratch, name, "--step").says("Press Enter")
    assert len(running.servers()) >= 2
    running.resume().says("1. ").process.send(number)
    assert running.process.wait() == 130
    assert GOOD not in running.process.output()


@pytest.mark.full
def test_a_demo_takes_no_port_that_another_test_may_have_chosen(scratch: Path) -> None:
    running = RunningDemo(scratch, "consistency", "--step").says("Press Enter")
    commands = "".join(Path(f"/proc/{server}/cmdline").read_text() for server in running.servers())
    running.resume().process.send(signal.SIGTERM)
    running.process.wait()
    ports = [int(port) for port in re.findall(r"\0node_\d\0(\d+)\0", commands)]
    assert len(ports) >= 3
    assert [port for port in ports if FIRST <= port <= LAST] == []


@pytest.mark.full
def test_kill_9_leaves_no_server(tmp_path: Path) -> None:
    running = RunningDemo(tmp_path, "consistency").says("1. ")
    running.process.kill()
    eventually(lambda: not running_in(tmp_path), "its servers end with it")


@pytest.mark.full
def test_kill_9_leaves_no_paused_server(tmp_path: Path) -> None:
    running = RunningDemo(tmp_path, "failover", "--rounds", "3").says("2. The leader is paused")

    def a_paused_server() -> bool:
        assert running.process.running, running.process.output()
        return "T" in map(process_state, running.servers())

    eventually(a_paused_server, "a server stands still", interval=0.002)
    running.process.kill()
    eventually(lambda: not running_in(tmp_path), "its servers end with it")


@pytest.mark.full
def test_a_paused_server_ends_with_its_parent(tmp_path: Path) -> None:
    """In a session of its own, where the system does not continue it when its process group is orphaned."""
    (port,) = free_ports(1)
    program = f"""if True:
        import os, signal, subprocess, time, urllib.request
        command = [{str(server_binary())!r}, "solo", "{port}", "--peers", "solo=127.0.0.1:{port}"]
        command.append("--exit-with-parent")
        server = subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)
        while True:
            try:
                urllib.request.urlopen("http://127.0.0.1:{port}/readyz")
                break
            except OSError:
                time.sleep(0.05)
        os.kill(server.pid, signal.SIGSTOP)
        os.kill(os.getpid(), signal.SIGKILL)
    """
    parent = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, timeout=TIMEOUT, check=False)
    assert parent.returncode == -signal.SIGKILL
    eventually(lambda: not running_in(tmp_path), "it has ended")


@pytest.mark.full
def test_a_demo_fails_if_its_stdout_is_closed(scratch: Path) -> None:
    command = f"{server_binary()} demo consistency | head -1 >&2; exit ${{PIPESTATUS[0]}}"
    process = Process(["bash", "-c", command], scratch.parent / "out", env={"TMPDIR": str(scratch)})
    assert process.wait(TIMEOUT) == 1
    assert len(process.output().splitlines()) == 1


def normal(line: str) -> str:
    """Masks what differs between runs."""
    for pattern, instead in (
        (r"\S*raft-demo-\w+", "DIRECTORY"),
        (r"\b(leader|follower)\b", "ROLE"),
        (r"nothing yet", "#"),
        (r"\b(timeout|no_leader)\b", "CODE"),
        (r"\d+(\.\d+)?", "#"),
        (r" +", " "),
    ):
        line = re.sub(pattern, instead, line)
    return line.strip()


def general(output: str) -> list[str]:
    return [normal(line) for line in output.splitlines() if not line.strip().startswith(">")]


@pytest.mark.parametrize("name", DEMOS)
@pytest.mark.full
def test_it_prints_what_is_saved(name: str) -> None:
    assert general(saved(name).read_text()) == general(run(name)), "run python-tests/regenerate_demos.py"
