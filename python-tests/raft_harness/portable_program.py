"""Uses locks, the async client and a `Database` with three embedded nodes: portable_program.py PORT PORT PORT

It needs only `raft_py`, so that it runs on any platform.
"""

import asyncio
import shutil
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait

from raft_py import AsyncLock, AsyncRaftClient, Lock, RaftClient, RaftError, RaftNode, latest, replicated
from raft_py.database import Database

PORTS = dict(zip("abc", map(int, sys.argv[1:]), strict=True))
PEERS = {name: f"127.0.0.1:{port}" for name, port in PORTS.items()}
TIMEOUT = 60


class Jobs(Database):
    tables = "CREATE TABLE jobs (payload TEXT)"

    @replicated
    def add(self, payload):
        self.db.execute("INSERT INTO jobs VALUES (?)", (payload,))

    def count(self):
        return self.db.execute("SELECT count(*) FROM jobs").fetchone()[0]


def start(name):
    jobs = Jobs()
    options = {"peers": PEERS, "data_dir": f"data ü/{name}", "request_timeout": TIMEOUT, "snapshot_mib": 1}
    node = RaftNode(name, PORTS[name], shared={"jobs": jobs}, **options)
    node.start()
    return node, jobs


def wait_until(condition):
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except RaftError:
            pass
        time.sleep(0.05)
    raise TimeoutError(condition)


def use_lock():
    def wait_for_lock():
        with Lock(client, "report"):
            print("lock")

    with RaftClient(list(PEERS.values()), timeout=TIMEOUT) as client, ThreadPoolExecutor() as pool:
        with Lock(client, "report"):
            waiter = pool.submit(wait_for_lock)
            assert not wait([waiter], timeout=0.5).done
        waiter.result(TIMEOUT)


async def use_async_client():
    async with AsyncRaftClient(list(PEERS.values()), timeout=TIMEOUT) as client:
        await asyncio.gather(*(client.set(f"n/{n}", n) for n in range(100)))
        async with AsyncLock(client, "report"):
            print("async", len(await client.keys("n/")))


nodes = {name: start(name) for name in PEERS}
use_lock()
asyncio.run(use_async_client())
wait_until(lambda: all(thread.name != "raft-results" for thread in threading.enumerate()))

# One node restarts with its files, and one gets the database in a snapshot.
for _ in range(40):
    nodes["a"][1].add("x" * 100_000)
for name in "bc":
    nodes[name][0].stop()
    if name == "c":
        shutil.rmtree(f"data ü/{name}")
    nodes[name] = start(name)
    wait_until(lambda name=name: latest(nodes[name][1]).count() == 40)
    print("database", name)
for node, _ in nodes.values():
    node.stop()
