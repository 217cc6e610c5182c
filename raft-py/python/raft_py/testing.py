"""Tests for state machines. `simulate` runs a class on simulated clusters. `RaftCluster` and the pytest
fixture `raft_cluster` start real nodes in this process. `open_database` runs a `Database` without a node.
`isolate_nodes` keeps an application's own node away from its real data.
"""

from __future__ import annotations

import os
import random
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, NamedTuple

from raft_py import _native
from raft_py._errors import BadRequestError, ConfigError, NoLeaderError
from raft_py._log import LOG, warn_visibly
from raft_py._node import isolation
from raft_py._node.isolation import isolate_nodes
from raft_py._node.node import RaftNode
from raft_py._node.startup_replay import first_failure
from raft_py._objects.machine_host import MachineHost
from raft_py._objects.on_disk import create_host
from raft_py._objects.replicated_members import timer_calls
from raft_py._objects.type_arguments import Generic, T
from raft_py._sql.standalone_database import migrate, open_database

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["RaftCluster", "SimulationError", "isolate_nodes", "migrate", "open_database", "simulate"]

# How many seconds a new cluster may take to bootstrap.
_BOOTSTRAP_TIMEOUT = 20.0
_POLL_SECONDS = 0.01
# The share of simulated commands that call a timer, if the class has any.
_TIMER_SHARE = 0.2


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

    A fifth of the commands call timers. Such a call advances its time to the timer's, by up to a year.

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
    timers = timer_calls(host.machine)
    results = _ResultSummary([encode(call, "the command") for call in timers])
    records: dict[bytes, bytes] = {}

    def command_or_timer(dice: random.Random) -> object:
        return dice.choice(timers) if timers and dice.random() < _TIMER_SHARE else command(dice)

    commands = draw("the command", command_or_timer)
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

    def __init__(self, timer_commands: Sequence[bytes]) -> None:
        self.timer_commands = timer_commands
        """These are not the program's, so they do not count."""
        self.has_accepted = False
        self.refusal: bytes | None = None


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
        for (_, command), result in zip(batch, results):
            if command in self._results.timer_commands:
                continue
            if result.startswith(b'{"$error":{"type":"BadRequestError",'):
                self._results.refusal = result
            else:
                self._results.has_accepted = True
        return results


class _Makers(NamedTuple):
    """What makes the objects of a node."""

    state_machine: Callable[[], Any] | None
    shared: Mapping[str, Callable[[], object]]


class _Member(NamedTuple):
    """A node with its objects."""

    node: RaftNode
    state_machine: Any
    shared: Mapping[str, Any]


class RaftCluster(Generic[T]):
    """A cluster of nodes in this process. They stop at the end of a `with` block.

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
        data_dir: str | os.PathLike[str] | None = None,
        **settings: Any,
    ) -> None:
        """Configures a cluster; `start` starts it.

        Args:
            make: makes the `state_machine` of each node, if any.
            shared: makes the shared objects of each node, as in `{"users": ReplDict}`.
            size: the number of nodes.
            data_dir: where the nodes keep their data, such as pytest's `tmp_path`. Without it, a node that
                stops loses its data.
            settings: further parameters of every `RaftNode`.
        """
        self._settings = {"ephemeral": data_dir is None, **settings}
        if data_dir is None and not self._settings["ephemeral"]:
            raise ConfigError("nodes that keep their data need data_dir, such as pytest's tmp_path")
        self._data_dir = data_dir
        self._ports = isolation.free_ports(size)
        self._makers = [_Makers(make, shared or {})] * size
        members = [self._create(position, makers) for position, makers in enumerate(self._makers)]
        self.state_machines: list[T] = [member.state_machine for member in members]
        """The state machine of each node. A test can call its `@replicated` methods."""
        self.shared: list[Mapping[str, Any]] = [member.shared for member in members]
        """The shared objects of each node, by name."""
        self.nodes: list[RaftNode] = [member.node for member in members]
        """The nodes. Each can be stopped and started again."""

    def _create(self, position: int, makers: _Makers) -> _Member:
        for name, maker in makers.shared.items():
            if not callable(maker):
                kind = type(maker).__name__
                raise TypeError(f"each node needs a {kind} of its own: give the class, {{{name!r}: {kind}}}")
        machine = None if makers.state_machine is None else makers.state_machine()
        objects = {name: maker() for name, maker in makers.shared.items()}
        peers = {f"node_{n}": f"127.0.0.1:{port}" for n, port in enumerate(self._ports)}
        node_id = list(peers)[position]
        with isolation.exempt():
            node = RaftNode(
                node_id,
                self._ports[position],
                peers=peers,
                data_dir=None if self._data_dir is None else Path(self._data_dir, node_id),
                state_machine=machine,
                shared=objects,
                client_only=False,
                **self._settings,
            )
        return _Member(node, machine, objects)

    @property
    def leader(self) -> int:
        """The position of the leader. Waits up to 20 seconds until a majority follows one. Otherwise, or if
        no majority runs, raises NoLeaderError."""
        end = time.monotonic() + _BOOTSTRAP_TIMEOUT
        majority = len(self) // 2 + 1
        running = [node for node in self.nodes if node.is_running]
        while len(running) >= majority and time.monotonic() < end:
            followed = [node.status()["leader_id"] for node in running]
            for node, leader_id in zip(running, followed):
                if leader_id == node.node_id and followed.count(leader_id) >= majority:
                    return self.nodes.index(node)
            time.sleep(_POLL_SECONDS)
        raise NoLeaderError(f"{self!r} has no leader, with {len(running)} of {len(self)} nodes running")

    def crash(self, position: int, *others: int) -> None:
        """Ends nodes as if their processes were killed: they transfer no leadership, take no snapshot and
        release no lock. `start` starts them again."""
        nodes = [self.nodes[it] for it in (position, *others)]
        for node in nodes:
            node._backend.crash()

    def restart(
        self,
        position: int,
        make: Callable[[], T] | None = None,
        *,
        shared: Mapping[str, Callable[[], object]] | None = None,
    ) -> None:
        """Stops a node if it runs, and starts it again. If all nodes then run, this waits like `start`.

        With `make` or `shared`, it is a new node with new objects, as in a rolling deploy. The objects that
        are not given keep their classes. A new class for `make` needs the `name` of the earlier one.
        """
        earlier = self.nodes[position]
        if make is not None or shared is not None:
            before = self._makers[position]
            makers = _Makers(make or before.state_machine, {**before.shared, **(shared or {})})
            member = self._create(position, makers)
            self._makers[position] = makers
            self.state_machines[position] = member.state_machine
            self.shared[position] = member.shared
            self.nodes[position] = member.node
        earlier.stop()
        self.nodes[position].start()
        if all(node.is_running for node in self.nodes):
            self.start()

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
                time.sleep(_POLL_SECONDS)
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
