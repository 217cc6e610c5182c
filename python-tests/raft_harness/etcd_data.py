"""Writes data through etcd's JSON gateway, in the shapes that Kubernetes and Patroni use."""

import json
from base64 import b64decode, b64encode

from raft_harness.http import Http

PATRONI = "/service/pg/"
PATRONI_CONFIG = b'{"ttl":30,"loop_wait":10,"postgresql":{"use_pg_rewind":true}}'
OPERATIONS_PER_TRANSACTION = 100


def _base64(data: bytes | str) -> str:
    return b64encode(data.encode() if isinstance(data, str) else data).decode()


def put(http: Http, items: dict[bytes | str, bytes], lease: int = 0) -> None:
    """Sets keys, in order."""
    puts = [
        {"request_put": {"key": _base64(key), "value": _base64(value), "lease": str(lease)}}
        for key, value in items.items()
    ]
    for at in range(0, len(puts), OPERATIONS_PER_TRANSACTION):
        http.post("/v3/kv/txn", {"success": puts[at : at + OPERATIONS_PER_TRANSACTION]}).ok()


def get(http: Http, key: str) -> bytes:
    """The value that an etcd client reads."""
    (found,) = http.post("/v3/kv/range", {"key": _base64(key)}).ok()["kvs"]
    return b64decode(found.get("value", ""))


def grant(http: Http, lease: int, ttl: int = 600) -> int:
    """Creates the lease with this ID."""
    http.post("/v3/lease/grant", {"ID": str(lease), "TTL": ttl}).ok()
    return lease


def kubernetes_object(api_version: str, kind: str, size: int = 100) -> bytes:
    """Kubernetes' protobuf envelope, with filler in place of the object."""

    def field(tag: bytes, data: bytes) -> bytes:
        return tag + bytes([len(data)]) + data

    type_meta = field(b"\x0a", api_version.encode()) + field(b"\x12", kind.encode())
    return b"k8s\0" + field(b"\x0a", type_meta) + b"\x12" + bytes(n % 256 for n in range(size))


def write_patroni(http: Http, lease: int) -> None:
    """A Patroni cluster whose leader has this lease."""
    member = {"conn_url": "postgres://10.0.0.1:5432/postgres", "state": "running", "role": "primary"}
    put(http, {f"{PATRONI}config": PATRONI_CONFIG, f"{PATRONI}initialize": b"7421580321948216054"})
    put(http, {f"{PATRONI}leader": b"pg-1", f"{PATRONI}members/pg-1": json.dumps(member).encode()}, lease)
