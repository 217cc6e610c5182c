"""The module's effects on its host process: signals, threads, exits and forks."""

import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
import raft_py
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS
from raft_harness.procfs import open_descriptors, thread_ids, thread_names
from raft_harness.python_binding import run, running, solo
from raft_harness.tiers import full

# Keeps the election of a single node short.
QUICK = {"election_timeout_min": 20, "election_timeout_max": 30, "heartbeat_interval": 10}


@pytest.mark.deadline(300)
@pytest.mark.full
def test_200_rounds_leave_no_thread_and_no_descriptor(tmp_path: Path) -> None:
    lasting, ephemeral = solo(data_dir=tmp_path, **QUICK), solo(**QUICK)

    def one_round(n: int) -> None:
        node = (lasting if n % 10 == 0 else ephemeral).start()
        with raft_py.RaftClient([node.address]) as client:
            client.set("k", 1)
        node.stop()

    one_round(0)  # the thread that forwards log records stays
    threads, descriptors = thread_ids(), open_descriptors()
    for n in range(200):
        one_round(n)
    eventually(lambda: not thread_names(without=threads), f"{thread_names(without=threads)} exit")
    eventually(lambda: open_descriptors() <= descriptors, f"there are {descriptors} descriptors again")


@pytest.mark.full
def test_a_call_waits_without_the_gil() -> None:
    """The calls can only succeed if this thread runs meanwhile, and starts the second node."""
    ports = dict(zip("ab", free_ports(2), strict=True))
    peers = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    first, second = (
        raft_py.RaftNode(name, port, peers=peers, ephemeral=True) for name, port in ports.items()
    )
    with first, ThreadPoolExecutor(8) as pool:
        waiting = [pool.submit(first.get, "k", timeout=TIMEOUT) for _ in range(8)]
        eventually(lambda: all(call.running() for call in waiting), "all threads call")
        with second:
            assert [call.result() for call in waiting] == [None] * 8


@pytest.mark.full
def test_a_signal_handler_runs_during_a_call_and_its_error_ends_it() -> None:
    program = """
        class Enough(Exception): pass
        count = []
        def handler(*_):
            count.append(1)
            if len(count) == 2:
                raise Enough
            signal.setitimer(signal.ITIMER_REAL, 0.2)  # Not earlier: two pending signals would merge.
        signal.signal(signal.SIGALRM, handler)
        with leaderless() as node:
            try:
                signal.setitimer(signal.ITIMER_REAL, 0.2)
                node.get("k", timeout=60)
            except Enough:
                print("enough", len(count))
    """
    done = run(program)
    assert (done.returncode, done.stdout) == (0, "enough 2\n"), done.stderr


@pytest.mark.full
def test_ctrl_c_with_calls_in_other_threads() -> None:
    """Only the main thread is interrupted. A call in another thread runs to completion."""
    program = """
        with leaderless() as node:
            def wait():
                try:
                    node.get("k", timeout=1)
                except NoLeaderError:
                    interrupted.wait(30)
                    print("no leader", flush=True)
            interrupted = threading.Event()
            thread = threading.Thread(target=wait)
            thread.start()
            signal.signal(signal.SIGALRM, signal.default_int_handler)
            try:
                signal.setitimer(signal.ITIMER_REAL, 0.2)
                node.get("k", timeout=60)
            except KeyboardInterrupt:
                print("interrupted", flush=True)
                interrupted.set()
            thread.join()
    """
    done = run(program)
    assert (done.returncode, done.stdout) == (0, "interrupted\nno leader\n"), done.stderr


