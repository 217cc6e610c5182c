"""A web service in three processes, with a shared dictionary, a cron job and a watched configuration.

NODE=0 uvicorn service:app --port 8000            in one terminal, and likewise NODE=1 and NODE=2
NODE=0 gunicorn service:app --preload -k asgi     a node does not survive a fork, so the lifespan starts it
"""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager

from fastapi import FastAPI
from raft_py import Lock, RaftNode
from raft_py.batteries import ReplDict

n, users, config = int(os.environ["NODE"]), ReplDict(), {}


def report(node: RaftNode) -> None:
    while node.is_running:
        with Lock(node, "locks/report"):  # one process at a time; it waits through outages
            print("report:", len(users), "users", flush=True)
            time.sleep(1)


@asynccontextmanager
async def lifespan(_app: FastAPI):
    with ThreadPoolExecutor() as jobs, RaftNode(f"node_{n}", 12000 + n, shared={"users": users}) as node:
        changes = node.watch("config/", timeout=600)  # waits for the other processes
        config.update((item.key, item.value) for item in node.items("config/", timeout=600))
        jobs.submit(config.update, ((change.key, change.value) for change in changes))
        jobs.submit(report, node)
        yield


app = FastAPI(lifespan=lifespan)


@app.put("/users/{name}")
def visit(name: str) -> dict:
    return {"greeting": config.get("config/greeting"), "first_seen": users.setdefault(name, time.time())}
