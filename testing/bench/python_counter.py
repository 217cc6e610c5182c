"""A replicated counter in three processes, with raft_py or PySyncObj. As a script, it runs one node."""

from __future__ import annotations

import asyncio
import json
import os
import queue
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

IDS = ("a", "b", "c")


class Replica(NamedTuple):
    """What the benchmark does with a node."""

    call: Callable[[], object]
    call_concurrently: Callable[[int], int]
    """Starts so many calls at once, and returns how many succeeded."""
    leads: Callable[[], bool]
    call_in_batch: Callable[[int], int] | None = None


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

    class Payments(Database):
        tables = "CREATE TABLE payments (id INTEGER PRIMARY KEY, amount INTEGER)"

        @replicated
        def add(self) -> int | None:
            return self.db.execute("INSERT INTO payments (amount) VALUES (?)", (5,)).lastrowid

    peers = {name: f"127.0.0.1:{port}" for name, port in zip(IDS, ports, strict=True)}
    counter = Payments() if is_database else Counter()
    node = RaftNode(node_id, ports[IDS.index(node_id)], peers=peers, state_machine=counter, **settings)
    node.start()
    runner = asyncio.Runner()

    async def gather(count: int) -> int:
        return len(await asyncio.gather(*(call_async(counter.add) for _ in range(count))))

    def call_in_batch(count: int) -> int:
        batch = raft_py.Batch()  # Earlier releases run this script too, and cannot import it.
        for _ in range(count):
            batch.add(counter.add)
        return len(batch.execute())

    return Replica(
        counter.add,
        lambda n: runner.run(gather(n)),
        lambda: node.status()["state"] == "leader",
        call_in_batch,
    )


def serve_pysyncobj(node_id: str, ports: list[int], **settings: float) -> Replica:
    """The same with PySyncObj, which keeps its log in memory."""
    import pysyncobj  # type: ignore[import-not-found]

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

    def gather(count: int) -> int:
        errors: queue.SimpleQueue[int] = queue.SimpleQueue()
        for _ in range(count):
            counter.add(callback=lambda _, error: errors.put(error))
        return sum(errors.get() == pysyncobj.FAIL_REASON.SUCCESS for _ in range(count))

    # A call to a dead leader gets no response, so it is retried after a short timeout.
    return Replica(
        lambda: counter.add(sync=True, timeout=0.2), gather, lambda: str(counter._getLeader()) == own
    )


# Our default election timeout, and a quick reconnect.
_tuned = partial(serve_pysyncobj, raftMinTimeout=0.15, raftMaxTimeout=0.3, connectionRetryTime=0.1)
SERVERS: dict[str, Callable[[str, list[int]], Replica]] = {
    "raft_py": serve_raft_py,
    "raft_py ephemeral": partial(serve_raft_py, ephemeral=True),
    "raft_py workers": partial(serve_raft_py, workers=True),
    "raft_py Database": partial(serve_raft_py, is_database=True, request_timeout=60),
    "PySyncObj": serve_pysyncobj,
    "PySyncObj unbatched": partial(
        _tuned, appendEntriesUseBatch=False, appendEntriesPeriod=0.03, autoTickPeriod=0.01
    ),
    "PySyncObj short timers": partial(_tuned, appendEntriesPeriod=0.001, autoTickPeriod=0.001),
}


def work(library: str, node_id: str, ports: list[int]) -> None:
    """Runs a node, and executes the commands on stdin."""
    call, call_concurrently, leads, call_in_batch = SERVERS[library](node_id, ports)

    def done() -> bool:
        try:
            call()
        except Exception:  # Any failure: there is no leader yet.
            return False
        return True

    for line in sys.stdin:
        answer: object = None
        if line == "leads\n":
            answer = leads()
        elif line == "once\n":
            while not done():
                time.sleep(0.001)
            answer = time.monotonic()
        else:
            seconds, in_flight, as_batch = json.loads(line)
            call_many = call_in_batch if as_batch else call_concurrently
            assert call_many, f"{library} has no batches"
            began, count = time.monotonic(), 0
            while time.monotonic() < began + seconds:
                count += done() if in_flight == 1 else call_many(in_flight)
            answer = count / (time.monotonic() - began)
        print(json.dumps(answer), flush=True)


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

    def rate(self, seconds: float, in_flight: int, as_batch: bool = False) -> float:
        """Returns the calls per second that one thread of the leader completes."""
        return float(self.ask(self.leader(), json.dumps([seconds, in_flight, as_batch])))

    def failover(self) -> float:
        """Kills the leader and restarts it. Returns the seconds until another node completes a call."""
        leader = self.leader()
        other = next(node_id for node_id in IDS if node_id != leader)
        begun = time.monotonic()
        self.nodes[leader].kill()
        took: float = self.ask(other, "once") - begun
        self.nodes[leader].wait()
        self.nodes[leader] = self.start(leader)
        return took

    def close(self) -> None:
        for node in self.nodes.values():
            node.kill()
            node.wait()


if __name__ == "__main__":
    work(sys.argv[1], sys.argv[2], [int(port) for port in sys.argv[3:]])