EXITS = {
    "falls off the end": ("", 0),
    "sys.exit": ("sys.exit(3)", 3),
    "an exception": ("raise ValueError('as planned')", 1),
    "another thread still waits": (
        "threading.Thread(target=lambda: lone.get('k', timeout=60), daemon=True).start(); time.sleep(0.1)",
        0,
    ),
    "a daemon that never rests": (
        "threading.Thread(target=lambda: [node.set('k', n) for n in range(10**9)], daemon=True).start();"
        " time.sleep(0.1)",
        0,
    ),
    "a client still open": ("client = RaftClient([node.address]); client.set('k', 1)", 0),
    "an asyncio client still open": (
        "import asyncio; client = AsyncRaftClient([node.address]); asyncio.run(client.set('k', 1))",
        0,
    ),
    "an asyncio call given up": (
        "results = raft_py._native.Results(); client = AsyncRaftClient([lone.address], timeout=60);"
        " native = client._backend.native; native.set('k', 1, None, (results, None)); native.start_batch();"
        " time.sleep(0.1)",
        0,
    ),
    "an asyncio call whose result nobody takes": (
        "import select; results = raft_py._native.Results(); client = AsyncRaftClient([node.address]);"
        " native = client._backend.native; native.set('k', 1, None, (results, None)); native.start_batch();"
        " select.select([results], [], [])",
        0,
    ),
    "locks are held": (
        "client = RaftClient([node.address]); locks = [Lock(at, 'l' + str(n), on_lost=lambda: 1 / 0)"
        " for n, at in enumerate([node, client])]; [lock.acquire() for lock in locks]",
        0,
    ),
    "a reference cycle": ("cycle = [node, lone]; cycle.append(cycle); del node, lone", 0),
    "logging is on": ("import logging; logging.basicConfig(level=10); solo().start()", 0),
}


@pytest.mark.deadline(300)
@pytest.mark.parametrize("way", EXITS, ids=str)
@pytest.mark.full
def test_an_interpreter_with_live_nodes_exits(way: str) -> None:
    """Five concurrent runs of each way to exit. None hangs or exits differently."""
    program, code = EXITS[way]
    whole = f"""
        node, lone = solo().start(), leaderless().start()
        node.set("k", 1)
        print("alive", flush=True)
        {program}
    """
    with ThreadPoolExecutor(5) as pool:
        exits = list(pool.map(partial(run, timeout=30), [whole] * 5))
    for done in exits:
        assert done.returncode == code, done.stderr
        assert done.stdout.startswith("alive\n")
        assert "panicked" not in done.stderr
        assert "Fatal Python error" not in done.stderr
        if code == 0 and way != "logging is on":
            # On a busy host, the leaderless node has time to say that it waits for its peers.
            assert [line for line in done.stderr.splitlines() if not line.endswith(" node=n0")] == []


@pytest.mark.full
def test_calls_work_when_imports_no_longer_do() -> None:
    """As in `__del__` while the interpreter exits. Each call is the first of its kind."""
    done = run("""
        import builtins
        node = solo().start()
        node.set("small", 1)
        node.set("large", 1e300)
        builtins.__import__ = None
        print(node.get("small"), node.get("large"))
        try:
            node.set("small", 2, if_revision=1_000_000)
        except ConditionFailedError as error:
            print(error.current.value)
        node.stop()
    """)
    assert (done.returncode, done.stdout) == (0, "1 1e+300\n1\n"), done.stderr


def test_a_node_stops_cleanly_at_exit() -> None:
    done = run("""
        import logging
        logging.basicConfig(level=logging.INFO, format="%(name)s %(levelname)s %(message)s")
        is_logged, last = threading.Event(), logging.Handler()
        last.emit = lambda record: "leads" in record.getMessage() and is_logged.set()
        logging.root.addHandler(last)
        node = solo().start()
        node.set("k", 1)
        import atexit
        atexit.register(is_logged.wait, TIMEOUT)
    """)
    assert done.returncode == 0, done.stderr
    assert re.search(r"^raft_py\S* INFO .*leads", done.stderr, re.MULTILINE), done.stderr


@pytest.mark.full
def test_without_logging_nothing_is_printed() -> None:
    done = run("""
        with leaderless() as node:
            time.sleep(0.5)
    """)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


