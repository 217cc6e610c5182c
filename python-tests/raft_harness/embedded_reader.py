"""A program that embeds a node, and keeps 64 linearizable reads and a few writes in flight on it.

Arguments: the node's ID, host, port, peers and data directory, and a file. It appends its operations to that
file, for `raft-sim --history`. A write has a line when it begins, and another if it is acknowledged.
"""

import asyncio
import json
import os
import random
import sys
import time

from raft_py import RaftError, RaftNode, call_async

READERS = 64
WRITERS = 2
KEYS = [f"key{n}" for n in range(16)]
# With several timeouts, not all reads of an iteration share a query.
TIMEOUTS = [0.5, 0.505, 3.0]
RETRY_DELAY = 0.05


class Recorder:
    def __init__(self, node: RaftNode, name: str, path: str) -> None:
        self.node = node
        self.name = name
        self.file = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        # The last process may have been killed within a line.
        os.write(self.file, b"\n")

    def record(self, kind: str, key: str, value: str | None, begin: int, revision: int | None) -> None:
        operation = {"client": self.name, "kind": kind, "key": key, "value": value, "begin": begin}
        is_unknown = kind == "set" and revision is None
        result = {
            "end": time.monotonic_ns(),
            "outcome": "unknown" if is_unknown else "ok",
            "revisions": [] if revision is None else [revision],
        }
        os.write(self.file, f"{json.dumps(operation | result)}\n".encode())

    async def read(self) -> None:
        while True:
            key = random.choice(KEYS)
            begin = time.monotonic_ns()
            try:
                item = await call_async(self.node.item, key, timeout=random.choice(TIMEOUTS))
            except RaftError:
                await asyncio.sleep(RETRY_DELAY)
                continue
            if item is None:
                self.record("get", key, None, begin, None)
            else:
                self.record("get", key, item.value, begin, item.revision)

    async def write(self) -> None:
        while True:
            key = random.choice(KEYS)
            begin = time.monotonic_ns()
            value = f"{self.name}/{begin}"
            self.record("set", key, value, begin, None)
            try:
                revision = await call_async(self.node.set, key, value, timeout=max(TIMEOUTS))
            except RaftError:
                await asyncio.sleep(RETRY_DELAY)
                continue
            self.record("set", key, value, begin, revision)


async def main() -> None:
    """Runs until it is killed."""
    name, host, port, members, data, path = sys.argv[1:]
    peers = dict(member.split("=") for member in members.split(","))
    with RaftNode(name, int(port), host=host, peers=peers, data_dir=data, insecure=True) as node:
        recorder = Recorder(node, name, path)
        readers = [recorder.read() for _ in range(READERS)]
        writers = [recorder.write() for _ in range(WRITERS)]
        await asyncio.gather(*readers, *writers)


if __name__ == "__main__":
    asyncio.run(main())
