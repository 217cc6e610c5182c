"""A web shop with a database, feature flags, a job queue and a scheduler, and no separate server.

Every worker on every host runs this file. NODE names the host, and PEERS lists all hosts. See run.py.
"""

import json
import logging
import os
import threading
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse
from raft_py import Cache, Election, Key, Queue, RaftError, RaftNode, call_async, replicated
from raft_py.database import Database


class Orders(Database):
    """Both commands are idempotent, because requests are retried and jobs are redelivered."""

    tables = "CREATE TABLE orders (id TEXT PRIMARY KEY, amount INTEGER, shipped INTEGER DEFAULT 0)"

    @replicated
    def place(self, order: str, amount: int) -> int:
        self.db.execute("INSERT OR IGNORE INTO orders (id, amount) VALUES (?, ?)", (order, amount))
        return self.db.execute("SELECT amount FROM orders WHERE id = ?", (order,)).fetchone()[0]

    @replicated
    def ship(self, order: str) -> None:
        self.db.execute("UPDATE orders SET shipped = 1 WHERE id = ?", (order,))

    def totals(self) -> dict[str, int]:
        row = self.db.execute("SELECT count(*), sum(amount), sum(shipped) FROM orders").fetchone()
        return {"orders": row[0], "revenue": row[1] or 0, "shipped": row[2] or 0}


logging.basicConfig(format="%(asctime)s [%(process)d] %(message)s")
name, peers = os.environ["NODE"], json.loads(os.environ["PEERS"])
port = int(peers[name].rpartition(":")[2])

orders = Orders()
# A request outlasts a reload of all hosts at once.
node = RaftNode(name, port, peers=peers, shared={"orders": orders}, workers=True, request_timeout=60).start()
flags = Cache(node, "flags/")
shipments = Queue(node, "shipments", max_attempts=20)


def ship_next_order() -> None:
    with shipments.claim() as job:  # If this worker dies, another one gets the job.
        orders.ship(job.value)


def report_every_second(election: Election) -> None:
    """Runs in one worker of the cluster. The transaction makes each report happen at most once."""
    while election.is_leader:
        report = Key(f"reports/{int(time.time())}")
        node.txn([election.guard, report.absent], [report.set(orders.totals(), ttl=3600)])
        time.sleep(1 - time.time() % 1)


def run_scheduler() -> None:
    Election(node, "scheduler").run(report_every_second, f"{name}/{os.getpid()}")


def repeat(task: Callable[[], None]) -> None:
    while node.is_running:
        try:
            task()
        except Exception:
            if node.is_running:
                logging.exception("%s failed", task.__name__)
                time.sleep(1)


@asynccontextmanager
async def lifespan(_app: FastAPI) -> AsyncIterator[None]:
    for task in (ship_next_order, run_scheduler):  # Here, because threads do not survive --preload.
        threading.Thread(target=repeat, args=[task], daemon=True).start()
    yield
    await call_async(node.stop)  # Hands over this worker's job, the scheduler and the node.


app = FastAPI(lifespan=lifespan)


@app.exception_handler(RaftError)
def unavailable(_request: Request, error: RaftError) -> JSONResponse:
    return JSONResponse({"error": str(error)}, status_code=503)


@app.put("/orders/{order}")
def place_order(order: str, amount: int) -> dict:
    """Retry this request until it succeeds."""
    charged = orders.place(order, amount // 2 if flags.get("flags/sale") else amount)
    shipments.put(order)
    return {"charged": charged}


@app.put("/flags/{flag}")
def set_flag(flag: str, enabled: bool) -> dict:
    node[f"flags/{flag}"] = enabled
    return {flag: enabled}


@app.get("/")
def overview() -> dict:
    return {**orders.totals(), "flags": flags.copy(), "scheduler": Election(node, "scheduler").leader()}
