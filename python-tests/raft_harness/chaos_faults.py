"""Injects random faults, determined by a seed, into a cluster in network namespaces."""

import itertools
import random
import signal
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass

from raft_harness import chaos_members
from raft_harness.cluster import Node
from raft_harness.http import Unreachable
from raft_harness.namespaces import NamespaceCluster


@dataclass(frozen=True)
class FaultPeriod:
    """A fault, from before its first effect until it is completely healed."""

    kind: str
    begin: int
    end: int


class FaultInjector:
    """Injects faults into a cluster, and tracks the periods in which a quorum is available."""

    def __init__(self, cluster: NamespaceCluster) -> None:
        self.cluster = cluster
        self.down: set[Node] = set()
        """Not running, or paused."""
        self.deaf: set[tuple[Node, Node]] = set()
        """The (receiver, sender) pairs whose packets are dropped, entirely or in part."""
        self.quorum_periods: list[tuple[int, int]] = []
        """The start and end of each period in which a quorum was available."""
        self._since: int | None = time.monotonic_ns()

    def change(
        self, action: Callable[[], object], down: Collection[Node], deaf: Collection[tuple[Node, Node]]
    ) -> None:
        """Runs an action, and records which nodes are down and which links are dropped afterwards."""
        can_work = self.has_quorum(down, deaf)
        if not can_work:
            self._record_quorum(False)
        action()
        self.down, self.deaf = set(down), set(deaf)
        self._record_quorum(can_work)

    def has_quorum(self, down: Collection[Node], deaf: Collection[tuple[Node, Node]]) -> bool:
        """Whether a majority of the nodes is alive and fully connected in both directions."""
        alive = [node for node in self.cluster.nodes if node not in down]
        groups = itertools.combinations(alive, self.cluster.majority)
        return any(not any(pair in deaf for pair in itertools.permutations(group, 2)) for group in groups)

    def _record_quorum(self, can_work: bool) -> None:
        if can_work and self._since is None:
            self._since = time.monotonic_ns()
        elif not can_work and self._since is not None:
            self.quorum_periods.append((self._since, time.monotonic_ns()))
            self._since = None

    def finish(self) -> None:
        """Ends the last period of availability."""
        self._record_quorum(False)

    def alive(self) -> list[Node]:
        return [node for node in self.cluster.nodes if node not in self.down]

    def leader(self) -> Node | None:
        """The node that claims to lead the latest term, if any."""
        leaders = []
        for node in self.alive():
            try:
                status = node.http.get("/api/status", timeout=0.5).ok()
            except Unreachable:
                continue
            if status["state"] == "leader":
                leaders.append((status["term"], node.node_id))
        return self.cluster.by_id(max(leaders)[1]) if leaders else None

    def kill(self, nodes: Sequence[Node]) -> None:
        """kill -9, all at once."""

        def action() -> None:
            for node in nodes:
                if node.process is not None:
                    node.process.send(signal.SIGKILL)
            for node in nodes:
                node.kill()

        self.change(action, self.down | set(nodes), self.deaf)

    def stop(self, nodes: Sequence[Node]) -> None:
        """SIGTERM, all at once. Each node must exit cleanly."""

        def action() -> None:
            for node in nodes:
                assert node.process is not None
                node.process.send(signal.SIGTERM)
                node.http.close()
            for node in nodes:
                assert node.process is not None
                code = node.process.wait()
                # A process that has just started may not have its signal handler yet.
                is_early = code == -signal.SIGTERM and not node.log_text()
                assert code == 0 or is_early, f"{node} was stopped and ended with {code}"

        self.change(action, self.down | set(nodes), self.deaf)

    def pause(self, nodes: Sequence[Node]) -> None:
        def action() -> None:
            for node in nodes:
                node.pause()

        self.change(action, self.down | set(nodes), self.deaf)

    def drop_incoming(self, node: Node, sources: Sequence[Node], share: float = 1.0) -> None:
        pairs = {(node, source) for source in sources}
        self.change(lambda: self.cluster.drop_incoming(node, sources, share), self.down, self.deaf | pairs)

    def allow(self, pairs: Collection[tuple[Node, Node]]) -> None:
        """Cuts all links but these, which work both ways."""
        for node in self.cluster:
            linked = {other for pair in pairs if node in pair for other in pair}
            sources = [other for other in self.cluster.others(node) if other not in linked]
            if sources:
                self.drop_incoming(node, sources)

    def heal_network(self) -> None:
        self.change(self.cluster.heal, self.down, set())

    def heal_processes(self) -> None:
        """Resumes the paused nodes and starts the stopped ones."""

        def action() -> None:
            for node in self.cluster:
                if node.running and node.paused:
                    node.resume()
            for node in self.cluster:
                if not node.running:
                    node.start()

        self.change(action, set(), self.deaf)

    def heal(self) -> None:
        self.heal_network()
        self.heal_processes()


