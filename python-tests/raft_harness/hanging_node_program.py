"""A Python program whose state machine hangs as long as a file exists: `NODE_ID PORT PEERS DATA_DIR`.

Commands are paths of such files.
"""

import signal
import sys
import time
from pathlib import Path

from raft_py import RaftNode


class BlockingStateMachine:
    """Blocks in a command until the command's file is deleted."""

    def apply(self, file: str) -> None:
        while Path(file).exists():
            time.sleep(0.01)


def main() -> None:
    node_id, port, peers, data_dir = sys.argv[1:]
    members = dict(peer.split("=") for peer in peers.split(","))
    with RaftNode(node_id, int(port), peers=members, data_dir=data_dir, state_machine=BlockingStateMachine()):
        signal.pause()


if __name__ == "__main__":
    main()
