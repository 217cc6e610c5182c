"""Runs `raft-server` as `python -m raft_py`."""

import sys

from raft_py._cli import main

if __name__ == "__main__":
    sys.exit(main())
