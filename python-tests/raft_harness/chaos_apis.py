"""The same calls over the HTTP API and over etcd's gRPC, so that each workload runs on both.

Values are integers. Each call goes to a random node, once. A response that no fault explains fails the test.
"""

import base64
import random
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from typing import Any

from raft_harness.chaos_checks import Change, Condition, Entry
from raft_harness.etcd_api import GrpcConnection, decode, encode
from raft_harness.http import Http, Unreachable
from raft_harness.load import Outcome, classify_response
from raft_harness.namespaces import NamespaceCluster

TIMEOUT = 1.0
NOT_FOUND, RESOURCE_EXHAUSTED, OUT_OF_RANGE, UNAVAILABLE = 5, 8, 11, 14
Message = dict[int, list[Any]]


class Unavailable(Exception):
    """A fault made the call fail."""

    def __init__(self, outcome: Outcome = Outcome.UNKNOWN) -> None:
        self.outcome = outcome


class LeaseGone(Exception):
    """The cluster does not have the lease."""


class Compacted(Exception):
    """The node no longer has the revision."""


class HttpApi:
    """The HTTP API. The calling thread must be in the cluster's network."""

    def __init__(self, cluster: NamespaceCluster, chance: random.Random) -> None:
        self.cluster, self.chance = cluster, chance

    def _call(self, method: str, path: str, body: object = None, query: str = "") -> Any:
        node = self.chance.choice(self.cluster.nodes)
        try:
            with closing(Http(node.host, node.port, TIMEOUT + 0.5)) as http:
                reply = http.request(method, f"{path}?timeout_ms={TIMEOUT * 1000:.0f}{query}", body)
        except Unreachable as error:
            raise Unavailable(Outcome.UNKNOWN if error.sent else Outcome.REFUSED) from error
        if reply.code == "lease_not_found":
            raise LeaseGone
        if (outcome := classify_response(reply)) is not Outcome.ACKED:
            raise Unavailable(outcome)
        return reply.json()

    def read(self, prefix: str) -> tuple[int, dict[str, Entry]]:
        page = self._call("GET", "/api/keys", query=f"&prefix={prefix}")
        assert not page.get("more"), page
        entries = {}
        for item in page["items"]:
            value = item["value"]
            if isinstance(value, dict) and "$base64" in value:
                value = base64.b64decode(value["$base64"])
            entries[item["key"]] = Entry(number(value), item["revision"], item["created"])
        return page["revision"], entries

    def txn(self, conditions: Sequence[Condition], writes: Mapping[str, int]) -> int | None:
        """Returns the revision, or None if a condition does not hold."""
        body = {
            "if": [{"key": key, field: value} for key, field, value in conditions],
            "then": [{"set": {"key": key, "value": value}} for key, value in writes.items()],
        }
        response = self._call("POST", "/api/txn", body)
        return response["revision"] if response["succeeded"] else None

    def grant(self, ttl: int) -> int:
        return self._call("POST", "/api/leases", {"ttl_ms": ttl * 1000})["lease"]

    def attach(self, lease: int, key: str) -> None:
        self._call("POST", "/api/set", {"key": key, "value": 1, "lease": lease})

    def renew(self, lease: int) -> None:
        self._call("POST", f"/api/leases/{lease}/keep", {})

    def revoke(self, lease: int) -> None:
        self._call("DELETE", f"/api/leases/{lease}")


