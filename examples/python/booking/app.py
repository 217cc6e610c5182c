"""Serves the hall. Every host runs this file. NODE names the host, and PEERS lists all hosts:

    pip install fastapi uvicorn
    export PEERS='{"a": "127.0.0.1:7300", "b": "127.0.0.1:7301", "c": "127.0.0.1:7302"}'
    NODE=a uvicorn app:app --port 8000 --timeout-graceful-shutdown 1      likewise b and c, on other ports

The data is in ./raft-data.
"""

import json
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, Header
from fastapi.sse import EventSourceResponse, ServerSentEvent
from hall import Hall
from raft_py import RaftNode, call_async, changes

name = os.environ["NODE"]
peers = json.loads(os.environ["PEERS"])
hall = Hall()
node = RaftNode(name, int(peers[name].rpartition(":")[2]), peers=peers, shared={"hall": hall}, workers=True)


@asynccontextmanager
async def lifespan(_app: FastAPI) -> AsyncIterator[None]:
    with node:
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/hold")
async def hold(seat: int, user: str, seconds: float = 600) -> bool:
    return await call_async(hall.hold, seat, user, seconds)


@app.post("/buy")
async def buy(seat: int, user: str) -> bool:
    return await call_async(hall.buy, seat, user)


@app.get("/events", response_class=EventSourceResponse)
async def events(last_event_id: int = Header(0)) -> AsyncIterator[ServerSentEvent]:
    async for _ in changes(hall):
        for event in await call_async(hall.events_after, last_event_id):
            last_event_id = event["id"]
            yield ServerSentEvent(data=event, id=str(last_event_id))
