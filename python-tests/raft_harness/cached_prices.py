"""An object whose local reads fill a private cache, for any release of raft_py.

As a program, which keeps the cluster at the version of 0.6.0: `NODE_ID PORT PEERS`.
"""

import logging
import signal
import sys
import time

from raft_py import RaftNode, replicated


class Prices:
    def __init__(self) -> None:
        self.sold = 0
        self._labels: dict[str, str] = {}

    @replicated
    def sell(self) -> int:
        self.sold += 1
        return self.sold

    def label(self, item: str) -> str:
        return self._labels.setdefault(item, item.title())


def main() -> None:
    logging.basicConfig(level=logging.INFO)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    node_id, port, peers = sys.argv[1:]
    members, prices = dict(peer.split("=") for peer in peers.split(",")), Prices()
    with RaftNode(node_id, int(port), peers=members, shared={"prices": prices}, max_cluster_version=7):
        while True:
            prices.label("tea")
            time.sleep(0.1)


if __name__ == "__main__":
    main()
