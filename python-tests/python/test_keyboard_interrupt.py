"""Ctrl-C ends every blocking call of the module within 200 ms."""

import inspect
import json
import os
import shutil
from pathlib import Path

import pytest
from raft_harness.python_binding import run
from raft_py import RaftClient, RaftNode

# A busy host may be late once, but not every time.
LIMIT, TRIES = 0.2, 5

# `lone` is one of three nodes and has no leader, and `client` connects to it. `deaf` connects to a server
# that never responds. Stopping `stopping` waits for a call in flight, and starting `reading` blocks on its
# log.
CALLS = {
    "RaftNode.set": "lone.set('k', 1, timeout=60)",
    "RaftNode.get": "lone.get('k', timeout=60)",
    "RaftNode.ttl": "lone.ttl('k', timeout=60)",
    "RaftNode.set_ttl": "lone.set_ttl('k', 5, timeout=60)",
    "RaftNode.item": "lone.item('k', timeout=60)",
    "RaftNode.delete": "lone.delete('k', timeout=60)",
    "RaftNode.keys": "lone.keys(timeout=60)",
    "RaftNode.increment": "lone.increment('k', timeout=60)",
    "RaftNode.items": "list(lone.items(timeout=60))",
    "RaftNode.txn": "lone.txn([], [], timeout=60)",
    "RaftNode.watch": "lone.watch(timeout=60)",
    "RaftClient.increment": "client.increment('k', timeout=60)",
    "RaftClient.items": "list(client.items(timeout=60))",
    "RaftClient.txn": "client.txn([], [], timeout=60)",
    "RaftClient.watch": "client.watch(timeout=60)",
    "RaftNode.propose": "counting.propose(1, timeout=60)",
    "RaftNode.query": "counting.query(1, timeout=60)",
    "RaftNode.start": "next(reading).start(timeout=60)",
    "RaftNode.stop": "stopping.stop(timeout=60)",
    "RaftClient.set": "client.set('k', 1, timeout=60)",
    "RaftClient.get": "client.get('k', timeout=60)",
    "RaftClient.ttl": "client.ttl('k', timeout=60)",
    "RaftClient.set_ttl": "client.set_ttl('k', 5, timeout=60)",
    "RaftClient.item": "client.item('k', timeout=60)",
    "RaftClient.delete": "client.delete('k', timeout=60)",
    "RaftClient.keys": "client.keys(timeout=60)",
    "RaftNode.transfer_leadership": "lone.transfer_leadership(timeout=60)",
    "RaftClient.transfer_leadership": "client.transfer_leadership(timeout=60)",
    "RaftNode.add_member": "lone.add_member('x', '127.0.0.1:1', timeout=60)",
    "RaftNode.promote_member": "lone.promote_member('x', timeout=60)",
    "RaftNode.set_priority": "lone.set_priority('x', 1, timeout=60)",
    "RaftClient.set_priority": "client.set_priority('x', 1, timeout=60)",
    "RaftNode.snapshot": "lone.snapshot(timeout=60)",
    "RaftClient.snapshot": "client.snapshot(timeout=60)",
    "RaftNode.remove_member": "lone.remove_member('x', timeout=60)",
    "RaftNode.remove_object": "lone.remove_object('x', timeout=60)",
    "RaftClient.add_member": "client.add_member('x', '127.0.0.1:1', timeout=60)",
    "RaftClient.promote_member": "client.promote_member('x', timeout=60)",
    "RaftClient.remove_member": "client.remove_member('x', timeout=60)",
    "RaftClient.remove_object": "client.remove_object('x', timeout=60)",
    "RaftClient.propose": "deaf.propose(1, timeout=60)",
    "RaftClient.query": "deaf.query(1, timeout=60)",
    "RaftClient.members": "deaf.members(timeout=60)",
    "RaftClient.status": "deaf.status(timeout=60)",
    "RaftClient.explain": "deaf.explain(timeout=60)",
    "RaftClient.tokens": "deaf.tokens(timeout=60)",
    "RaftClient.add_token": "deaf.add_token('x', 'read', timeout=60)",
    "RaftClient.revoke_token": "deaf.revoke_token('x', timeout=60)",
    "AsyncRaftClient.get": "asyncio.run(AsyncRaftClient([lone.address]).get('k', timeout=60))",
}
# A node serves these from local state, whatever the state of its cluster.
NON_BLOCKING = {"RaftNode.status", "RaftNode.explain", "RaftNode.members"}

