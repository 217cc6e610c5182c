"""The endpoints with which a program without a library puts, works on and follows jobs."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, Cluster, Http, Node, eventually

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS
HOUR_MS = 3_600_000


@pytest.fixture
def node(shared_cluster: Cluster) -> Node:
    """A follower of a cluster without jobs."""
    leader = shared_cluster.leader()
    leader.http.post("/api/delete", {"prefix": "q/"}).ok()
    return next(node for node in shared_cluster if node is not leader)


def send(node: Node, step: str, key: str | None = None, **fields: Any) -> Any:
    headers = {} if key is None else {"idempotency-key": key}
    return node.http.request("POST", f"/api/queues/{step}", {"queue": "q", **fields}, headers)


def put(node: Node, value: Any, **fields: Any) -> str:
    (job,) = send(node, "put", values=[value], **fields).ok()["ids"]
    return str(job)


def claim(node: Node, **fields: Any) -> dict[str, Any]:
    """Returns the fields that identify the new claim."""
    (job,) = send(node, "claim", ttl_ms=HOUR_MS, **fields).ok()["jobs"]
    return {"id": job["id"], "token": job["token"]}


def succeeds(node: Node, step: str, **fields: Any) -> bool:
    return bool(send(node, step, **fields).ok()["succeeded"])


def info(node: Node, job: str) -> Any:
    found = node.http.get(f"/api/queues/job?queue=q&id={job}").ok()
    assert found.pop("id") == job
    return found


def listed(node: Node, state: str, field: str) -> list[Any]:
    return [job[field] for job in node.http.get(f"/api/queues/jobs?queue=q&state={state}").ok()["jobs"]]


def folders(node: Node) -> list[str]:
    keys = [item["key"] for item in node.http.get("/api/keys?prefix=q/").ok()["items"]]
    return [key.split("/")[1] for key in keys if key != "q/last"]


def test_a_job_is_put_claimed_and_acknowledged_with_a_result(node: Node) -> None:
    job = put(node, {"page": 2}, unique="key")
    assert put(node, "again", unique="key") == job
    assert [queue["waiting"] for queue in node.http.get("/api/queues").ok()["queues"]] == [1]
    held = claim(node)
    stale = {**held, "token": held["token"] - 1}
    assert not succeeds(node, "report", **stale, progress=1)
    assert succeeds(node, "report", **held, progress="half")
    assert info(node, job) == {"state": "running", "attempt": 1, "value": {"page": 2}, "progress": "half"}
    assert listed(node, "running", "progress") == ['"half"']
    then = [{"increment": {"key": "printed"}}]
    assert not succeeds(node, "ack", **stale, then=then)
    waiter = Http("127.0.0.1", node.port)
    with ThreadPoolExecutor() as pool:
        waited = pool.submit(waiter.get, f"/api/queues/job?queue=q&id={job}&wait_ms=60000")
        eventually(lambda: node.metrics()["raft_watchers"] == 1, "the request waits")
        assert succeeds(node, "ack", **held, result=None, then=then)
        assert waited.result().ok() == {"id": job, "state": "done", "attempt": 0, "result": None}
    waiter.close()
    assert (listed(node, "done", "preview"), folders(node)) == (["null"], ["results"])
    assert node.http.get_key("printed").ok()["value"] == 1


def test_a_job_is_released_until_it_fails(node: Node) -> None:
    job = put(node, "bad")
    assert succeeds(node, "release", **claim(node), postpone=True)
    assert info(node, job) == {"state": "waiting", "attempt": 0, "value": "bad"}
    first = claim(node)
    assert succeeds(node, "release", **first, max_attempts=2)
    second = claim(node)
    assert not succeeds(node, "release", **first)
    assert succeeds(node, "report", **second, progress=1)
    assert succeeds(node, "release", **second, max_attempts=2, error="no paper")
    assert info(node, job) == {"state": "failed", "attempt": 0, "value": "bad", "error": "no paper"}
    assert folders(node) == ["errors", "failed"]


def test_a_job_is_cancelled(node: Node) -> None:
    job = put(node, "report")
    held = claim(node)
    assert not succeeds(node, "cancel", id=job)
    assert succeeds(node, "cancel", id=job, running=True)
    assert not succeeds(node, "ack", **held, result=1)
    missing = node.http.get(f"/api/queues/job?queue=q&id={job}")
    assert (missing.status, missing.json()["reason"], folders(node)) == (404, "job_not_found", [])


@pytest.mark.full
def test_a_retry_with_an_idempotency_key_gets_the_same_response(node: Node) -> None:
    def twice(step: str, key: str, **fields: Any) -> Any:
        first, second = (send(node, step, key, **fields).ok() for _ in range(2))
        assert first == second
        return first

    (later,) = twice("put", "delayed put", values=[0], delay_ms=HOUR_MS, due_ms=1)["ids"]
    assert twice("cancel", "cancel", id=later)["succeeded"]
    twice("put", "put", values=[1, 2])
    (job,) = twice("claim", "claim", ttl_ms=HOUR_MS)["jobs"]
    assert twice("ack", "ack", id=job["id"], token=job["token"], result=1)["succeeded"]
    assert folders(node) == ["items", "results"]


@pytest.mark.full
def test_all_failed_jobs_are_retried_or_discarded(node: Node) -> None:
    def store_failed(numbers: range) -> int:
        sets = [{"set": {"key": f"q/failed/{number:020}", "value": number}} for number in numbers]
        return int(node.http.post("/api/txn", {"then": sets}).ok()["revision"])

    revision = store_failed(range(1, 1102))
    store_failed(range(2000, 2003))
    assert send(node, "failed/all", retry=True, max_revision=revision).ok() == {"resolved": 1101}
    assert send(node, "failed/all", retry=False).ok() == {"resolved": 3}
    counts = node.http.get("/api/queues/counts?queue=q").ok()
    assert (counts["waiting"], counts["failed"]) == (1101, 0)


def test_bad_input_changes_nothing(node: Node) -> None:
    waiting = put(node, "first")
    held = claim(node)
    before = node.http.get("/api/keys?prefix=q/").ok()["items"]
    requests: list[tuple[str, dict[str, Any], int, str]] = [
        ("put", {"queue": "", "values": [1]}, 400, "name is empty"),
        ("write", {"queue": "", "put": [{"value": 1}]}, 400, "name is empty"),
        ("put", {"values": [1], "delay_ms": -1}, 400, "delay_ms"),
        ("put", {"values": [1], "delay_ms": 1, "key": "retry"}, 400, "needs `due_ms`"),
        ("put", {"values": [1, 2], "unique": "key"}, 400, "`values` has 2"),
        ("put", {"values": [1], "unique": ""}, 400, "is empty"),
        ("put", {"values": [1], "unique": "key", "key": "retry"}, 400, "omit `Idempotency-Key`"),
        ("put", {"values": [1], "period_ms": 1}, 400, "also pass `unique`"),
        ("claim", {"ttl_ms": 0}, 400, "TTL"),
        ("ack", {"id": waiting, "token": 0}, 400, "token is 0"),
        ("ack", {**held, "id": "../last"}, 400, "not the ID of a job"),
        ("ack", {**held, "keep_ms": 1}, 400, "also give `result`"),
        ("ack", {**held, "result": 1, "keep_ms": 0}, 400, "from 1 ms to 10 years"),
        ("ack", {**held, "result": "x" * 1_700_000}, 413, "bytes"),
        ("release", {**held, "max_attempts": 0}, 400, "max_attempts is 0"),
        ("cancel", {"id": ""}, 400, "not the ID of a job"),
    ]
    for step, fields, status, text in requests:
        response = send(node, step, **fields)
        assert response.status == status, (step, text, response.body)
        assert text in response.json()["detail"]
    assert node.http.get("/api/queues/job?queue=q").status == 400
    assert node.http.get("/api/keys?prefix=q/").ok()["items"] == before
