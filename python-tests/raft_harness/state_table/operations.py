"""The operations of each interface. Each function gets the node, and a tag that no other call has."""

import asyncio
import http.client
import json
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, replace

from raft_py import Batch, call_async, changes, latest
from raft_py.recipes import Lock, Queue

from raft_harness.state_table.nodes import REQUEST_TIMEOUT, Failure
from raft_harness.state_table.objects import TRIGGER
from raft_harness.state_table.states import (
    ADMINISTRATION,
    NOTES,
    NOTHING,
    READINESS,
    READS,
    ROWS,
    STALE_READS,
    STATUS,
    WRITES,
    Service,
)
from raft_harness.waiting import TIMEOUT

# In seconds, for the operations that run after the others, so that they add little to a test's duration.
SHORT_TIMEOUT = 2
OBJECTS = {"notes": NOTES, "rows": ROWS}


@dataclass(frozen=True)
class Operation:
    needs: Service
    run: Callable
    writes: str | None = None
    """Where it adds the tag: "notes", "rows" or "store"."""
    then_read: Callable | None = None
    """Gets the node after a successful write, and returns tags, which must include that one."""
    is_read_local: bool = False
    """Whether `then_read` reads a Python object directly, without a request."""
    reads: str | None = None
    """Whose tags it returns. They must include every acknowledged write."""
    is_stale: bool = False
    """Whether they need only include what the node had applied before the state began."""
    requests: int = 1
    """How many requests it makes, each of which may take its timeout."""
    tag: str | None = None
    """The tag that it gets, if that has a meaning."""


def read(run, on, consistency):
    is_stale = consistency == "stale"
    needs = OBJECTS.get(on, NOTHING) | (STALE_READS if is_stale else READS)
    return Operation(needs, run, reads=on, is_stale=is_stale)


def python_batch(node, tag):
    batch = Batch()
    batch.add(node.notes.add, f"before-{tag}")
    batch.add(node.notes.add, tag)
    batch.execute()


def python_changes(node, tag):
    loop = changes(node.notes, timeout=REQUEST_TIMEOUT)
    assert next(loop)
    node.notes.add(tag)
    if not next(loop):
        raise Failure("timeout", maybe_happened=True)


def python_watch(node, tag):
    with node.raft.watch(key=tag) as watch:
        node.raft.set(tag, 1)
        if not watch.next(REQUEST_TIMEOUT):
            raise Failure("timeout", maybe_happened=False)


def python_lease(node, tag):
    with node.raft.lease(TIMEOUT) as lease:
        node.raft.set(tag, 1, lease=lease)


def python_lock(node, tag):
    lock = Lock(node.raft, tag)
    if not lock.acquire(REQUEST_TIMEOUT):
        raise Failure("timeout", maybe_happened=False)
    lock.release()


def python_queue(node, tag):
    queue = Queue(node.raft, tag)
    queue.put("job")
    queue.claim(REQUEST_TIMEOUT).ack()


def python_job_result(node, tag):
    queue = Queue(node.raft, tag)
    job_id = queue.put("job", unique="key")
    queue.claim(REQUEST_TIMEOUT).ack(result=tag)
    assert queue.result(job_id, REQUEST_TIMEOUT) == tag


def python_empty_queue(node, tag):
    queue = Queue(node.raft, tag)
    queue.counts()
    assert not list(queue.jobs(timeout=0))


def python_write(run, on):
    """An object's first call after a start makes two requests, because it asks for the cluster version."""
    return Operation(
        OBJECTS[on], run, on, lambda node: getattr(node, on).tags(), is_read_local=True, requests=2
    )


