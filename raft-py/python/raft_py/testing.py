"""Tests for state machines. `simulate` runs a class on simulated clusters. `RaftCluster` and the pytest
fixture `raft_cluster` start real nodes in this process. `open_database` runs a `Database` without a node.
`isolate_nodes` keeps an application's own node away from its real data.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any

from raft_py import _native
from raft_py._errors import BadRequestError
from raft_py._log import LOG, warn_visibly
from raft_py._node import isolation
from raft_py._node.isolation import isolate_nodes
from raft_py._node.node import RaftNode
from raft_py._node.startup_replay import first_failure
from raft_py._objects.machine_host import MachineHost
from raft_py._objects.on_disk import create_host
from raft_py._objects.type_arguments import Generic, T
from raft_py._sql.standalone_database import migrate, open_database

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["RaftCluster", "SimulationError", "isolate_nodes", "migrate", "open_database", "simulate"]

# How many seconds a new cluster may take to bootstrap.
_BOOTSTRAP_TIMEOUT = 20.0


class SimulationError(AssertionError):
    """A state machine behaved nondeterministically."""

    def __init__(self, seed: int, message: str) -> None:
        super().__init__(seed, message)  # With these, pickle makes it again in another process.
        self.seed = seed
        """The seed that failed."""

    def __str__(self) -> str:
        seed, message = self.args
        return f"seed {seed}: {message}\nTo run this seed alone, pass seeds=[{seed}]."


def simulate(
    make: Callable[[], object],
    command: Callable[[random.Random], object],
    *,
    question: Callable[[random.Random], object] | None = None,
    seeds: int | Iterable[int] = 20,
) -> None:
    """Runs a state machine on simulated clusters of 3 to 5 servers, one for each seed. It injects message
    loss, network partitions, crashes and disk loss. Servers take snapshots often, and restore them.

    Fails if two servers return different results for a command, or if a restored state differs from the
    original. That happens if the class reads a clock, draws random numbers, depends on the order of a set, or
    forgets something in its snapshots. The same seed always gives the same run. A `Database` may be
    nondeterministic, because one server runs each command, and the others replay its statements.

    >>> from raft_py.testing import simulate
    >>> class Counter:
    ...     def __init__(self):
    ...         self.value = 0
    ...     def apply(self, add):
    ...         self.value += add
    ...         return self.value
    >>> simulate(Counter, lambda random: random.randrange(10), seeds=3)

    Args:
        make: creates the state machine in its initial state; usually the class.
        command: returns a command, such as `{"call": "add", "args": [1]}` for a class with `@replicated`
            methods. It must use no other random numbers than the given ones.
        question: returns a query for the method `query`, in the same way.
        seeds: how many seeds to run, or which ones.

    Raises:
        SimulationError: servers differ. The message names the command and the seed.
        ValueError: the state machine rejected every command with BadRequestError, so nothing was tested.
    """
    host = create_host(make())
    encode = host.protocol.codec.encode

    def draw(what: str, choose: Callable[[random.Random], object]) -> Callable[[int], bytes]:
        return lambda number: encode(choose(random.Random(number)), what)

    ask = None if question is None else draw("the query", question)
    wanted = list(range(seeds)) if isinstance(seeds, int) else list(seeds)
    results = _ResultSummary()
    records: dict[bytes, bytes] = {}
    commands = draw("the command", command)
    try:
        _native.simulate(
            lambda: _SimulatedHost(create_host(make()), results, records),
            commands,
            ask,
            host.version,
            wanted,
            host.is_on_disk,
        )
    except AssertionError as error:
        if len(error.args) != 2:
            raise
        raise SimulationError(*error.args) from None
    if results.refusal is not None and not results.has_accepted:
        try:
            host.protocol.decode_result(results.refusal)
        except BadRequestError as error:
            raise ValueError(
                f"the state machine rejected every command, most recently with: {error}"
            ) from None


class _ResultSummary:
    """Whether the simulated servers accepted any command, and the last rejection."""

    has_accepted = False
    refusal: bytes | None = None


class _SimulatedHost:
    """Wraps the host of a simulated server, and records its results."""

    def __init__(self, host: MachineHost, results: _ResultSummary, records: dict[bytes, bytes]) -> None:
        host.is_simulated = host.protocol.codec.is_strict = True
        host.simulated_records = records
        host.protocol.result_codec.is_strict = host.protocol.state_codec.is_strict = True
        self._host = host
        self._results = results

    def __getattr__(self, name: str) -> Any:
        return getattr(self._host, name)

    def apply(self, batch: Sequence[tuple[int, bytes]]) -> list[bytes]:
        results = self._host.apply(batch)
        for result in results:
            if result.startswith(b'{"$error":{"type":"BadRequestError",'):
                self._results.refusal = result
            else:
                self._results.has_accepted = True
        return results


class RaftCluster(Generic[T]):
    """A cluster of nodes in this process. They keep nothing on disk, and stop at the end of a `with` block.

    >>> from raft_py.testing import RaftCluster
    >>> with RaftCluster(size=1) as cluster:
    ...     _ = cluster[0].set("name", "Raft")
    ...     cluster[0].get("name")
    'Raft'
    """

    def __init__(
        self,
        make: Callable[[], T] | None = None,
        *,
        shared: Mapping[str, Callable[[], object]] | None = None,
        size: int = 3,
        **settings: Any,
    ) -> None:
        """Configures a cluster; `start` starts it.

        Args:
            make: makes the `state_machine` of each node, if any.
            shared: makes the shared objects of each node, as in `{"users": ReplDict}`.
            size: the number of nodes.
            settings: further parameters of every `RaftNode`.
        """
        makers = shared or {}
        for name, maker in makers.items():
            if not callable(maker):
                kind = type(maker).__name__
                raise TypeError(f"each node needs a {kind} of its own: give the class, {{{name!r}: {kind}}}")
        ports = isolation.free_ports(size)
        peers = {f"node_{n}": f"127.0.0.1:{port}" for n, port in enumerate(ports)}
        machines: list[Any] = [None if make is None else make() for _ in ports]
        self.state_machines: Sequence[T] = machines
        """The state machine of each node. A test can call its `@replicated` methods."""
        self.shared: Sequence[Mapping[str, Any]] = [
            {name: maker() for name, maker in makers.items()} for _ in ports
        ]
        """The shared objects of each node, by name."""
        with isolation.exempt():
            nodes = [
                RaftNode(
                    node_id,
                    port,
                    peers=peers,
                    ephemeral=True,
                    state_machine=machine,
                    shared=objects,
                    client_only=False,
                    **settings,
                )
                for node_id, port, machine, objects in zip(peers, ports, self.state_machines, self.shared)
            ]
        self.nodes: Sequence[RaftNode] = nodes
        """The nodes. Each can be stopped and started again; it has then lost its data."""

    def start(self) -> Self:
        """Starts all nodes, and waits until all of them vote and their migrations have ended. So a test can
        stop any. It warns if that takes over 20 seconds, or if an object has halted. Local reads of such an
        object can see a partly migrated state."""
        for node in self.nodes:
            node.start()
        end = time.monotonic() + _BOOTSTRAP_TIMEOUT
        statuses = []
        for node in self.nodes:
            while not (status := node.status())["readiness"]["complete"] and time.monotonic() < end:
                time.sleep(0.01)
            statuses.append(status)
        if failure := next(filter(None, map(first_failure, statuses)), None):
            warn_visibly(LOG, failure)
        elif not all(status["readiness"]["complete"] for status in statuses):
            warn_visibly(LOG, f"{self!r} is still starting or migrating: read its objects with latest()")
        return self

    def stop(self) -> None:
        """Stops all nodes."""
        for node in self.nodes:
            node.stop()

    def __getitem__(self, position: int) -> RaftNode:
        return self.nodes[position]

    def __len__(self) -> int:
        return len(self.nodes)

    def __iter__(self) -> Iterator[RaftNode]:
        return iter(self.nodes)

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"<RaftCluster of {', '.join(node.address for node in self.nodes)}>"
