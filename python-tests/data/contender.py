"""Python's program for test_lock_conformance.py."""

import asyncio
import logging
import os
import queue
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from raft_py import (
    AsyncElection,
    AsyncRaftClient,
    CallInterruptedError,
    Election,
    LeaseNotFoundError,
    NotRunningError,
    RaftClient,
    RaftError,
    RaftNode,
)

mode, port, peers, name, ttl_ms, timeout_ms = sys.argv[1:]
ttl, timeout = int(ttl_ms) / 1000, int(timeout_ms) / 1000 or None
endpoints = [f"127.0.0.1:{port}"]
exit_codes: queue.Queue[int] = queue.Queue()


def report(election: Election | AsyncElection, is_elected: bool) -> None:
    if is_elected:
        print(f"held, token {election.token}", flush=True)
    else:
        exit_codes.put(4)


@contextmanager
def exit_on_error() -> Iterator[None]:
    try:
        yield
    except (CallInterruptedError, NotRunningError):
        pass  # The program is shutting down.
    except RaftError as error:
        print(repr(error), flush=True)
        exit_codes.put(3 if isinstance(error, LeaseNotFoundError) else 1)


def run_blocking() -> int:
    def campaign() -> None:
        with exit_on_error():
            report(election, election.campaign("v", timeout))

    if mode == "node":
        store = RaftNode("node_2", int(port), peers=dict(peer.split("=") for peer in peers.split(",")))
    else:
        store = RaftClient(endpoints)
    with store:
        if timeout:
            store.get(name, timeout=60)
        election = Election(store, name, ttl, on_lost=lambda: exit_codes.put(3))
        threading.Thread(target=campaign).start()
        code = exit_codes.get()
        if mode != "node":
            election.resign()
    return code


async def run_async() -> int:
    async def campaign() -> None:
        with exit_on_error():
            report(election, await election.campaign("v", timeout))

    async with AsyncRaftClient(endpoints) as client:
        election = AsyncElection(client, name, ttl, on_lost=lambda: exit_codes.put(3))
        waiting = asyncio.create_task(campaign())
        code = await asyncio.to_thread(exit_codes.get)
        await election.resign()
        await asyncio.gather(waiting, return_exceptions=True)
    return code


def hold_lease() -> int:
    with RaftClient(endpoints) as client, client.lease(ttl) as lease:
        client.set(name, "v", lease=lease)
        print(f"held, token {lease.id}", flush=True)
        exit_codes.get()
        return 3 if lease.is_lost else 0


def hold_lock() -> int:
    with RaftClient(endpoints) as client:
        election = Election(client, name, ttl)
        report(election, election.campaign("v"))
        exit_codes.get()
        is_held = election.is_leader
        election.resign()
        return 0 if is_held else 3


logging.basicConfig()
threading.Thread(target=lambda: (os.read(0, 1), exit_codes.put(0)), daemon=True).start()
run = {"async": lambda: asyncio.run(run_async()), "lease": hold_lease, "lock": hold_lock}
sys.exit(run.get(mode, run_blocking)())