FORKED = """
    import asyncio
    with solo() as node, RaftClient([node.address], timeout=TIMEOUT) as client:
        asking, lock = AsyncRaftClient([node.address], timeout=TIMEOUT), Lock(client, "lock", TIMEOUT)
        node.set("k", 1); client.get("k"); asyncio.run(asking.get("k")); lock.acquire()
        if (child := os.fork()) == 0:
            for call in (lambda: node.get("k"), node.stop):
                try:
                    call()
                    print("not refused", flush=True)
                except ForkedError as error:
                    print(error.code, flush=True)
            print("client", client.get("k"), asyncio.run(asking.get("k")), flush=True)
            print("lock", lock.is_held, lock.acquire(timeout=0), flush=True)
            with solo() as own:
                print("own", own.set("k", 3) > 0, flush=True)
            {end}
        _, status = os.waitpid(child, 0)
        print("child", os.waitstatus_to_exitcode(status), node.get("k"), client.get("k"), lock.is_held)
        print(asyncio.run(asking.get("k")), flush=True)
"""


@pytest.mark.parametrize("end", [full("os._exit(5)"), "sys.exit(5)"])
def test_a_forked_child_uses_the_clients_of_its_parent_but_not_the_nodes(end: str) -> None:
    done = run(FORKED.format(end=end))
    said = ["forked", "forked", "client 1 1", "lock False False", "own True"]
    assert done.stdout.splitlines()[:5] == said, done.stderr
    assert done.stdout.splitlines()[-2:] == ["child 5 1 1 True", "1"], done.stderr
    assert done.returncode == 0, done.stderr


@pytest.mark.full
def test_workers_share_a_client_that_was_busy_when_they_were_forked() -> None:
    """As under `gunicorn --preload`, while other threads of the parent use the client."""
    done = run("""
        with solo() as node, RaftClient([node.address]) as client:
            ends = threading.Event()
            def use():
                while not ends.is_set():
                    client.increment("parent")
            using = [threading.Thread(target=use) for _ in range(3)]
            for thread in using:
                thread.start()
            workers = []
            for n in range(8):
                if (worker := os.fork()) == 0:
                    signal.alarm(20)
                    with Lock(client, "lock"):
                        client.increment("workers")
                    os._exit(0)
                workers.append(worker)
            print({os.waitpid(worker, 0)[1] for worker in workers}, client.get("workers"))
            ends.set()
    """)
    assert done.stdout == "{0} 8\n", done.stderr


@pytest.mark.parametrize("method", ["fork", "spawn"])
@pytest.mark.full
def test_multiprocessing(method: str, tmp_path: Path) -> None:
    script = tmp_path / "program.py"
    script.write_text(f"""
import multiprocessing, sys
sys.path.insert(0, {str(PYTHON_TESTS)!r})
from raft_py import RaftClient, RaftError
from raft_harness.python_binding import solo

def work(address, n):
    with RaftClient([address]) as client:
        return client.set(f"by/{{n}}", n)

def fail(_):
    return RaftClient(["127.0.0.1:1"], timeout=0.2).get("k")

if __name__ == "__main__":
    context = multiprocessing.get_context({method!r})
    with solo() as node, context.Pool(2) as pool:
        pool.starmap(work, [(node.address, n) for n in range(4)])
        print(node.keys())
        try:
            pool.map(fail, [1])
        except RaftError as error:
            print(error.code, sorted(error.endpoints))
""")
    done = run(
        f"import runpy; sys.argv = [{str(script)!r}]; runpy.run_path(sys.argv[0], run_name='__main__')"
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == [
        "['by/0', 'by/1', 'by/2', 'by/3']",
        "unreachable ['127.0.0.1:1']",
    ]


@pytest.mark.full
def test_kill_9_of_a_python_process_loses_nothing(tmp_path: Path) -> None:
    program = f"""
        node = solo(data_dir={str(tmp_path)!r}).start()
        print(node.port, flush=True)
        for n in range(10**9):
            node.set("n", n)
            print(n, flush=True)
    """
    with running(program) as process:
        assert process.stdout is not None
        port = int(process.stdout.readline())
        for _ in range(100):
            last = int(process.stdout.readline())
        os.kill(process.pid, signal.SIGKILL)
        last = max(last, *map(int, process.stdout.read().rpartition("\n")[0].split()), 0)
    peers = {"solo": f"127.0.0.1:{port}"}
    with raft_py.RaftNode("solo", port, peers=peers, data_dir=tmp_path) as node:
        assert node.get("n") in (last, last + 1)
