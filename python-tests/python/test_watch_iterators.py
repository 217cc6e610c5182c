"""Python watch iterators resume after an outage, and end when they should."""

from __future__ import annotations

import asyncio
import gc
import json
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import run, solo
from raft_py import (
    AsyncRaftClient,
    CompactedError,
    NoLeaderError,
    NotRunningError,
    RaftClient,
    RaftError,
    RaftNode,
    RaftTimeoutError,
    UnreachableError,
    Watch,
)

pytestmark = pytest.mark.full


class Reader(threading.Thread):
    """Loops over a watch until an error ends it."""

    def __init__(self, watch: Watch) -> None:
        super().__init__(daemon=True)
        self.watch = watch
        self.seen: list[Any] = []
        self.error: RaftError | None = None
        self.start()

    def run(self) -> None:
        try:
            self.seen.extend(change.value for change in self.watch)
        except RaftError as error:
            self.error = error

    def has_seen(self, *values: Any) -> bool:
        return self.seen == list(values)

    def ended(self) -> RaftError | None:
        self.join(TIMEOUT)
        return self.error


def _miss_twice(watch: Watch) -> None:
    """Waits until other readers, which began to wait earlier, have noticed the outage."""
    for _ in range(2):
        with pytest.raises((NoLeaderError, RaftTimeoutError, UnreachableError)):
            watch.next(timeout=TIMEOUT)


def test_a_loop_continues_after_an_outage_until_its_client_is_closed(tmp_path: Path) -> None:
    with solo(data_dir=tmp_path / "data") as node, RaftClient([node.address], timeout=1) as client:
        node.keys(timeout=TIMEOUT)  # The election may take longer than the timeout of the client.
        reader, other = Reader(client.watch("w/")), client.watch("w/")
        node.stop()
        _miss_twice(other)
        node.start()
        node.set("w/1", 1, timeout=TIMEOUT)
        eventually(lambda: reader.has_seen(1), "it sees the change")
        assert next(other).value == 1
        node.stop()
        _miss_twice(other)
        client.close()
        assert isinstance(reader.ended(), NotRunningError)


def test_a_loop_over_the_watch_of_a_node_continues_with_the_next_leader(tmp_path: Path) -> None:
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(free_ports(2))}
    node, other = (
        RaftNode(name, int(address.split(":")[1]), peers=peers, data_dir=tmp_path / name, request_timeout=1)
        for name, address in peers.items()
    )
    with node, other:
        node.set("w/1", 1, timeout=TIMEOUT)
        reader, watch = Reader(node.watch("w/", timeout=TIMEOUT)), node.watch("w/", timeout=TIMEOUT)
        resting = node.watch("w/", timeout=TIMEOUT)
        other.stop()
        _miss_twice(watch)
        _miss_twice(resting)
        other.start()
        node.set("w/2", 2, timeout=TIMEOUT)
        eventually(lambda: reader.has_seen(2), "it sees the change")
        assert next(watch).value == 2
        node.stop()
        assert isinstance(reader.ended(), NotRunningError)
        node.start()  # perhaps in another cluster
        with pytest.raises(NotRunningError):
            resting.next(timeout=TIMEOUT)


def test_an_async_loop_continues_after_an_outage(tmp_path: Path) -> None:
    async def main() -> None:
        async with AsyncRaftClient([node.address], timeout=1) as client:
            watch = await client.watch("w/")
            change = asyncio.ensure_future(watch.__anext__())
            await asyncio.to_thread(node.stop)
            await asyncio.sleep(2.5)
            assert not change.done()
            await asyncio.to_thread(node.start)
            await asyncio.to_thread(node.set, "w/1", 1, timeout=TIMEOUT)
            assert (await asyncio.wait_for(change, TIMEOUT)).value == 1
            await asyncio.to_thread(node.stop)
            change = asyncio.ensure_future(watch.__anext__())
            await asyncio.sleep(1.5)
            watch.close()
            with pytest.raises(NotRunningError, match="closed"):
                await asyncio.wait_for(change, TIMEOUT)

    with solo(data_dir=tmp_path / "data") as node:
        node.keys(timeout=TIMEOUT)  # The election may take longer than the timeout of the client.
        asyncio.run(main())