Fault = Callable[[FaultInjector, random.Random], None]


def one(arena: FaultInjector, chance: random.Random) -> list[Node]:
    return some(arena, chance, 1)


def some(arena: FaultInjector, chance: random.Random, count: int) -> list[Node]:
    alive = arena.alive()
    return chance.sample(alive, min(count, len(alive)))


def leader_or_any(arena: FaultInjector, chance: random.Random) -> list[Node]:
    """The leader, or a random node if there is none. Both cases consume the same random numbers."""
    anybody = one(arena, chance)
    leader = arena.leader()
    return anybody if leader is None else [leader]


def one_way(arena: FaultInjector, chance: random.Random) -> None:
    """An asymmetric partition: a node can receive but not send, or the reverse."""
    node = chance.choice([one, leader_or_any])(arena, chance)
    is_heard = chance.random() < 0.5
    for victim in node:
        if is_heard:
            arena.drop_incoming(victim, arena.cluster.others(victim))
        else:
            for other in arena.cluster.others(victim):
                arena.drop_incoming(other, [victim])


def halves(arena: FaultInjector, chance: random.Random) -> None:
    nodes = chance.sample(arena.cluster.nodes, len(arena.cluster))
    middle = len(nodes) // 2
    arena.allow([*itertools.combinations(nodes[:middle], 2), *itertools.combinations(nodes[middle:], 2)])


def bridge(arena: FaultInjector, chance: random.Random) -> None:
    """Two halves that share one node, which is the only one to reach all others."""
    nodes = chance.sample(arena.cluster.nodes, len(arena.cluster))
    middle = len(nodes) // 2
    left, right = nodes[: middle + 1], nodes[middle:]
    arena.allow([*itertools.combinations(left, 2), *itertools.combinations(right, 2)])


def chain(arena: FaultInjector, chance: random.Random) -> None:
    """Each node reaches only its two neighbours."""
    nodes = chance.sample(arena.cluster.nodes, len(arena.cluster))
    arena.allow(list(itertools.pairwise(nodes)))


def isolate(arena: FaultInjector, nodes: Sequence[Node]) -> None:
    rest = [node for node in arena.cluster if node not in nodes]
    arena.allow(list(itertools.combinations(rest, 2)))


def loss(arena: FaultInjector, chance: random.Random) -> None:
    """Every link between nodes loses packets."""
    share = chance.uniform(0.05, 0.5)
    for node in arena.cluster:
        arena.drop_incoming(node, arena.cluster.others(node), share)


def loss_at_one(arena: FaultInjector, chance: random.Random) -> None:
    """One node, the leader half of the time, loses many of its incoming packets."""
    share = chance.uniform(0.3, 0.9)
    for node in chance.choice([one, leader_or_any])(arena, chance):
        arena.drop_incoming(node, arena.cluster.others(node), share)


