"""The module in programs that fork, change directory, handle signals, or start a node twice."""

import asyncio
import logging
import os
import re
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest
import raft_py
from raft_harness import TIMEOUT, eventually
from raft_harness.http import Http
from raft_harness.ports import free_ports
from raft_harness.python_binding import leaderless, run, running, solo

pytestmark = pytest.mark.full


def test_a_relative_directory_ignores_a_later_chdir(tmp_path: Path) -> None:
    done = run(f"""
        os.chdir({str(tmp_path)!r})
        os.mkdir("elsewhere")
        port = solo().port
        node = RaftNode("solo", port, peers={{"solo": f"127.0.0.1:{{port}}"}})
        print(node.data_dir)
        node.start()
        os.chdir("elsewhere")
        node.set("k", 1)
        node.snapshot()
        node.stop()
        print(node.start().get("k"), node.data_dir)
    """)
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == ["raft-data/solo", f"1 {tmp_path}/raft-data/solo"]
    assert list((tmp_path / "elsewhere").iterdir()) == []


def test_a_forked_worker_does_not_keep_the_node_from_starting_again(tmp_path: Path) -> None:
    done = run(f"""
        import http.client
        def ask():
            asking = http.client.HTTPConnection("127.0.0.1", node.port, timeout=10)
            asking.request("GET", "/health")
            assert asking.getresponse().read()
            return asking.sock
        node = solo(data_dir={str(tmp_path)!r}).start()
        node.set("k", 1)
        asking = ask()
        if (worker := os.fork()) == 0:
            asking.close()
            time.sleep(60)
            os._exit(0)
        try:
            for n in range(3):
                node.stop()
                assert asking.recv(1) == b"", "the connection is closed at once"
                node.start()
                asking = ask()
            print(node.get("k"), os.waitpid(worker, os.WNOHANG))
        finally:
            os.kill(worker, signal.SIGKILL)
    """)
    assert (done.returncode, done.stdout) == (0, "1 (0, 0)\n"), done.stderr


def test_the_orphaned_worker_of_a_killed_program_keeps_nothing(tmp_path: Path) -> None:
    program = f"""
        node = solo(data_dir={str(tmp_path)!r}).start()
        node.set("k", 1)
        if os.fork() == 0:
            # The child holds the port and the directory until its fork handlers have run.
            print(node.port, os.getpid(), flush=True)
            time.sleep(60)
            os._exit(0)
        signal.pause()
    """
    with running(program) as process:
        assert process.stdout is not None
        port, worker = map(int, process.stdout.readline().split())
        try:
            process.kill()
            process.wait()
            with (
                raft_py.RaftClient([f"127.0.0.1:{port}"], timeout=0.5) as client,
                pytest.raises(raft_py.UnreachableError, match="refused"),
            ):
                client.get("k")
            peers = {"solo": f"127.0.0.1:{port}"}
            with raft_py.RaftNode("solo", port, peers=peers, data_dir=tmp_path) as node:
                assert node.get("k") == 1
            os.kill(worker, 0)  # it is still there
        finally:
            os.kill(worker, signal.SIGKILL)


def test_a_program_that_becomes_a_daemon_gets_advice() -> None:
    done = run("""
        node = solo().start()
        if (child := os.fork()) == 0:
            for call in (node.start, node.status, lambda: node.set("k", 1)):
                try:
                    call()
                except ForkedError as error:
                    print("daemon" in str(error), flush=True)
            os._exit(0)
        os.waitpid(child, 0)
    """)
    assert (done.returncode, done.stdout) == (0, "True\nTrue\nTrue\n"), done.stderr


@pytest.fixture
def endless_log(tmp_path: Path) -> str:
    """A data directory whose log is a FIFO without a writer, so that reading it blocks."""
    done = run(f"solo(data_dir={str(tmp_path)!r}).start().stop()")
    assert done.returncode == 0, done.stderr
    (log,) = tmp_path.glob("log-*")
    log.unlink()
    os.mkfifo(log)
    return str(tmp_path)


HANDLED = {
    "node.get('k', timeout=60)": "shutting_down",
    "RaftClient([node.address]).get('k', timeout=2)": "(unreachable|timeout)",
    "reading.start()": "shutting_down",
    "node.stop()": "nothing",
}


