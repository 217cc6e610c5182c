"""A node whose state machine is a dictionary in Python. `compare.py --targets raft,python` runs three."""

import sys
import threading

from raft_py import RaftNode


class Store:
    """Keeps the last value of each key, as the built-in store does."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {}

    def apply(self, command: list[str]) -> None:
        """Sets a key."""
        key, value = command
        self.values[key] = value

    def query(self, key: str) -> str | None:
        """Reads a key."""
        return self.values.get(key)


if __name__ == "__main__":
    node_id, port, members = sys.argv[1:]
    peers = dict(member.split("=") for member in members.split(","))
    with RaftNode(node_id, int(port), peers=peers, state_machine=Store()):
        threading.Event().wait()
