"""The same job as a WSGI app, an ASGI app and a Celery task, with its node. See test_app_servers.py."""

import os
import signal
import sys
import time
import uuid
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from fastapi import FastAPI
from raft_py import Lock, RaftClient, RaftError, RaftNode

HOST = os.environ.get("HOST", "")
client = RaftClient(os.environ["ENDPOINTS"].split(","))


class NameList:
    """A shared list."""

    def __init__(self) -> None:
        self.names: list[str] = []

    def apply(self, name: str) -> None:
        self.names.append(name)

    def query(self, _question: None) -> list[str]:
        return self.names


def record(line: str) -> None:
    with Path("record").open("a") as file:
        file.write(f"{HOST} {line}\n")


def work() -> None:
    """Writes a new name to the store and to the shared object while holding the lock."""
    name = uuid.uuid4().hex
    try:
        with Lock(client, "lock", ttl=3) as lock:
            began = time.monotonic()
            token = lock.token
            client.set(f"names/{name}", "")
            client.propose(name, on="names")
            record(f"wrote {name}")
            ended = time.monotonic()
            if lock.is_held:
                record(f"held {began} {ended} {token}")
    except RaftError as error:
        record(f"failed {type(error).__name__}")


def wsgi(_request: Any, begin: Callable[..., Any]) -> Iterable[bytes]:
    work()
    begin("200 OK", [])
    return [b""]


asgi = FastAPI()
asgi.get("/")(work)

if HOST == "celery":
    from celery import Celery  # type: ignore[import-not-found,import-untyped,unused-ignore]

    celery = Celery(broker="filesystem://")
    folders = {"data_folder_in": "tasks", "data_folder_out": "outbox", "polling_interval": 0.1}
    celery.conf.broker_transport_options = folders

    @celery.task(name="again")  # type: ignore[untyped-decorator]
    def again() -> None:
        work()
        time.sleep(0.1)
        enqueue()

    def enqueue() -> None:
        """The broker creates a message's file before it writes it, and an empty file crashes the worker."""
        again.delay()
        for message in Path("outbox").iterdir():
            with suppress(FileNotFoundError):  # The other worker process has moved it.
                if message.stat().st_size:
                    message.rename(Path("tasks", message.name))

    enqueue()
    enqueue()

if __name__ == "__main__":
    peers = dict(peer.split("=") for peer in sys.argv[3].split(","))
    with RaftNode(sys.argv[1], int(sys.argv[2]), peers=peers, shared={"names": NameList()}):
        signal.pause()