@pytest.mark.parametrize("call", HANDLED)
def test_a_signal_handler_stops_the_nodes(call: str, endless_log: str) -> None:
    """Whatever the main thread waits for meanwhile."""
    done = run(f"""
        node, reading = leaderless().start(), solo(data_dir={endless_log!r})
        def stop(*_):
            node.stop()
            reading.stop()
            print("stopped", flush=True)
        def wait():
            try:
                node.get("k", timeout=60)
            except NotRunningError:
                pass
        threading.Thread(target=wait).start()
        signal.signal(signal.SIGALRM, stop)
        signal.setitimer(signal.ITIMER_REAL, 0.3)
        try:
            {call}
            time.sleep(0.5)
            print("nothing")
        except RaftError as error:
            print(error.code)
        assert not node.is_running and not reading.is_running
    """)
    assert done.returncode == 0, done.stderr
    assert re.fullmatch(f"stopped\n{HANDLED[call]}\n", done.stdout), done.stdout


def test_stop_in_another_thread_ends_a_start(endless_log: str) -> None:
    def stop() -> None:
        eventually(lambda: node._backend.is_open, "the start has begun")
        node.stop()

    node = solo(data_dir=endless_log)
    threading.Timer(0.3, stop).start()
    with pytest.raises(raft_py.NotRunningError, match="during the start"):
        node.start()
    assert not node.is_running


SLOW_START = """
    import contextlib, socket
    from pathlib import Path
    raft_py._node.local_node._GRACE_SECONDS = 30
    node = solo(data_dir={directory!r})
    (log,) = node.data_dir.glob("log-*")
    def end_the_log():
        pipe = os.open(log, os.O_WRONLY)  # This blocks until the start opens the log.
        log.unlink()
        for other in filter(Path.is_file, node.data_dir.iterdir()):
            other.unlink()
        os.write(pipe, bytes(60_000))
        os.close(pipe)
    def wait_for_the_start():
        while True:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", node.port)):
                break
            time.sleep(0.01)
        time.sleep(0.3)
"""


def test_stop_waits_for_a_slow_start(endless_log: str) -> None:
    program = """
    def start():
        with contextlib.suppress(RaftError):
            node.start()
    threading.Thread(target=start).start()
    wait_for_the_start()
    threading.Timer(0.3, end_the_log).start()
    node.stop()
    print(log.exists())
    socket.create_server(("127.0.0.1", node.port)).close()
    """
    done = run(SLOW_START.format(directory=endless_log) + program)
    assert (done.returncode, done.stdout) == (0, "False\n"), done.stderr


def test_a_start_waits_for_an_abandoned_one(endless_log: str) -> None:
    program = """
    threading.Thread(target=lambda: (wait_for_the_start(), os.kill(os.getpid(), signal.SIGINT))).start()
    with contextlib.suppress(KeyboardInterrupt):
        node.start()
    threading.Timer(0.3, end_the_log).start()
    print(node.start().is_running)
    """
    done = run(SLOW_START.format(directory=endless_log) + program)
    assert (done.returncode, done.stdout) == (0, "True\n"), done.stderr


def test_stop_keeps_its_time_limit_beside_another_stop() -> None:
    done = run(
        """
    class Hangs:
        def apply(self, _):
            began.set()
            over.wait()
    began, over = threading.Event(), threading.Event()
    node = solo(state_machine=Hangs()).start()
    threading.Thread(target=node.propose, args=[1], daemon=True).start()
    began.wait()
    threading.Thread(target=node.stop, kwargs={"timeout": 50}, daemon=True).start()
    while (lock := node._backend._lock.here).acquire(blocking=False):
        lock.release()
        time.sleep(0.01)
    try:
        node.stop(timeout=0.1)
    except RaftTimeoutError as error:
        print(error)
    os._exit(0)
    """,
        timeout=TIMEOUT,
    )
    assert done.stdout == "another call is still starting or stopping solo\n", done.stderr


def test_the_threads_of_the_module_take_no_signals() -> None:
    """So that sigwait and signalfd get them, in whichever thread the program calls these."""
    done = run("""
        import asyncio
        from raft_harness.procfs import thread_files
        node = solo(io_threads=2).start()
        client, asking = RaftClient([f"localhost:{node.port}"]), AsyncRaftClient([f"localhost:{node.port}"])
        client.set("k", 1)
        asyncio.run(asking.set("k", 2))
        for text in thread_files("status").values():
            status = dict(line.split(":", 1) for line in text.splitlines())
            takes = not int(status["SigBlk"], 16) >> signal.SIGTERM - 1 & 1
            if takes:
                print(status["Name"].strip())
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
        os.kill(os.getpid(), signal.SIGTERM)
        print(signal.sigwait([signal.SIGTERM]).name)
    """)
    assert done.returncode == 0, done.stderr
    takers = done.stdout.splitlines()
    assert takers[-1] == "SIGTERM"
    assert len(takers) == 2, f"the main thread and nobody else: {takers}"


