"""Each kind of class whose snapshots have a form of their own, for any release of raft_py.

As a program: `NODE_ID PORT PEERS [MAX_CLUSTER_VERSION]`. The node stops gracefully at SIGTERM.
"""

import logging
import signal
import sys
import threading
from dataclasses import dataclass
from typing import Any

from raft_py import RaftNode, replicated
from raft_py.batteries import ReplPriorityQueue, ReplQueue, ReplSet


class Plain:
    def __init__(self) -> None:
        self.numbers: list[int] = []

    @replicated
    def record(self, number: int) -> None:
        self.numbers.append(number)

    def recorded(self) -> list[int]:
        return self.numbers


class OnlySnapshot(Plain):
    def snapshot(self) -> Any:
        return {"numbers": self.numbers}


class OnlyRestore(Plain):
    def restore(self, state: Any) -> None:
        self.numbers = list(state["numbers"])


class Slotted(Plain):
    __slots__ = ("lock", "numbers")

    def __init__(self) -> None:
        super().__init__()
        self.lock = threading.Lock()


class Items(dict[int, str]):
    @replicated
    def record(self, number: int) -> None:
        self[number] = "recorded"

    def recorded(self) -> list[int]:
        return list(self)


class _Marking:
    """Adds attributes to a battery."""

    last = None

    @replicated
    def record(self: Any, number: int) -> None:
        (self.add if isinstance(self, ReplSet) else self.put)(number)
        self.last = number

    def recorded(self: Any) -> list[int]:
        return sorted(self)

    def marked(self) -> int | None:
        return self.last


class MarkingQueue(_Marking, ReplQueue):
    pass


class MarkingHeap(_Marking, ReplPriorityQueue):
    pass


class MarkingSet(_Marking, ReplSet):
    pass


@dataclass
class Order:
    number: int
    paid = False  # Without an annotation, this is no field.


class Orders:
    def __init__(self) -> None:
        self.orders: list[Order] = []

    @replicated
    def record(self, number: int) -> None:
        self.orders.append(Order(number))
        self.orders[-1].paid = True

    @replicated
    def add(self, order: Order) -> bool:
        self.orders.append(order)
        return order.paid

    def last(self) -> Order:
        return self.orders[-1]

    def recorded(self) -> list[int]:
        return [order.number for order in self.orders]

    def marked(self) -> int | None:
        return next((order.number for order in reversed(self.orders) if order.paid), None)


class Tally:
    last = None


class Tallied(Plain):
    """Only a graph keeps `tally`, so no result depends on it."""

    __slots__ = ("tally",)

    def __init__(self) -> None:
        super().__init__()
        self.tally = Tally()

    @replicated
    def record(self, number: int) -> None:
        self.numbers.append(number)
        self.tally.last = number

    def marked(self) -> int | None:
        return self.tally.last


class NotedOrders(Orders):
    """Only a graph keeps the notes, so no result depends on them."""

    @replicated
    def record(self, number: int) -> None:
        self.orders.append(Order(number))
        self.orders[-1].notes = [number]

    def marked(self) -> int | None:
        return getattr(self.orders[-1], "notes", [None])[0]


MARKING = (MarkingQueue, MarkingHeap, MarkingSet, Orders, Tallied, NotedOrders)
KINDS = (Plain, OnlySnapshot, OnlyRestore, Slotted, Items, *MARKING)


def main() -> None:
    logging.basicConfig(level=logging.INFO)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    node_id, port, peers, *held = sys.argv[1:]
    limit = int(held[0]) if held else None
    members = dict(peer.split("=") for peer in peers.split(","))
    shared = {kind.__name__: kind() for kind in KINDS}
    with RaftNode(node_id, int(port), peers=members, shared=shared, max_cluster_version=limit):
        while True:
            signal.pause()


if __name__ == "__main__":
    main()