PYTHON = {
    "call": python_write(lambda node, tag: node.notes.add(tag), "notes"),
    "call_async": python_write(lambda node, tag: asyncio.run(call_async(node.notes.add, tag)), "notes"),
    "batch": python_write(python_batch, "notes"),
    "changes": python_write(python_changes, "notes"),
    "database_call": python_write(lambda node, tag: node.rows.add(tag), "rows"),
    "latest": Operation(NOTES | READS, lambda node, _: latest(node.notes).tags(), reads="notes"),
    "database_latest": Operation(ROWS | READS, lambda node, _: latest(node.rows).tags(), reads="rows"),
    # A direct read may see any earlier state, including the initial one.
    "local_read": Operation(NOTES, lambda node, _: node.notes.tags()),
    "database_local_read": Operation(ROWS, lambda node, _: node.rows.tags()),
    "set": Operation(WRITES, lambda node, tag: node.raft.set(tag, 1), "store", lambda node: node.raft.keys()),
    "awaited_set": Operation(
        WRITES,
        lambda node, tag: asyncio.run(node.raft.aio.set(tag, 1)),
        "store",
        lambda node: node.raft.keys(),
    ),
    "keys": Operation(READS, lambda node, _: node.raft.keys(), reads="store"),
    "stale_keys": Operation(
        STALE_READS, lambda node, _: node.raft.keys(consistency="stale"), reads="store", is_stale=True
    ),
    "watch": Operation(WRITES | READS, python_watch, requests=3),
    "lease": Operation(WRITES, python_lease, requests=3),
    "lock": Operation(WRITES, python_lock, requests=2),
    "queue": Operation(WRITES, python_queue, requests=3),
    "job_result": Operation(WRITES | READS, python_job_result, requests=6),
    "job": Operation(READS, lambda node, tag: Queue(node.raft, tag).job("1")),
    "empty_queue": Operation(READS, python_empty_queue, requests=2),
    "status": Operation(STATUS, lambda node, _: node.raft.status()),
}


def c_write(function, on):
    def run(node, tag):
        assert node.call(function, on, tag) == tag

    return Operation(OBJECTS[on], run, on, lambda node: node.call("query", on, "linearizable"))


def c_read(function, on, consistency="linearizable"):
    return read(lambda node, _: node.call(function, on, consistency), on, consistency)


C = {
    "propose": c_write("propose", "notes"),
    "propose_async": c_write("propose_async", "notes"),
    "queue_propose": c_write("queue_propose", "notes"),
    "propose_on_disk": c_write("propose", "rows"),
    "query": c_read("query", "notes"),
    "stale_query": c_read("query", "notes", "stale"),
    "query_on_disk": c_read("query", "rows"),
    "stale_query_on_disk": c_read("query", "rows", "stale"),
    "changes": Operation(NOTES | READS, lambda node, _: node.call("changes", "notes"), requests=2),
    "set": Operation(
        WRITES,
        lambda node, tag: node.call("set", tag),
        "store",
        lambda node: node.call("list", "store", "linearizable"),
    ),
    "list": c_read("list", "store"),
    "stale_list": c_read("list", "store", "stale"),
    "watch": Operation(
        WRITES | READS, lambda node, tag: node.call("watch", tag, timeout=REQUEST_TIMEOUT), requests=3
    ),
    "lease": Operation(WRITES, lambda node, tag: node.call("lease", tag), requests=3),
    # Unlike Python's, it also reads if the lock is free.
    "lock": Operation(WRITES, lambda node, tag: node.call("lock", tag, timeout=REQUEST_TIMEOUT), requests=2),
    "job": Operation(
        WRITES | READS, lambda node, tag: node.call("job", tag, timeout=REQUEST_TIMEOUT), requests=3
    ),
    "info": Operation(STATUS, lambda node, _: node.call("info")),
}


def http_write(on):
    def run(node, tag):
        assert node.add(on, tag) == tag

    return Operation(OBJECTS[on], run, on, lambda node: node.tags(on))


def http_read(on, consistency="linearizable"):
    return read(lambda node, _: node.tags(on, consistency), on, consistency)


def http_get(needs, path):
    return Operation(needs, lambda node, _: node.request("GET", path))


def http_retry_elsewhere(node, tag):
    """Whatever the outcome at this node, a retry at another member must not apply the command again."""
    headers = {"Idempotency-Key": tag}
    with suppress(Failure):
        node.add("notes", tag, headers=headers)
    try:
        assert node.cluster.other.add("notes", tag, headers=headers) == tag
    except Failure as error:
        raise Failure(error.code, maybe_happened=True) from error


def http_watch(node, tag):
    with closing(http.client.HTTPConnection(node.host, node.port, timeout=TIMEOUT)) as connection:
        try:
            connection.request("GET", f"/api/watch?key={tag}")
            response = connection.getresponse()
        except ConnectionError as error:
            raise Failure("unreachable", maybe_happened=False) from error
        if response.status != 200:
            raise Failure(json.load(response)["code"], maybe_happened=False)
        node.put(tag)
        for line in response:
            if line == b"event: change\n":
                return
        raise Failure("disconnected", maybe_happened=True)


