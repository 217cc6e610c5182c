"""A counter that several machines share. PySyncObj has the same example.

python counter.py node_0 12000      in one terminal, and node_1 12001, node_2 12002 in two others
"""

import contextlib
import sys
import time

from raft_py import RaftError, RaftNode, replicated


class Counter:
    """Every node has a copy. `add` changes all copies, and `value` is this node's."""

    def __init__(self) -> None:
        self.value = 0

    @replicated
    def add(self, amount: int, request: int) -> tuple[int, int]:
        """Returns the new value and the number of the request."""
        self.value += amount
        return self.value, request


def main(node_id: str, port: str, members: str = "") -> None:
    peers = dict(member.split("=") for member in members.split(",")) if members else None
    counter = Counter()
    with RaftNode(node_id, int(port), peers=peers, shared={"counter": counter}, request_timeout=30):
        for request in range(20):
            try:
                print("added 10:", counter.add(10, request), flush=True)
            except RaftError as error:
                print(error, flush=True)
            time.sleep(0.5)
        print("the counter is", counter.value, flush=True)
        print("Ctrl-C stops this node. The others may still need it for their quorum.", flush=True)
        with contextlib.suppress(KeyboardInterrupt):
            while True:
                time.sleep(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
