"""A program that repeatedly acquires a lock and writes under it. It prints events as JSON lines.

Arguments: `work` or `watch`, the lease's TTL in seconds, and the endpoints.
"""

import json
import random
import sys
import threading
import time

from raft_py import Key, Lock, RaftClient, RaftError

NAME, RESOURCE = "lock", "resource"


def emit(event: str, at: float, number: int, revision: int = 0) -> None:
    print(json.dumps([event, at, number, revision]), flush=True)


def work(client: RaftClient, ttl: float) -> None:
    """Holds the lock briefly, and writes its fencing token as often as it can."""
    lock = Lock(client, NAME, ttl)
    try:
        if not lock.acquire(30):
            return
        emit("got", time.monotonic(), lock.token)
        until = time.monotonic() + random.uniform(0.1, 0.6)
        while (began := time.monotonic()) < until:
            if lock.is_held:
                emit("held", began, lock.token)
            # Written unconditionally: the guard alone must reject writes of a former holder.
            written = client.txn([lock.guard], [Key(RESOURCE).set(lock.token)])
            emit("wrote" if written else "refused", time.monotonic(), lock.token, written.revision)
            time.sleep(0.01)
    except RaftError as error:
        print(f"# {error!r}", flush=True)
    finally:
        lock.release()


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
    with RaftClient(nodes, timeout=3) as client:
        while True:
            work(client, float(ttl))


if __name__ == "__main__":
    main()