def http_lease(node, tag):
    lease = node.request("POST", "/api/leases", {"ttl_ms": 1000 * TIMEOUT}).json()["lease"]
    node.put(tag, lease=lease)
    node.request("DELETE", f"/api/leases/{lease}")


def http_queue(node, tag):
    node.request("POST", "/api/queues/write", {"queue": tag, "put": [{"value": "job"}]})
    assert node.request("GET", "/api/queues/wait", queue=tag, wait_ms=1000).json() == {"waiting": 1}
    claimed = node.request("POST", "/api/queues/write", {"queue": tag, "claim": {"limit": 1}}).json()
    assert [job["value"] for job in claimed["jobs"]] == ["job"]


def http_job(node, tag):
    node.request("POST", "/api/queues/put", {"queue": tag, "values": ["job"]})
    (job,) = node.request("POST", "/api/queues/claim", {"queue": tag}).json()["jobs"]
    node.request(
        "POST", "/api/queues/ack", {"queue": tag, "id": job["id"], "token": job["token"], "result": 1}
    )
    assert node.request("GET", "/api/queues/job", queue=tag, id=job["id"]).json()["state"] == "done"


HTTP = {
    "propose": http_write("notes"),
    "propose_on_disk": http_write("rows"),
    "retry_elsewhere": Operation(NOTES, http_retry_elsewhere, "notes", requests=2),
    "query": http_read("notes"),
    "stale_query": http_read("notes", "stale"),
    "query_on_disk": http_read("rows"),
    "stale_query_on_disk": http_read("rows", "stale"),
    "changes": http_get(NOTES | READS, "/api/changes?on=notes"),
    "set": Operation(WRITES, lambda node, tag: node.put(tag), "store", lambda node: node.tags("store")),
    "keys": http_read("store"),
    "stale_keys": http_read("store", "stale"),
    "watch": Operation(WRITES | READS, http_watch, requests=2),
    "lease": Operation(WRITES, http_lease, requests=3),
    "queue": Operation(WRITES | READS, http_queue, requests=3),
    "job": Operation(WRITES | READS, http_job, requests=4),
    "queue_wait": http_get(READS, "/api/queues/wait?queue=empty&wait_ms=10"),
    "queue_counts": http_get(READS, "/api/queues/counts?queue=empty"),
    "status": http_get(STATUS, "/api/status"),
    "why": http_get(STATUS, "/api/why"),
    "metrics": http_get(STATUS, "/metrics"),
    "livez": http_get(STATUS, "/livez"),
    "readyz": http_get(READINESS, "/readyz"),
}

REQUESTS = {"python": PYTHON, "c": C, "http": HTTP}


def select(table: dict[str, Operation], *names: str) -> dict[str, Operation]:
    return {name: table[name] for name in names}


# These are in flight when a state begins. The trigger blocks `notes`, and the others wait behind it.
TRIGGERS = {"python": replace(PYTHON["call"], tag=TRIGGER), "c": replace(C["propose"], tag=TRIGGER)}
IN_FLIGHT = {
    "python": select(PYTHON, "latest", "call", "call_async", "batch"),
    "c": select(C, "query", "propose", "propose_async", "queue_propose"),
    "http": select(HTTP, "query", "propose"),
}


def administration(run):
    return Operation(ADMINISTRATION, lambda node, _: run(node))


# These run after the requests, because they take a snapshot or change the leader.
ADMINISTRATIVE = {
    "python": {
        "transfer": administration(
            lambda node: node.raft.transfer_leadership(node.node_id, timeout=SHORT_TIMEOUT)
        ),
    },
    "c": {
        "transfer": administration(lambda node: node.call("transfer", node.node_id, timeout=SHORT_TIMEOUT)),
    },
    "http": {
        "backup": administration(
            lambda node: node.request("GET", "/api/backup", timeout_ms=1000 * SHORT_TIMEOUT)
        ),
    },
}

STOP = administration(lambda node: node.request_stop(SHORT_TIMEOUT))
