"""Locks that only one of several machines can have. PySyncObj has the same example.

    python lock.py node_0 12000      in one terminal, and node_1 12001, node_2 12002 in two others

    acquire printer         takes the lock `printer`, if nobody has it
    release printer         releases it
    check printer           prints who has it

If a node stops, its locks are released after ten seconds.
"""

import sys

from raft_py import RaftError, RaftNode
from raft_py.batteries import ReplLockManager


def answer(locks: ReplLockManager, words: list[str]) -> str:
    """Carries out a line."""
    command, name = words if len(words) == 2 else ("", "")
    if command == "acquire":
        return "acquired" if locks.try_acquire(name) else f"{locks.owner(name)} has it"
    if command == "release":
        locks.release(name)
        return "released"
    if command == "check":
        return locks.owner(name) or "nobody has it"
    return "use: acquire NAME, release NAME, or check NAME"


def main(node_id: str, port: str, members: str = "") -> None:
    peers = dict(member.split("=") for member in members.split(",")) if members else None
    locks = ReplLockManager(auto_unlock_time=10, self_id=node_id)
    with RaftNode(node_id, int(port), peers=peers, shared={"locks": locks}):
        print("ready", flush=True)
        for line in sys.stdin:
            try:
                print(answer(locks, line.split()), flush=True)
            except RaftError as error:
                print(error, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
