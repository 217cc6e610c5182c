"""A program with an embedded node, which test_repeated_restarts.py starts: `PORT exit|return`.

It logs, forks workers that outlive it, changes its directory, and writes until SIGTERM. The handler stops the
node, then exits or returns. The data directory is the default one, under the initial directory.
"""

import contextlib
import logging
import os
import signal
import sys
import time
from types import FrameType

from raft_py import ForkedError, RaftClient, RaftError, RaftNode


def work(node: RaftNode) -> None:
    """A worker does not use the node, may create a client, and outlives the program."""
    try:
        node.set("k", "v")
        print("failed: the worker writes through its parent's node", flush=True)
    except ForkedError:
        pass
    with contextlib.suppress(RaftError):  # the node may be gone already
        RaftClient([node.address], timeout=2).set("worker", "was here")
    time.sleep(1)
    os._exit(0)


def serve(node: RaftNode) -> None:
    node.start()
    for _ in range(2):
        if os.fork() == 0:
            work(node)
    os.chdir("/")
    n = node.get("n", 0)
    print("found", n, flush=True)
    while True:
        n += 1
        node.set("n", n)
        print("wrote", n, flush=True)


def main() -> None:
    port, way = int(sys.argv[1]), sys.argv[2]
    node = RaftNode("solo", port, peers={"solo": f"127.0.0.1:{port}"})
    stopped = False

    def stop(_signal: int, _frame: FrameType | None) -> None:
        nonlocal stopped
        node.stop()
        stopped = True
        if way == "exit":
            sys.exit(0)

    logging.basicConfig(level=logging.DEBUG)
    signal.signal(signal.SIGTERM, stop)
    print("ready", flush=True)
    try:
        serve(node)
    except RaftError as error:
        if not stopped:
            print("failed:", repr(error), flush=True)
            sys.exit(1)
    finally:
        # The signal may have interrupted a line.
        print("\nstopped", flush=True)


if __name__ == "__main__":
    main()
