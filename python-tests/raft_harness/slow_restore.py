"""A counter whose failures and restores a test controls with files. As a program: `NODE_ID PORT PEERS`."""

import logging
import signal
import sys
import time
from pathlib import Path

from raft_py import RaftNode, replicated


def flag(name):
    return Path(f"{sys.argv[1]}.{name}")


class Counter:
    def __init__(self):
        self.count = 0

    @replicated
    def add(self):
        if flag("fail").exists():
            flag("fail").unlink()
            raise OSError("a transient error of this host")
        self.count += 1

    def total(self):
        return self.count

    def snapshot(self):
        return self.count

    def restore(self, count):
        while flag("hold").exists():
            flag("restoring").touch()
            time.sleep(0.01)
        self.count = count


def main():
    logging.basicConfig(level=logging.INFO)
    node_id, port, peers = sys.argv[1:]
    members = dict(peer.split("=") for peer in peers.split(","))
    # A busy host must not change the leader.
    timing = {"election_timeout_min": 1000, "election_timeout_max": 2000}
    with RaftNode(node_id, int(port), peers=members, state_machine=Counter(), request_timeout=60, **timing):
        signal.pause()


if __name__ == "__main__":
    main()