def test_nothing_is_logged_of_a_watch_that_nobody_waits_for(caplog: pytest.LogCaptureFixture) -> None:
    async def main(address: str) -> None:
        async with AsyncRaftClient([address]) as client:
            watch = await client.watch("config/")
            assert await watch.next(timeout=0.05) is None
        await asyncio.sleep(0.1)
        del watch
        gc.collect()

    with solo() as node:
        asyncio.run(main(node.address))
    assert not [record for record in caplog.records if record.name == "asyncio"]


def test_ctrl_c_ends_a_loop_during_an_outage() -> None:
    done = run("""
        node = solo().start()
        watch = RaftClient([node.address], timeout=0.5).watch(timeout=30)
        node.stop()
        threading.Timer(2, os.kill, [os.getpid(), signal.SIGINT]).start()
        try:
            next(watch)
        except KeyboardInterrupt:
            print("interrupted")
    """)
    assert done.stdout == "interrupted\n", done.stderr


class FlakyEndpoint(BaseHTTPRequestHandler):
    """A fake node that starts a watch, becomes unavailable, and returns."""

    away: tuple[int, bytes] | None = None

    def do_GET(self) -> None:
        status, body = self.away or (200, b'event: progress\ndata: {"revision":5}\n\n')
        if self.away is None and "since=5" in self.path:
            row = {"key": "k", "value": "new", "revision": 6, "created": 6, "version": 1}
            change = {"revision": 6, "changes": [{"set": row}]}
            body += f"event: change\ndata: {json.dumps(change)}\n\n".encode()
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Prints nothing."""


@pytest.fixture
def flaky_endpoint() -> Iterator[str]:
    FlakyEndpoint.away = None
    with ThreadingHTTPServer(("127.0.0.1", 0), FlakyEndpoint) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def _problem(code: str) -> tuple[int, bytes]:
    return 503, json.dumps({"type": f"urn:raft:problem:{code}", "code": code, "detail": "gone"}).encode()


@pytest.mark.parametrize(
    "away", [_problem("shutting_down"), (502, b"<h1>Bad Gateway</h1>")], ids=["stopping", "proxy"]
)
def test_a_client_outlives_a_node_that_stops(flaky_endpoint: str, away: tuple[int, bytes]) -> None:
    with RaftClient([flaky_endpoint], timeout=0.5) as client:
        watch = client.watch()
        FlakyEndpoint.away = away
        reader = Reader(watch)
        reader.join(1.5)
        assert reader.error is None
        FlakyEndpoint.away = None
        eventually(lambda: reader.has_seen("new"), "it sees the change")
    assert isinstance(reader.ended(), NotRunningError)


def _empty_cluster(port: int) -> RaftNode:
    return RaftNode("solo", port, peers={"solo": f"127.0.0.1:{port}"}, ephemeral=True)


@pytest.mark.parametrize("writes", [0, 20], ids=["behind", "ahead"])
def test_a_watch_does_not_continue_in_another_cluster(writes: int) -> None:
    (port,) = free_ports(1)
    with RaftClient([f"127.0.0.1:{port}"]) as client:
        with _empty_cluster(port) as node:
            watch = client.watch()
            for n in range(10):
                node.set("old", n)
                assert next(watch).value == n
        with _empty_cluster(port) as node:
            for n in range(writes):
                node.set("new", n)
            for _ in range(2):
                with pytest.raises(CompactedError):
                    watch.next(timeout=TIMEOUT)


def test_one_endpoint_in_another_cluster_does_not_end_a_watch_in_an_outage() -> None:
    own, foreign = free_ports(2)
    with RaftClient([f"127.0.0.1:{own}", f"127.0.0.1:{foreign}"], timeout=2) as client:
        with _empty_cluster(own) as node:
            watch = client.watch()
            node.set("k", 1)
            assert next(watch).value == 1
        with _empty_cluster(foreign) as node:
            node.set("other", 1)
            with pytest.raises(RaftError) as raised:
                watch.next(timeout=TIMEOUT)
            assert not isinstance(raised.value, CompactedError)


def test_a_watch_does_not_report_an_outage_that_ended_between_two_calls(flaky_endpoint: str) -> None:
    with RaftClient([flaky_endpoint], timeout=1) as client:
        watch = client.watch()
        FlakyEndpoint.away = _problem("no_leader")
        assert watch.next(timeout=0.5) is None
        FlakyEndpoint.away = None
        time.sleep(1)  # the client's timeout passes
        change = watch.next(timeout=TIMEOUT)
        assert change is not None
        assert change.value == "new"
