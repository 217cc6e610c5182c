"""An in-memory object with many types, for any release of raft_py. As a program: `NODE_ID PORT PEERS`."""

import logging
import signal
import sys
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field
from typing import Any

from raft_py import RaftNode, deterministic, replicated


@dataclass
class Item:
    name: str
    tags: set[Any] = field(default_factory=set)
    history: list[Any] = field(default_factory=list)


class Inventory:
    errors = (KeyError,)

    def __init__(self) -> None:
        self.items: dict[Any, Item] = {}
        self.latest: deque[Item] = deque(maxlen=5)
        self.counts: Counter[str] = Counter()
        self.by_tag: defaultdict[Any, list[Item]] = defaultdict(list)

    @replicated
    def put(self, number: int, value: Any, tag: Any = None) -> Any:
        item = self.items.setdefault((number % 50, "key"), Item(f"é🦀\n{number}"))
        item.tags.add(tag)
        item.history.append((value, deterministic.now(), deterministic.uuid(), number / 7))
        self.latest.append(item)
        self.by_tag[tag].append(item)
        self.counts["put"] += 1
        return self.latest[0], self.counts

    @replicated
    def fail(self, *, is_declared: bool) -> None:
        self.counts["fail"] += 1
        raise KeyError(b"\xff") if is_declared else ZeroDivisionError

    def contents(self) -> Any:
        return self.items, self.latest, self.counts, self.by_tag


def main() -> None:
    logging.basicConfig(level=logging.INFO)
    node_id, port, peers = sys.argv[1:]
    members = dict(peer.split("=") for peer in peers.split(","))
    with RaftNode(node_id, int(port), peers=members, state_machine=Inventory()):
        signal.pause()


if __name__ == "__main__":
    main()
