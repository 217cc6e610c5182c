"""A program that repeatedly acquires a lock and writes under it. It prints events as JSON lines.

Arguments: a task, the lease's TTL in seconds, and the endpoints. The tasks are `watch`, and the interfaces
of `CONTENDERS`. `c` needs the path of libraft in LIBRAFT.
"""

import ctypes
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing
from functools import cache, partial
from pathlib import Path

from raft_py import Condition, Key, Lock, RaftClient, RaftError

from raft_harness.etcd_api import b64
from raft_harness.http import Http, Unreachable
from raft_harness.libraft import Library

NAME, RESOURCE = "lock", "resource"
THREADS = 3
"""Where the waiters of a client or node share what they know of the queue, a process has several."""


def emit(event: str, at: float, number: int, revision: int = 0) -> None:
    os.write(sys.stdout.fileno(), f"{json.dumps([event, at, number, revision])}\n".encode())


def work(client: RaftClient, token: int, guard: Condition, is_held: Callable[[], bool]) -> None:
    """Holds the lock briefly, and writes its fencing token as often as it can."""
    emit("got", time.monotonic(), token)
    until = time.monotonic() + random.uniform(0.1, 0.6)
    while (began := time.monotonic()) < until:
        if is_held():
            emit("held", began, token)
        # Written unconditionally: the guard alone must reject writes of a former holder.
        written = client.txn([guard], [Key(RESOURCE).set(token)])
        emit("wrote" if written else "refused", time.monotonic(), token, written.revision)
        time.sleep(0.01)


def work_under_key(client: RaftClient, key: str) -> None:
    """For etcd's locks, which report neither their token nor their loss."""
    if item := client.item(key):
        work(client, item.revision, Key(key).revision == item.revision, lambda: False)


def with_python(client: RaftClient, ttl: float, _nodes: list[str]) -> None:
    lock = Lock(client, NAME, ttl)
    try:
        if lock.acquire(30):
            work(client, lock.token, lock.guard, lambda: lock.is_held)
    finally:
        lock.release()


@cache
def c_client(endpoints: str) -> tuple[Library, int]:
    raft = Library(Path(os.environ["LIBRAFT"]))
    config = raft.made("raft_client_config_new")
    raft.ok("raft_client_config_set_endpoints", config, endpoints.encode())
    return raft, raft.made("raft_client_open", config)


def with_c(client: RaftClient, ttl: float, nodes: list[str]) -> None:
    raft, shared = c_client(",".join(nodes))
    lock = ctypes.c_void_p()
    raft.raft_client_lock(shared, NAME.encode(), int(1000 * ttl), 30_000, ctypes.addressof(lock))
    if not lock:
        return
    try:
        token = raft.raft_lock_token(lock)
        for item in client.items(prefix=f"{NAME}/"):
            if item.created == token:
                work(client, token, Key(item.key).revision == token, partial(raft.raft_lock_is_held, lock))
    finally:
        raft.raft_lock_free(lock)


def with_etcd_api(client: RaftClient, ttl: float, nodes: list[str]) -> None:
    """The node waits for the lock. It also gets the renewals, so that the lease ends if it hangs."""
    node = random.choice(nodes)
    host, port = node.split(":")
    with (
        RaftClient([node], timeout=3) as renewing,
        renewing.lease(ttl) as lease,
        closing(Http(host, int(port), timeout=30)) as http,
    ):
        response = http.post("/v3/lock/lock", {"name": b64(NAME), "lease": str(lease.id)})
        if response.status == 200:
            work_under_key(client, f"{NAME}/{lease.id:x}")


def with_etcdctl(client: RaftClient, ttl: float, nodes: list[str]) -> None:
    """Go's client waits for the lock. It prints the key, and releases the lock at SIGINT."""
    node = random.choice(nodes)
    # It must not outlive this process, if that is killed.
    command = ["setpriv", "--pdeathsig=KILL", "etcdctl", "--endpoints", node, "lock", NAME]
    with subprocess.Popen([*command, f"--ttl={ttl:.0f}"], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        try:
            if key := process.stdout.readline().strip():
                work_under_key(client, key)
        finally:
            process.send_signal(signal.SIGINT)


CONTENDERS = {"python": with_python, "c": with_c, "etcd-api": with_etcd_api, "etcdctl": with_etcdctl}


def contend(task: str, client: RaftClient, ttl: float, nodes: list[str]) -> None:
    while True:
        try:
            CONTENDERS[task](client, ttl, nodes)
        except (RaftError, Unreachable) as error:
            print(f"# {error!r}", flush=True)
            time.sleep(0.05)


def watch(node: str) -> None:
    """Prints each term in which this node is the leader."""
    told = 0
    with RaftClient([node], timeout=1) as client:
        while True:
            try:
                status = client.status()
                if status["state"] == "leader" and status["term"] > told:
                    told = status["term"]
                    emit("leads", time.monotonic(), told)
            except RaftError:
                pass
            time.sleep(0.05)


def main() -> None:
    """Runs until it is killed."""
    task, ttl, *nodes = sys.argv[1:]
    if task == "watch":
        for node in nodes:
            threading.Thread(target=watch, args=(node,)).start()
        return
    client = RaftClient(nodes, timeout=3)
    if task == "c":
        c_client(",".join(nodes))
    for _ in range(THREADS - 1 if task in ("c", "etcd-api") else 0):
        threading.Thread(target=contend, args=(task, client, float(ttl), nodes)).start()
    contend(task, client, float(ttl), nodes)


if __name__ == "__main__":
    main()
