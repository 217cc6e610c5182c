"""`POST /api/queues/write`, `GET /api/queues/wait` and `GET /api/queues/counts`."""

import http.client
import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import Any

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, TIMEOUT, Cluster, MakeCluster, Node, eventually

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS
WRITE = "/api/queues/write"
CLAIM = {"limit": 1, "ttl_ms": 600_000}
DELAY = {"delay_ms": 600_000, "due_ms": 1}

BeginWait = Callable[[Node, str], http.client.HTTPConnection]


def write(node: Node, queue: str, **fields: Any) -> Any:
    return node.http.post(WRITE, {"queue": queue, **fields}).ok()


def counts(node: Node, queue: str) -> tuple[int, ...]:
    found = node.http.get(f"/api/queues/counts?queue={queue}").ok()
    return tuple(found[state] for state in ("waiting", "running", "delayed", "failed"))


def wait_for_watchers(node: Node, count: int) -> None:
    eventually(lambda: node.metrics()["raft_watchers"] == count, f"{node} has {count} watchers")


def result_of(wait: http.client.HTTPConnection) -> Any:
    return json.load(wait.getresponse())


@pytest.fixture
def begin_wait() -> Iterator[BeginWait]:
    """Sends a wait that outlasts the timeout of its connection, and returns once the node holds it."""
    with ExitStack() as connections:

        def begin(node: Node, query: str) -> http.client.HTTPConnection:
            before = int(node.metrics()["raft_watchers"])
            connection = http.client.HTTPConnection(node.address, timeout=min(TIMEOUT, 50))
            connections.enter_context(closing(connection))
            connection.request("GET", f"/api/queues/wait?wait_ms=60000&{query}")
            wait_for_watchers(node, before + 1)
            return connection

        yield begin


def test_jobs_are_put_claimed_and_counted(shared_cluster: Cluster) -> None:
    node = shared_cluster.followers()[0]
    values = [None, {"$base64": "/w=="}]
    jobs = [{"value": "last", "priority": 9}, *({"value": it} for it in values), {"value": 0, **DELAY}, {}]
    ids = write(node, "mail", put=jobs)["ids"]
    assert len(set(ids)) == 5
    claimed = write(node, "mail", claim={**CLAIM, "limit": 2})
    assert [(job["id"], job["value"], job["attempt"]) for job in claimed["jobs"]] == [
        (ids[1], values[0], 1),
        (ids[2], values[1], 1),
    ]
    assert claimed["waiting"] == 1
    assert counts(shared_cluster.wait_for_leader(), "mail") == (1, 2, 1, 0)
    node.http.request("DELETE", f"/api/leases/{claimed['jobs'][0]['lease']}").ok()
    removed = write(node, "mail", claim={"limit": 2, "max_attempts": 1})
    assert removed["failed"] == [ids[1]]
    assert [(job["value"], "lease" in job) for job in removed["jobs"]] == [("last", False)]
    assert counts(node, "mail") == (0, 1, 1, 1)


def test_a_write_grants_a_lease_and_puts_in_one_branch(shared_cluster: Cluster) -> None:
    node = shared_cluster[0]
    txn = {
        "if": [{"key": "held", "absent": True}],
        "then": [{"set": {"key": "held", "value": 1, "lease": 7}}],
    }
    fields = {"txn": txn, "put": [{"value": 1}], "put_in": "else"}
    first = write(node, "branch", grant={"lease": 7, "ttl_ms": 600_000}, **fields)
    assert (first["txn"]["succeeded"], first["ids"]) == (True, [])
    second = write(node, "branch", **fields)
    assert (second["txn"]["succeeded"], len(second["ids"])) == (False, 1)


def test_a_retry_at_another_node_returns_the_same_job(shared_cluster: Cluster) -> None:
    write(shared_cluster[0], "retried", put=[{"value": 1}])
    body = {"queue": "retried", "claim": CLAIM}
    headers = {"Idempotency-Key": "claim-1"}
    first, *retries = (node.http.request("POST", WRITE, body, headers).ok() for node in shared_cluster)
    assert len(first["jobs"]) == 1
    assert retries == [first, first]


@pytest.mark.parametrize(
    ("body", "detail"),
    [
        ({"put": [{"value": 1}]}, "need the field `queue`"),
        ({"queue": "bad", "put": [{"value": 1, "delay_ms": 5}]}, "needs `due_ms`"),
        ({"queue": "bad", "put": [{"value": 1}, {"value": 1, "priority": 10}]}, "from 0 to 9"),
        ({"queue": "bad", "put": [{"value": 1}], "claim": {"limit": 1, "ttl_ms": 0}}, "at least 1 ms"),
        ({"queue": "bad", "put": [{"values": 1}]}, "unknown field `values`"),
        ({"queue": "bad" * 2000, "put": [{"value": 1}]}, "name has 6000 bytes"),
        ({"queue": "bad" * 1000, "put": [{"value": 1}] * 20_000}, "the list of jobs"),
        ({"grant": {"lease": 0, "ttl_ms": 5}}, "cannot be a lease"),
    ],
)
def test_an_invalid_write_changes_nothing(shared_cluster: Cluster, body: Any, detail: str) -> None:
    node = shared_cluster[0]
    assert detail in node.http.post(WRITE, body).json()["detail"]
    assert node.http.get("/api/keys?prefix=bad&count=true").ok()["count"] == 0