def test_closing_from_another_loop_ends_the_calls_in_flight() -> None:
    async def main() -> None:
        client = raft_py.AsyncRaftClient([lone.address], timeout=TIMEOUT)
        threading.Timer(0.2, lambda: asyncio.run(client.close())).start()
        with pytest.raises(raft_py.NotRunningError):
            await asyncio.wait_for(client.get("k"), TIMEOUT)

    with leaderless() as lone:
        asyncio.run(main())


SUB_INTERPRETER = """
import importlib, sys
{first}
name = "_interpreters" if sys.version_info >= (3, 13) else "_xxsubinterpreters"
interpreters = importlib.import_module(name)
program = "try:\\n import raft_py\\nexcept ImportError as error:\\n print(error, flush=True)"
interpreters.run_string(interpreters.create(), program)
import raft_py
raft_py.RaftNode("solo", {port}, peers={{"solo": "127.0.0.1:{port}"}}, ephemeral=True).start().stop()
print("the main one goes on")
"""


@pytest.mark.parametrize("first", ["import raft_py", ""])
def test_a_sub_interpreter_is_refused_and_the_main_one_continues(first: str) -> None:
    program = SUB_INTERPRETER.format(first=first, port=free_ports(1)[0])
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=TIMEOUT, check=False
    )
    assert done.returncode == 0, done.stderr
    refusal, after = done.stdout.splitlines()
    assert "sub-interpreter" in refusal
    assert after == "the main one goes on"


def test_a_log_level_counts_from_when_it_is_set(caplog: pytest.LogCaptureFixture) -> None:
    with solo() as node:

        def is_heard() -> bool:
            """A request to open a stream that names no caller is worth a line at DEBUG."""
            upgrade = {"Connection": "Upgrade", "Upgrade": "raft"}
            Http("127.0.0.1", node.port).request("GET", "/raft/stream", headers=upgrade)
            return any(record.levelno == logging.DEBUG for record in caplog.records)

        assert not is_heard()
        with caplog.at_level(logging.DEBUG, "raft_py.server.endpoints"):
            eventually(is_heard, "the level counts, of a logger below raft_py too")


def test_a_type_is_named_in_full() -> None:
    theirs = type("bool", (), {"__module__": "numpy"})
    with solo() as node, pytest.raises(raft_py.BadRequestError, match=r"value\[0\] is a numpy\.bool,"):
        node.set("k", [theirs()])


def test_a_port_that_the_program_itself_has() -> None:
    with solo() as node:
        second = raft_py.RaftNode("solo", node.port, peers=node.peers, ephemeral=True)
        with pytest.raises(raft_py.ListenError, match="this very process listens there already"):
            second.start()
        done = run(f"""
            RaftNode("solo", {node.port}, peers={node.peers}, ephemeral=True).start()
        """)
        assert re.search(rf"the parent of this process \({os.getpid()}\) listens there", done.stderr)


def test_a_port_that_another_worker_has() -> None:
    done = run("""
        node = solo()
        heard, told = os.pipe()
        if (first := os.fork()) == 0:
            node.start()
            os.write(told, b"!")
            signal.pause()
        os.read(heard, 1)
        if (second := os.fork()) == 0:
            try:
                node.start()
            except ListenError as error:
                print(f"process {first} listens there" in str(error), "workers" in str(error), flush=True)
            os._exit(0)
        os.waitpid(second, 0)
        os.kill(first, signal.SIGKILL)
    """)
    assert done.stdout == "True True\n", done.stderr


def test_a_port_that_another_program_has() -> None:
    (port,) = free_ports(1)
    program = f"""
        with RaftNode("solo", {port}, peers={{"solo": "127.0.0.1:{port}"}}, ephemeral=True):
            print("listens", flush=True)
            signal.pause()
    """
    with running(program) as process:
        assert process.stdout is not None
        process.stdout.readline()
        with pytest.raises(raft_py.ListenError, match="the port is in use; stop what listens there"):
            raft_py.RaftNode("solo", port, peers={"solo": f"127.0.0.1:{port}"}, ephemeral=True).start()


@pytest.mark.parametrize(
    "call",
    ['RaftClient(endpoints, timeout=0.3).get("k")', 'asyncio.run(AsyncRaftClient(endpoints).get("k"))'],
    ids=["lookup", "asyncio"],
)
def test_a_client_says_that_no_thread_can_be_started(call: str) -> None:
    (port,) = free_ports(1)
    done = run(f"""
        import asyncio, os
        os.environ["RUST_MIN_STACK"] = str(2**60)
        from raft_py import AsyncRaftClient, RaftClient, RaftError
        endpoints = ["localhost:{port}"]
        try:
            {call}
        except RaftError as error:
            print(error)
    """)
    assert "cannot start a thread" in done.stdout, done.stdout + done.stderr
