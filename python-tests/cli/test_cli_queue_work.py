"""The CLI's own part of jobs. bindings/test_job_conformance.py has what all interfaces share."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, MakeCluster, Process, eventually, procfs
from raft_harness.cli import raft_server
from raft_harness.cli_fixtures import Cli
from raft_harness.ports import free_ports
from raft_harness.process import clean_environment
from raft_harness.releases import previous_server
from raft_py import Queue, QueueCounts, RaftClient, TooLargeError

Work = Callable[..., Process]
# It records its process, and waits for the file `go`.
WAITS = "echo $$ >new; mv new pid; until [ -e go ]; do sleep 0.02; done"
TEXT = "$(touch ran) `touch ran`; touch ran \x1b[2J\x9b\u202e\r\nstate: done"


@pytest.fixture
def client(client_cli: Cli) -> Iterator[RaftClient]:
    with RaftClient([client_cli.node.address], timeout=TIMEOUT) as client:
        yield client


@pytest.fixture
def queue(client: RaftClient) -> Queue:
    return Queue(client, "jobs")


@pytest.fixture
def work(client_cli: Cli, tmp_path: Path) -> Iterator[Work]:
    def start(script: str, *options: str, cli: Cli = client_cli, name: str = "jobs") -> Process:
        command = [*cli.command, "queue", "work", name, *options, "--", "sh", "-c", script]
        worker = Process(command, tmp_path / "log", tmp_path, {"RAFT_ENDPOINTS": cli.node.address})
        stack.callback(worker.kill)
        return worker

    with ExitStack() as stack:
        yield start


def running_command(directory: Path) -> int:
    eventually((directory / "pid").exists, "the command runs")
    return int((directory / "pid").read_text())


def has_exited(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except OSError:
        return True


def test_sigterm_lets_the_command_finish(work: Work, queue: Queue, tmp_path: Path) -> None:
    first, _ = queue.put_many(["first", "second"])
    worker = work(f"{WAITS}; cat; echo; echo", "--keep-result=1h")
    running_command(tmp_path)
    worker.send(signal.SIGTERM)
    eventually(lambda: "a second signal stops it" in worker.output(), "it has the signal")
    (tmp_path / "go").touch()
    assert worker.wait() == 0
    assert queue.result(first, 0) == "first\n"
    assert queue.counts() == QueueCounts(1, 0, 0, 0)


@pytest.mark.full
def test_a_second_signal_stops_the_command_and_uses_no_attempt(
    work: Work, queue: Queue, tmp_path: Path
) -> None:
    queue.put(1)
    worker = work(f"trap 'exit 0' TERM; {WAITS}", "--max-attempts=1")
    command = running_command(tmp_path)
    worker.send(signal.SIGTERM)
    eventually(lambda: "a second signal stops it" in worker.output(), "it has the signal")
    worker.send(signal.SIGINT)
    assert worker.wait() == 0
    assert has_exited(command)
    with queue.claim(0) as job:
        assert job.attempt == 1


@pytest.mark.full
@pytest.mark.parametrize(("options", "code"), [([], 0), (["--once"], -signal.SIGTERM)])
def test_sigterm_ends_an_idle_worker(work: Work, client_cli: Cli, options: list[str], code: int) -> None:
    eventually(lambda: client_cli.node.metrics()["raft_watchers"] == 0, "nobody waits")
    worker = work("true", *options)
    eventually(lambda: client_cli.node.metrics()["raft_watchers"] == 1, "it waits")
    worker.send(signal.SIGTERM)
    assert (worker.wait(), worker.output()) == (code, "")


@pytest.mark.full
def test_a_cancelled_job_stops_its_command_and_the_worker_continues(
    work: Work, client_cli: Cli, queue: Queue, tmp_path: Path
) -> None:
    first, second = queue.put_many(["slow", "quick"])
    work("grep -q quick && exit; sleep 600 & echo $! >new; mv new pid; wait", "--keep-result=1h")
    descendant = running_command(tmp_path)
    refused = client_cli.run("queue", "cancel", "jobs", first)
    assert (refused.code, "give --running" in refused.err) == (1, True)
    assert client_cli.ok("queue", "cancel", "jobs", first, "--running").startswith("cancelled job ")
    assert queue.result(second, TIMEOUT) == ""
    assert has_exited(descendant)
    assert (queue.job(first), queue.counts()) == (None, QueueCounts(0, 0, 0, 0))


@pytest.mark.full
def test_a_killed_worker_takes_its_command_with_it(work: Work, queue: Queue, tmp_path: Path) -> None:
    queue.put(1)
    worker = work(WAITS)
    command = running_command(tmp_path)
    worker.kill()
    eventually(lambda: has_exited(command), "the command has exited")


@pytest.mark.full
def test_an_outage_stops_the_command_but_not_the_worker(
    work: Work, make_cluster: MakeCluster, tmp_path: Path
) -> None:
    node = make_cluster(1).start()[0]
    cli = Cli(node)
    job_id = cli.ok("queue", "put", "jobs", "1").strip()
    work(f"{WAITS}; echo $RAFT_JOB_ATTEMPT", "--ttl=4s", "--keep-result=1h", cli=cli)
    command = running_command(tmp_path)
    node.kill()
    eventually(lambda: has_exited(command), "the command is stopped")
    (tmp_path / "go").touch()
    node.start().wait_healthy()
    assert cli.json("queue", "show", "jobs", job_id, "--wait")["result"] == "2"


@pytest.mark.full
def test_a_failed_command_is_retried_after_the_delay(work: Work, queue: Queue) -> None:
    job_id = queue.put(1)
    worker = work("exit 9", "--retry-delay=3600.5", "--once")
    assert worker.wait() == 9
    assert worker.output() == f"raft-server: job {job_id}, attempt 1: sh has ended with exit code 9\n"
    assert queue.counts() == QueueCounts(0, 0, 1, 0)


@pytest.mark.full
def test_a_command_that_cannot_run_ends_the_worker_and_uses_no_attempt(client_cli: Cli, queue: Queue) -> None:
    queue.put(1)
    done = client_cli.run("queue", "work", "jobs", "--max-attempts=1", "--", "/missing")
    assert "cannot run /missing" in done.one_line_error()
    with queue.claim(0) as job:
        assert job.attempt == 1


@pytest.mark.full
@pytest.mark.parametrize(("script", "closed"), [("echo a", "stdout"), ("trap '' PIPE; echo a >&2", "stderr")])
def test_a_closed_output_ends_the_worker_and_uses_no_attempt(
    client_cli: Cli, queue: Queue, script: str, closed: str
) -> None:
    queue.put_many([1, 2])
    reader, writer = os.pipe()
    os.close(reader)
    command = [*client_cli.command, "queue", "work", "jobs", "--", "sh", "-c", script]
    with os.fdopen(writer, "wb") as pipe:
        stdout, stderr = (pipe, None) if closed == "stdout" else (None, pipe)
        done = subprocess.run(
            command, stdout=stdout, stderr=stderr, env=clean_environment(), timeout=TIMEOUT, check=False
        )
    assert (done.returncode, queue.counts()) == (1, QueueCounts(2, 0, 0, 0))
    with queue.claim(0) as job:
        assert job.attempt == 1


@pytest.mark.full
def test_a_result_waits_for_space_in_a_full_store(
    work: Work, make_cluster: MakeCluster, tmp_path: Path
) -> None:
    cli = Cli(make_cluster(1, arguments=["--max-store-mib=1"]).start()[0])
    with RaftClient([cli.node.address], timeout=TIMEOUT) as client:
        queue = Queue(client, "jobs")
        cancelled, job_id = queue.put_many([1, 2])
        with suppress(TooLargeError):
            for number in range(20):
                client[f"filler/{number}"] = "x" * 100_000
        script = "cat >>runs; head -c 200000 /dev/zero | tr '\\0' x"

        def wait_for_notices(count: int) -> None:
            eventually(lambda: worker.output().count("waits for space") == count, "the worker waits")

        worker = work(script, "--keep-result=1h", cli=cli)
        wait_for_notices(1)
        assert queue.cancel(cancelled, running=True)
        wait_for_notices(2)
        worker.send(signal.SIGTERM)
        assert worker.wait() == 0
        assert (queue.job(job_id).state, queue.job(job_id).attempt) == ("waiting", 0)
        worker = work(script, "--keep-result=1h", cli=cli)
        wait_for_notices(3)
        cli.ok("delete", "--prefix", "filler/")
        assert queue.result(job_id, TIMEOUT) == "x" * 200_000
        assert (tmp_path / "runs").read_text() == "122"


@pytest.mark.full
def test_a_command_does_not_get_the_workers_token(client_cli: Cli, queue: Queue, tmp_path: Path) -> None:
    queue.put(1)
    (tmp_path / "token").write_text("t" * 32)
    script = "echo $RAFT_TOKEN_FILE $RAFT_TOKEN"
    command = [*client_cli.command, "--token-file=token", "queue", "work", "jobs", "--once", "--"]
    worker = Process([*command, "sh", "-c", script], tmp_path / "log", tmp_path, {"RAFT_TOKEN": "o" * 32})
    assert worker.wait() == 0, worker.output()
    assert worker.output().split() == ["o" * 32]


@pytest.mark.full
def test_a_closed_stdout_does_not_excuse_a_command_with_a_result(client_cli: Cli, queue: Queue) -> None:
    queue.put(1)
    reader, writer = os.pipe()
    os.close(reader)
    options = ["--once", "--max-attempts=1", "--keep-result=1h"]
    command = [*client_cli.command, "queue", "work", "jobs", *options, "--", "false"]
    with os.fdopen(writer, "wb") as pipe:
        subprocess.run(command, stdout=pipe, env=clean_environment(), timeout=TIMEOUT, check=False)
    assert queue.counts() == QueueCounts(0, 0, 0, 1)


@pytest.mark.full
def test_an_id_that_no_environment_can_hold_fails_only_its_job(work: Work, client: RaftClient) -> None:
    client[f"jobs/items/{1:020}\0"] = 1
    queue = Queue(client, "jobs")
    job_id = queue.put(2)
    work("cat", "--keep-result=1h", "--max-attempts=1")
    assert queue.result(job_id, TIMEOUT) == "2"
    assert queue.counts() == QueueCounts(0, 0, 0, 1)


@pytest.mark.full
@pytest.mark.parametrize(
    ("script", "result"),
    [
        ("cat", "x" * 1_000_000),
        ("true", ""),
        ("(sleep 0.3; echo late) & echo early", "early\nlate"),
    ],
    ids=["larger than a pipe", "unread input", "from a descendant"],
)
def test_the_result_is_all_output(work: Work, queue: Queue, script: str, result: str) -> None:
    job_id = queue.put("x" * 1_000_000)
    assert work(script, "--keep-result=1h", "--once").wait() == 0
    assert queue.result(job_id, 0) == result


@pytest.mark.full
def test_endless_output_takes_no_memory_and_fails_the_job(work: Work, queue: Queue) -> None:
    queue.put(1)
    worker = work("head -c 400000000 /dev/zero", "--keep-result=1h", "--max-attempts=1")
    (failed,) = eventually(queue.failed, "the job fails")
    assert "the result has more than" in failed.error
    assert procfs.memory_bytes(worker.pid)["VmHWM"] < 200_000_000


@pytest.mark.full
def test_a_command_reports_its_progress(work: Work, client_cli: Cli, queue: Queue, tmp_path: Path) -> None:
    job_id = queue.put(1)
    worker = work(f"{client_cli.command[0]} client queue report jobs 50 --json; {WAITS}", "--once")
    running_command(tmp_path)
    shown = f"id: {job_id}\nstate: running\nattempt: 1\nvalue: 1\nprogress: 50\n"
    assert client_cli.ok("queue", "show", "jobs", job_id.lstrip("0")) == shown
    waited = client_cli.run("queue", "show", "jobs", job_id, "--wait", "10ms")
    assert (waited.code, waited.out, "is still running" in waited.err) == (1, shown, True)
    assert worker.output() == ""
    assert "RAFT_JOB_ID is missing" in client_cli.run("queue", "report", "jobs", "50").one_line_error()


@pytest.mark.long
def test_a_command_reports_to_a_node_of_the_previous_release(work: Work, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    cluster[0].binary = previous_server()
    cli = Cli(cluster.start()[0])
    cli.ok("queue", "put", "jobs", "1")
    queue = f"{cli.command[0]} client queue"
    worker = work(f"{queue} report jobs half && {queue} show jobs $RAFT_JOB_ID", "--once", cli=cli)
    assert worker.wait() == 0, worker.output()
    assert 'progress: "half"' in worker.output()


@pytest.mark.full
def test_the_id_of_a_unique_job_needs_no_leading_zeros(client_cli: Cli, client: RaftClient) -> None:
    queue = Queue(client, "jobs", max_attempts=1)
    job_id = queue.put(1, unique="key")
    short = job_id.lstrip("0")
    queue.claim().release()
    assert client_cli.json("queue", "show", "jobs", short)["id"] == job_id
    assert client_cli.json("queue", "retry", "jobs", short)["id"] == job_id
    client_cli.ok("queue", "cancel", "jobs", short)
    assert queue.job(job_id) is None


@pytest.mark.full
def test_the_texts_of_a_job_stay_text(
    work: Work, client_cli: Cli, client: RaftClient, tmp_path: Path
) -> None:
    queue = Queue(client, TEXT, max_attempts=1)
    job_id = queue.put(TEXT)
    worker = work(
        "cat >value; env >seen; cat /proc/$$/cmdline >>seen; exit 1", "--once", "--max-attempts=1", name=TEXT
    )
    assert worker.wait() == 1
    assert (tmp_path / "value").read_bytes() == TEXT.encode()
    assert b"touch" not in (tmp_path / "seen").read_bytes()
    assert not (tmp_path / "ran").exists()
    outputs = [worker.output()]

    def show(*options: str) -> None:
        done = client_cli.run("queue", "show", TEXT, job_id, *options)
        assert len([line for line in done.out.splitlines() if line.startswith("state: ")]) == 1
        outputs.append(done.out + done.err)

    queue.retry_failed(job_id)
    with pytest.raises(OSError, match="touch"), queue.claim() as job:  # noqa: PT012
        job.report(TEXT)
        show()
        outputs.append(client_cli.run("queue", "cancel", TEXT, job_id).err)
        raise OSError(TEXT)
    show("--wait")
    queue.retry_failed(job_id)
    queue.claim().ack(result=TEXT)
    show()
    outputs.append(client_cli.ok("queue", "jobs", TEXT, "--state=done"))
    for output in outputs:
        assert "\\u001b[2J" in output
        assert output.replace("\n", "").isprintable()
    assert "\x1b[2J" not in client_cli.node.log_text()


@pytest.mark.full
def test_put_has_the_types_of_set(client_cli: Cli, queue: Queue) -> None:
    for arguments in ["1"], ["-1", "--json"], ["1", "--bytes"], ["-"], ["--", "-"]:
        client_cli.ok("queue", "put", "jobs", *arguments, stdin="piped\n")
    client_cli.ok(stdin='queue put jobs {"a": 1} --json\n')
    assert [queue.get(0) for _ in range(6)] == ["1", -1, b"1", "piped\n", "-", {"a": 1}]
    assert "stands for stdin" in client_cli.run(stdin="queue put jobs -\n").one_line_error()


@pytest.mark.full
@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("put jobs 1 --delay -5s", "cannot be negative"),
        ("put jobs { --json", "is not JSON"),
        ("put jobs 1 --period 5s", "--unique"),
        ("put jobs 1 --unique a --period 0", "period"),
        ("show --wait jobs 1", "put --wait last"),
        ("work jobs", "COMMAND"),
        ("work jobs --max-attempts 0 -- touch ran", "at least 1"),
        ("work jobs --keep-result 0 -- touch ran", "from 1ms to 10 years"),
        ("work jobs --ttl 0 -- touch ran", "TTL"),
        ("work jobs --retry-delay 11years -- touch ran", "10 years"),
    ],
)
def test_bad_arguments_change_nothing(
    client_cli: Cli, client: RaftClient, queue: Queue, arguments: str, error: str
) -> None:
    queue.put(1)
    before = list(client.items(""))
    assert error in client_cli.run("queue", *arguments.split()).one_line_error()
    assert list(client.items("")) == before


@pytest.mark.full
@pytest.mark.parametrize("arguments", ["work jobs -- true", "show jobs 1 --wait"])
def test_a_cluster_that_is_unavailable_at_first_is_an_error(arguments: str) -> None:
    options = [f"--endpoints=127.0.0.1:{free_ports(1)[0]}", "--timeout=200ms"]
    assert raft_server("client", *options, "queue", *arguments.split()).code == 3