STRIKES: dict[str, Fault] = {
    "kill one": lambda arena, chance: arena.kill(one(arena, chance)),
    "kill the leader": lambda arena, chance: arena.kill(leader_or_any(arena, chance)),
    "kill two": lambda arena, chance: arena.kill(some(arena, chance, 2)),
    "kill all": lambda arena, chance: arena.kill(some(arena, chance, 5)),
    "pause one": lambda arena, chance: arena.pause(one(arena, chance)),
    "pause the leader": lambda arena, chance: arena.pause(leader_or_any(arena, chance)),
    "pause two": lambda arena, chance: arena.pause(some(arena, chance, 2)),
    "pause three": lambda arena, chance: arena.pause(some(arena, chance, 3)),
    "halves": halves,
    "bridge": bridge,
    "chain": chain,
    "cut off one": lambda arena, chance: isolate(arena, one(arena, chance)),
    "cut off the leader": lambda arena, chance: isolate(arena, leader_or_any(arena, chance)),
    "one way": one_way,
    "loss": loss,
    "loss at one": loss_at_one,
    "stop one": lambda arena, chance: arena.stop(one(arena, chance)),
    "stop the leader": lambda arena, chance: arena.stop(leader_or_any(arena, chance)),
    "stop all": lambda arena, chance: arena.stop(some(arena, chance, 5)),
}
MIX = "mix"


def mix(arena: FaultInjector, chance: random.Random) -> None:
    """Up to four faults at a time. In between, either the network or the processes may be healed."""
    for _ in range(chance.randrange(2, 5)):
        if chance.random() < 0.25:
            chance.choice([arena.heal_network, arena.heal_processes])()
        kind = chance.choice(sorted(STRIKES))
        if len(arena.alive()) > 1 or "stop" not in kind:
            STRIKES[kind](arena, chance)
        time.sleep(chance.uniform(0.05, 0.6))  # the fault's duration is random too


def wipe(arena: FaultInjector, node: Node) -> None:
    arena.kill([node])
    node.wipe()


def replace(arena: FaultInjector, node: Node) -> None:
    chaos_members.remove(arena.cluster, node)
    arena.kill([node])
    chaos_members.reinstall(node)


def remove_and_add(arena: FaultInjector, node: Node) -> None:
    chaos_members.remove(arena.cluster, node)
    time.sleep(1)  # Lets clients send requests to the removed member.
    chaos_members.add(arena.cluster, node)


MEMBER_FAULTS = {"wipe": wipe, "replace": replace, "remove and add": remove_and_add}


def member_fault(kind: str, arena: FaultInjector, chance: random.Random) -> None:
    """A member loses its data or its vote. Half the time, another fault interrupts its recovery."""
    chaos_members.wait_until_all_vote(arena.cluster)
    (node,) = chance.choice([one, leader_or_any])(arena, chance)
    if chance.random() < 0.5:
        # So that members also catch up from snapshots, and watches meet compactions.
        with suppress(Unreachable):
            node.http.post("/api/snapshot", {})
    MEMBER_FAULTS[kind](arena, node)
    arena.heal_processes()
    if chance.random() < 0.5:
        time.sleep(chance.uniform(0, 0.5))
        STRIKES[chance.choice(sorted(STRIKES))](arena, chance)


KINDS = [*STRIKES, *[MIX] * (len(STRIKES) // 2), *MEMBER_FAULTS, *MEMBER_FAULTS]


class FaultSchedule:
    """Yields all of `KINDS` in random order, then reshuffles."""

    def __init__(self, chance: random.Random) -> None:
        self._chance = chance
        self._cards: list[str] = []

    def draw(self) -> str:
        if not self._cards:
            self._cards = self._chance.sample(KINDS, len(KINDS))
        return self._cards.pop()


def inject_fault(kind: str, arena: FaultInjector, chance: random.Random) -> FaultPeriod:
    """Injects one fault, holds it for a while, and heals it."""
    begin = time.monotonic_ns()
    if kind in MEMBER_FAULTS:
        member_fault(kind, arena, chance)
    else:
        (mix if kind == MIX else STRIKES[kind])(arena, chance)
    time.sleep(chance.uniform(0.2, 2.0))  # the fault's duration is random too
    arena.heal()
    return FaultPeriod(kind, begin, time.monotonic_ns())
