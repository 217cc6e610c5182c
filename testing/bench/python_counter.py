"""A replicated counter in three processes, with raft_py or PySyncObj. As a script, it runs one node."""

from __future__ import annotations

import asyncio
import json
import os
import queue
import subprocess
import sys
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

IDS = ("a", "b", "c")
TIMEOUT = 10
"""The seconds after which concurrent calls count as failed."""
WORKER = "worker"
"""A second process of a node with `workers=True`, which does not host it."""

Step = Callable[[int], int]
"""Takes the number of calls in flight, and returns how many calls have succeeded."""


class Replica(NamedTuple):
    """What the benchmark does with a node."""

    call: Callable[[], object]
    leads: Callable[[], bool]
    steps: dict[str, Step]
    """The other ways to use the counter, by name."""


def awaited(call: Callable[[], Coroutine[Any, Any, object]]) -> Step:
    """Awaits each call in a task of its own. It has succeeded if its result is true."""
    runner = asyncio.Runner()

    async def gather(count: int) -> int:
        done, _ = await asyncio.wait([asyncio.create_task(call()) for _ in range(count)], timeout=TIMEOUT)
        return sum(bool(task.result()) for task in done)

    return lambda count: runner.run(gather(count))


def rate(step: Callable[[], int], seconds: float) -> float:
    """Returns the calls per second, after a fifth of that time as a warm-up."""
    for duration in (seconds / 5, seconds):
        began, count = time.monotonic(), 0
        while time.monotonic() < began + duration:
            count += step()
    return count / (time.monotonic() - began)


def serve_raft_py(node_id: str, ports: list[int], is_database: bool = False, **settings: Any) -> Replica:
    """Starts a node. By default, it keeps its log on disk."""
    import raft_py
    from raft_py import RaftNode, call_async, replicated
    from raft_py.database import Database

    class Counter:
        def __init__(self) -> None:
            self.value = 0

        @replicated
        def add(self) -> int:
            self.value += 1
            return self.value

        def get(self) -> int:
            return self.value

    class Payments(Database):
        tables = "CREATE TABLE payments (id INTEGER PRIMARY KEY, amount INTEGER)"

        @replicated
        def add(self) -> int | None:
            return self.db.execute("INSERT INTO payments (amount) VALUES (?)", (5,)).lastrowid

    peers = {name: f"127.0.0.1:{port}" for name, port in zip(IDS, ports, strict=True)}
    counter = Payments() if is_database else Counter()
    node = RaftNode(node_id, ports[IDS.index(node_id)], peers=peers, state_machine=counter, **settings)
    node.start()

    def call_in_batch(count: int) -> int:
        batch = raft_py.Batch()  # The baseline, 0.5.0, runs this script too, and lacks it.
        for _ in range(count):
            batch.add(counter.add)
        return len(batch.execute())

    def read(_: int) -> int:
        counter.get()
        return 1

    steps = {"awaited": awaited(partial(call_async, counter.add)), "batch": call_in_batch, "read": read}
    return Replica(counter.add, lambda: node.status()["state"] == "leader", steps)


def serve_pysyncobj(node_id: str, ports: list[int], has_journal: bool = False, **settings: Any) -> Replica:
    """The same with PySyncObj. By default, it keeps its log in memory."""
    import pysyncobj  # type: ignore[import-not-found]

    if has_journal:
        settings.update(journalFile=f"{node_id}.journal", fullDumpFile=f"{node_id}.dump")

    class Counter(pysyncobj.SyncObj):  # type: ignore[misc]
        def __init__(self, own: str, others: list[str]) -> None:
            super().__init__(own, others, pysyncobj.SyncObjConf(**settings))
            self.value = 0

        @pysyncobj.replicated  # type: ignore[untyped-decorator]
        def add(self) -> int:
            self.value += 1
            return self.value

    addresses = [f"127.0.0.1:{port}" for port in ports]
    own = addresses.pop(IDS.index(node_id))
    counter = Counter(own, addresses)

    def call_with_callbacks(count: int) -> int:
        errors: queue.SimpleQueue[int] = queue.SimpleQueue()
        for _ in range(count):
            counter.add(callback=lambda _, error: errors.put(error))
        succeeded = 0
        with suppress(queue.Empty):
            for _ in range(count):
                succeeded += errors.get(timeout=TIMEOUT) == pysyncobj.FAIL_REASON.SUCCESS
        return succeeded

    async def call_async() -> bool:
        loop = asyncio.get_running_loop()
        error = loop.create_future()
        counter.add(callback=lambda _, reason: loop.call_soon_threadsafe(error.set_result, reason))
        return bool(await error == pysyncobj.FAIL_REASON.SUCCESS)

    steps = {"awaited": awaited(call_async), "callbacks": call_with_callbacks}
    # A call to a dead leader gets no response, so it is retried after a short timeout. That must exceed the
    # duration of a follower's call, which waits for up to three of the leader's periods.
    timeout = max(0.2, 4 * counter.conf.appendEntriesPeriod)
    call = partial(counter.add, sync=True, timeout=timeout)
    return Replica(call, lambda: str(counter._getLeader()) == own, steps)