def test_a_job_that_nobody_claims_wakes_all_waiters_in_time(
    shared_cluster: Cluster, begin_wait: BeginWait
) -> None:
    node = shared_cluster.followers()[0]
    waits = [begin_wait(node, query) for query in ["queue=frozen&busy=true", *["queue=frozen"] * 3]]
    write(shared_cluster.wait_for_leader(), "frozen", put=[{"value": 1}])
    assert [result_of(wait) for wait in waits] == [{"waiting": 1}] * 4
    wait_for_watchers(node, 0)


def test_the_end_of_a_delay_wakes_a_waiter(shared_cluster: Cluster, begin_wait: BeginWait) -> None:
    wait = begin_wait(shared_cluster[1], "queue=delayed")
    write(shared_cluster[1], "delayed", put=[{"value": 1, **DELAY, "delay_ms": 50}])
    assert result_of(wait) == {"waiting": 1}
    wait_for_watchers(shared_cluster[1], 0)


def test_a_put_wakes_no_waiter_until_it_is_committed(
    make_cluster: MakeCluster, begin_wait: BeginWait
) -> None:
    cluster = make_cluster(2, arguments=LONG_ELECTION_TIMEOUTS).start()
    leader = cluster.wait_for_leader()
    follower = cluster.followers()[0]
    wait = begin_wait(leader, "queue=mail")
    follower.pause()
    put = leader.http.post(f"{WRITE}?timeout_ms=200", {"queue": "mail", "put": [{"value": 1}]})
    assert put.code == "timeout"
    assert leader.metrics()["raft_watchers"] == 1
    follower.resume()
    assert result_of(wait) == {"waiting": 1}


def test_a_wait_reports_an_item_that_is_no_job(shared_cluster: Cluster) -> None:
    node = shared_cluster[0]
    path = "/api/queues/wait?queue=shop&check=true&wait_ms="
    write(node, "shop/items", put=[{"value": 1, **DELAY}, {"value": 2}])
    assert node.http.get(f"{path}1").ok() == {"waiting": 0}
    node.http.set_key("shop/items/order-7", 1).ok()
    assert node.http.get(f"{path}60000").ok() == {"waiting": 0, "ignored_key": "shop/items/order-7"}


def test_a_wait_counts_as_a_watch_until_it_ends(make_cluster: MakeCluster, begin_wait: BeginWait) -> None:
    node = make_cluster(1, arguments=["--max-watchers=2", "--max-requests=1"]).start()[0]
    abandoned, wait = (begin_wait(node, "queue=mail") for _ in range(2))
    assert node.http.get("/api/queues/wait?queue=other&wait_ms=1").status == 429
    node.http.set_key("key", 1).ok()
    abandoned.close()
    wait_for_watchers(node, 1)
    assert not any("duration" in name and "queues/wait" in name for name in node.metrics())
    assert node.stop() == 0
    assert result_of(wait)["code"] == "shutting_down"


def test_only_the_write_needs_cluster_version_10(make_cluster: MakeCluster, begin_wait: BeginWait) -> None:
    node = make_cluster(1, arguments=["--max-cluster-version=9"]).start()[0]
    refused = node.http.post(f"{WRITE}?timeout_ms=200", {"queue": "mail", "put": [{"value": 1}]})
    assert (refused.status, refused.json()["reason"]) == (409, "level_too_low")
    wait = begin_wait(node, "queue=mail")
    node.http.set_key(f"mail/items/{1:020}", 1).ok()
    assert result_of(wait) == {"waiting": 1}
    assert counts(node, "mail") == (1, 0, 0, 0)


def test_a_full_store_is_drained_and_the_removal_is_logged(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, arguments=["--max-keys=102"]).start()[0]
    write(node, "mail", put=[{"value": 1}] * 101)
    assert node.http.post(WRITE, {"queue": "mail", "put": [{"value": 1}]}).code == "too_large"
    assert len(write(node, "mail", claim=CLAIM)["jobs"]) == 1
    revision = write(node, "mail", claim={"limit": 200})["revision"]
    line = f'count=100 revision={revision} token=(none) range=prefix "mail/items/"'
    eventually(lambda: line in node.log_text(), "the node logs the delete")