PROGRAM = """
    import asyncio, json, queue, socket
    lone, stopping = leaderless().start(), leaderless().start()
    Counter = type("Counter", (), {{"apply": lambda *_: 0, "query": lambda *_: 0}})
    counting = leaderless(state_machine=Counter()).start()
    reading = iter([solo(data_dir=directory) for directory in {directories!r}])
    client = RaftClient([lone.address])
    silent = socket.create_server(("127.0.0.1", 0))
    deaf = RaftClient(["127.0.0.1:%d" % silent.getsockname()[1]])

    def waits():
        try:
            stopping.get("k", timeout=60)
        except RaftError:
            pass

    threading.Thread(target=waits, daemon=True).start()
    for call in lone.status, lone.explain, lone.members:
        call(timeout=600)

    def ring(rung, delays):
        time.sleep(delays.get())
        rung.append(time.monotonic())
        os.kill(os.getpid(), signal.SIGINT)

    for name, call in {{{calls}}}.items():
        took = []
        while len(took) < {tries} and min(took, default={limit}) >= {limit}:
            # Starting a thread can take longer than the delay.
            rung, delays = [], queue.SimpleQueue()
            threading.Thread(target=ring, args=[rung, delays]).start()
            try:
                # Between two looks of the call, of which there are twenty a second.
                delays.put(0.11 + 0.01 * len(took))
                call()
                raise SystemExit(name + " has returned")
            except KeyboardInterrupt:
                took.append(time.monotonic() - rung[0])
        print(json.dumps([name, took]), flush=True)
"""


def blocking_calls() -> set[str]:
    """Any method that takes a timeout may block."""
    return {
        f"{kind.__name__}.{name}"
        for kind in (RaftNode, RaftClient)
        for name, method in inspect.getmembers(kind, inspect.isfunction)
        if not name.startswith("_") and "timeout" in inspect.signature(method).parameters
    }


@pytest.mark.full
def test_ctrl_c_is_not_reported_as_an_invalid_value() -> None:
    """The signal arrives while a long list is serialized to JSON."""
    done = run("""
        import signal
        from raft_py import Key

        signal.signal(signal.SIGALRM, signal.default_int_handler)
        numbers = [7] * 3_000_000
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.01)
            Key("k").set(numbers)
        except KeyboardInterrupt:
            print("Ctrl-C")
    """)
    assert done.stdout == "Ctrl-C\n", done.stderr


def test_each_call_that_may_wait_is_in_the_table() -> None:
    assert len(blocking_calls()) > 12
    assert CALLS.keys() | NON_BLOCKING >= blocking_calls()


@pytest.fixture
def endless_logs(tmp_path: Path) -> list[str]:
    """Data directories whose log is a FIFO without a writer. An abandoned start keeps its directory."""
    first = tmp_path / "0"
    done = run(f"solo(data_dir={str(first)!r}).start().stop()")
    assert done.returncode == 0, done.stderr
    (log,) = first.glob("log-*")
    log.unlink()
    copies = [shutil.copytree(first, tmp_path / str(n)) for n in range(1, TRIES + 1)]
    for copy in copies:
        os.mkfifo(copy / log.name)
    return list(map(str, copies))


@pytest.mark.full
def test_ctrl_c_ends_each(endless_logs: list[str], timed: bool) -> None:
    calls = ", ".join(f"{name!r}: lambda: {call}" for name, call in CALLS.items())
    # Python raises KeyboardInterrupt also after a call that has waited for its whole timeout of 60 s.
    limit = LIMIT if timed else 30
    program = PROGRAM.format(directories=endless_logs, calls=calls, tries=TRIES, limit=limit)
    done = run(program, timeout=100)
    assert done.returncode == 0, done.stderr
    took = dict(json.loads(line) for line in done.stdout.splitlines())
    assert took.keys() == CALLS.keys()
    print("seconds after Ctrl-C:", {name: round(min(times), 3) for name, times in took.items()})
    late = {name: times for name, times in took.items() if min(times) >= limit}
    assert not late, f"of {TRIES} times, seconds after Ctrl-C: {late}"