class EtcdApi:
    """etcd's API. The numbers are those of the fields in its protobuf messages."""

    def __init__(self, cluster: NamespaceCluster, chance: random.Random) -> None:
        self.cluster, self.chance = cluster, chance

    @contextmanager
    def _connection(self) -> Iterator[GrpcConnection]:
        try:
            with closing(GrpcConnection(self.chance.choice(self.cluster.nodes))) as grpc:
                grpc.socket.settimeout(TIMEOUT)
                yield grpc
        except OSError as error:
            raise Unavailable from error

    def _responses(self, path: str, request: bytes, is_stream: bool) -> Iterator[Message]:
        with self._connection() as grpc:
            call = grpc.begin(path)
            grpc.send(call, request, is_last=not is_stream)
            stream = grpc.streams[call]
            while not stream.has_ended:
                grpc.until(lambda: stream.messages or stream.has_ended)
                while stream.messages:
                    yield stream.messages.pop(0)
            if stream.reset is not None:
                raise Unavailable
            code, text = grpc.status(call)
            if code == NOT_FOUND or "session is expired" in text:
                raise LeaseGone
            if code == OUT_OF_RANGE and "compacted" in text:
                raise Compacted
            assert code in (RESOURCE_EXHAUSTED, UNAVAILABLE), f"{path}: {code} {text}"
            raise Unavailable

    def _call(self, path: str, request: bytes, is_stream: bool = False) -> Message:
        with closing(self._responses(path, request, is_stream)) as responses:
            return next(responses)

    def read(self, prefix: str) -> tuple[int, dict[str, Entry]]:
        response = self._call("/etcdserverpb.KV/Range", _range(prefix))
        return _revision(response), dict(map(_entry, response.get(2, [])))

    def txn(self, conditions: Sequence[Condition], writes: Mapping[str, int]) -> int | None:
        request = b""
        for key, field, value in conditions:
            target, operand = {"created": (1, 5), "revision": (2, 6)}[field]
            request += encode({1: encode({2: target, 3: key.encode(), operand: value})})
        for key, value in writes.items():
            request += encode({2: encode({2: encode({1: key.encode(), 2: b"%d" % value})})})
        response = self._call("/etcdserverpb.KV/Txn", request)
        return _revision(response) if 2 in response else None

    def grant(self, ttl: int) -> int:
        return self._call("/etcdserverpb.Lease/LeaseGrant", encode({1: ttl}))[2][0]

    def attach(self, lease: int, key: str) -> None:
        self._call("/etcdserverpb.KV/Put", encode({1: key.encode(), 2: b"1", 3: lease}))

    def renew(self, lease: int) -> None:
        if 3 not in self._call("/etcdserverpb.Lease/LeaseKeepAlive", encode({1: lease}), is_stream=True):
            raise LeaseGone

    def revoke(self, lease: int) -> None:
        self._call("/etcdserverpb.Lease/LeaseRevoke", encode({1: lease}))

    def lock(self, name: str, lease: int) -> str:
        """Waits for a lock, and returns the holder's key."""
        return self._call("/v3lockpb.Lock/Lock", encode({1: name.encode(), 2: lease}))[2][0].decode()

    def watch(self, prefix: str, since: int) -> Iterator[list[Change]]:
        """Yields the changes of each response of one node, until that node fails or is silent."""
        request = encode({1: _range(prefix) + encode({3: since + 1})})
        for response in self._responses("/etcdserverpb.Watch/Watch", request, is_stream=True):
            if 5 in response:
                raise Compacted
            assert 4 not in response, f"the watch was cancelled: {response}"
            events = [(1 in event, *_entry(event[2][0])) for event in map(decode, response.get(11, []))]
            yield [Change(new.revision, key, None if deleted else new.value) for deleted, key, new in events]


def number(value: object) -> int:
    """The integer in JSON or in bytes. The keys of locks hold none, and count as 0."""
    try:
        return int(value)
    except (TypeError, ValueError):
        return 0


def _range(prefix: str) -> bytes:
    return encode({1: prefix.encode(), 2: prefix.encode() + b"\xff"})


def _revision(response: Message) -> int:
    return decode(response[1][0])[3][0]


def _entry(encoded: bytes) -> tuple[str, Entry]:
    fields = {tag: values[0] for tag, values in decode(encoded).items()}
    return fields[1].decode(), Entry(number(fields.get(5)), fields[3], fields.get(2, 0))
