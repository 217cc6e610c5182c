"""Sends the same gRPC requests to either system."""

import itertools
import os
import socket
import struct
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from contextlib import closing
from types import SimpleNamespace
from typing import Self, cast

from bench_tools import run_load
from raft_harness import Node
from raft_harness.etcd_api import WINDOW_UPDATE, GrpcConnection, GrpcStream, encode
from suite_cluster import Deployment

MAX_TXN_OPERATIONS = 128
ALL_KEYS = {1: b"key", 2: b"kez"}
"""The range of the keys that the workloads and the load generator write."""


class DiscardedBody(bytearray):
    """Counts the bytes of a response without keeping or decoding them."""

    received = 0

    def __init__(self, on_data: Callable[[int], None]) -> None:
        self.on_data = on_data

    def __iadd__(self, data: bytes) -> Self:  # type: ignore[override, misc]
        self.received += len(data)
        self.on_data(len(data))
        return self


class Client(GrpcConnection):
    """A connection that discards responses. It ignores the send window, so keep requests below 64 KB."""

    def __init__(self, cluster: Deployment, node: int, window: int = 1 << 30) -> None:
        super().__init__(cast(Node, SimpleNamespace(http=cluster.connect(node, timeout=120))), window)
        self.streams = defaultdict(lambda: GrpcStream(rest=DiscardedBody(self._release_window)))
        self._unreleased = 0
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def cork(self, corked: bool) -> None:
        """Holds back partial TCP segments, so that the server reads many small calls at once."""
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, corked)

    def _release_window(self, length: int) -> None:
        self._unreleased += length
        if self._unreleased >= 1 << 28:
            self.frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", self._unreleased))
            self._unreleased = 0

    def request(self, method: str, message: bytes, is_last: bool = True) -> int:
        """Starts a call, and returns its stream."""
        stream = self.begin(f"/etcdserverpb.{method}")
        self.send(stream, message, is_last=is_last)
        return stream

    def received(self, stream: int) -> int:
        return cast(DiscardedBody, self.streams[stream].rest).received

    def succeeded(self, stream: int) -> bool:
        """Waits for the end of a call, and logs its error."""
        state = self.streams[stream]
        self.until(lambda: state.has_ended)
        del self.streams[stream]
        if state.headers.get("grpc-status") != "0":
            print(f"a call failed: {state.headers}, reset: {state.reset}")
        return state.headers.get("grpc-status") == "0"


def send_all(cluster: Deployment, method: str, messages: Iterable[bytes], in_flight: int) -> None:
    """Pipelines calls to the leader, and retries those that fail, for example in an election."""
    failed, unsent = [], iter(messages)
    pending: deque[tuple[int, bytes]] = deque()
    with closing(Client(cluster, cluster.leader())) as client:
        while True:
            batch = list(itertools.islice(unsent, in_flight - len(pending)))
            if not batch and not pending:
                break
            client.cork(True)
            pending.extend((client.request(method, message), message) for message in batch)
            client.cork(False)
            while len(pending) > (in_flight // 2 if batch else 0):
                stream, sent = pending.popleft()
                if not client.succeeded(stream):
                    failed.append(sent)
        assert len(failed) <= 2000, f"{len(failed)} calls of {method} failed"
        for sent in failed:
            cluster.wait_ready()
            # A grant whose first attempt was applied after all fails with "already exists".
            assert client.succeeded(client.request(method, sent)) or method == "Lease/LeaseGrant"


def key(number: int) -> bytes:
    return b"key/registry/pods/team/pod-%08d" % number


def put_keys(
    cluster: Deployment, numbers: range, value_bytes: int = 256, lease: int = 0, own_leases: bool = False
) -> None:
    """Writes random values in transactions. With `own_leases`, key n gets lease n + 1."""

    def put(n: int) -> bytes:
        request = encode({1: key(n), 2: os.urandom(value_bytes), 3: n + 1 if own_leases else lease})
        return encode({2: encode({2: request})})

    size = min(MAX_TXN_OPERATIONS, 50_000 // value_bytes)
    batches = (numbers[at : at + size] for at in range(0, len(numbers), size))
    send_all(cluster, "KV/Txn", (b"".join(map(put, batch)) for batch in batches), in_flight=4)


def put_values(cluster: Deployment, keys: int, value_bytes: int) -> None:
    """Writes each of the load generator's keys once, which it does before it measures reads."""
    options = {"keys": keys, "value_bytes": value_bytes, "in_flight": 4, "warmup": 0, "max_ops": 1}
    run_load("get", "etcd", cluster.endpoints, "raft-bench-grpc", route="leader", **options)