# Our default election timeout, and a quick reconnect.
_tuned = partial(serve_pysyncobj, raftMinTimeout=0.15, raftMaxTimeout=0.3, connectionRetryTime=0.1)
_unbatched = partial(_tuned, appendEntriesUseBatch=False, appendEntriesPeriod=0.03, autoTickPeriod=0.01)
_short_timers = partial(_tuned, appendEntriesPeriod=0.001, autoTickPeriod=0.001)
SERVERS: dict[str, Callable[[str, list[int]], Replica]] = {
    "raft_py": serve_raft_py,
    "raft_py ephemeral": partial(serve_raft_py, ephemeral=True),
    "raft_py workers": partial(serve_raft_py, workers=True),
    "raft_py Database": partial(serve_raft_py, is_database=True, request_timeout=60),
    "PySyncObj": serve_pysyncobj,
    "PySyncObj unbatched": _unbatched,
    "PySyncObj short timers": _short_timers,
    "PySyncObj unbatched journal": partial(_unbatched, has_journal=True),
    "PySyncObj short timers journal": partial(_short_timers, has_journal=True),
}


def work(library: str, node_id: str, ports: list[int]) -> None:
    """Runs a node, and executes the commands on stdin."""
    call, leads, steps = SERVERS[library](node_id, ports)

    def done() -> bool:
        try:
            call()
        except Exception:  # Any failure: there is no leader yet.
            return False
        return True

    steps["call"] = lambda _: done()
    for line in sys.stdin:
        answer: object = None
        if line == "leads\n":
            answer = leads()
        elif line == "once\n":
            while not done():
                time.sleep(0.001)
            answer = time.monotonic()
        else:
            step, seconds, in_flight = json.loads(line)
            answer = rate(partial(steps[step], in_flight), seconds)
        print(json.dumps(answer), flush=True)


def other_than(node_id: str) -> str:
    return next(other for other in IDS if other != node_id)


class Cluster:
    """Three processes of one library. `package` is the directory of another raft_py."""

    def __init__(self, library: str, directory: Path, ports: list[int], package: Path | None = None) -> None:
        self.environment = {**os.environ, "PYTHONPATH": str(package)} if package else None
        self.library, self.directory, self.ports = library, directory, ports
        directory.mkdir()
        self.nodes = {node_id: self.start(node_id) for node_id in IDS}

    def start(self, node_id: str) -> subprocess.Popen[str]:
        command = [sys.executable, __file__, self.library, node_id]
        return subprocess.Popen(
            [*command, *map(str, self.ports)],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def ask(self, node_id: str, what: str) -> Any:
        node = self.nodes[node_id]
        assert node.stdin
        assert node.stdout
        print(what, file=node.stdin, flush=True)
        return json.loads(node.stdout.readline())

    def leader(self) -> str:
        """Waits until every node takes part, and returns the leader."""
        while True:
            for node_id in IDS:
                self.ask(node_id, "once")
            for node_id in IDS:
                if self.ask(node_id, "leads"):
                    return node_id

    def rate(self, step: str, seconds: float, in_flight: int = 1, caller: str = "leader") -> float:
        """Returns the calls per second of one thread in the leader, in a follower or in a `WORKER`."""
        process = leader = self.leader()
        if caller == "follower":
            process = other_than(leader)
        elif caller == WORKER:
            process = f"{WORKER} of {leader}"
            if process not in self.nodes:
                self.nodes[process] = self.start(leader)
            self.ask(process, "once")
        return float(self.ask(process, json.dumps([step, seconds, in_flight])))

    def failover(self) -> float:
        """Kills the leader, so use it last. Returns the seconds until another node completes a call."""
        leader = self.leader()
        begun = time.monotonic()
        self.nodes[leader].kill()
        return float(self.ask(other_than(leader), "once") - begun)

    def close(self) -> None:
        for node in self.nodes.values():
            node.kill()
            node.wait()


if __name__ == "__main__":
    work(sys.argv[1], sys.argv[2], [int(port) for port in sys.argv[3:]])
