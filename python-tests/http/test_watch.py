"""`/api/watch`: the changes of selected keys, as they happen."""

import itertools
import threading
import time

import pytest
from raft_harness import (
    LONG_ELECTION_TIMEOUTS,
    TIMEOUT,
    Cluster,
    Http,
    MakeCluster,
    Node,
    Unreachable,
    eventually,
)
from raft_harness.watch_stream import Event, Watch

# An election could fail a write or end a watch.
CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS


def names(events: list[Event]) -> list[str]:
    return [(change.get("set") or change["delete"])["key"] for e in events for change in e.data["changes"]]


def test_every_node_reports_each_change_once_and_in_order(shared_cluster: Cluster) -> None:
    with (
        Watch(shared_cluster[0], "?prefix=order/&previous=true") as first,
        Watch(shared_cluster[1], "?prefix=order/&previous=true") as second,
        Watch(shared_cluster[2], "?prefix=order/&previous=true") as third,
    ):
        http = shared_cluster[0].http
        for n in range(50):
            http.set_key(f"order/{n % 7}", n).ok()
            http.set_key("elsewhere", n).ok()
        http.delete_key("order/3").ok()
        seen = [watch.changes(51) for watch in (first, second, third)]
    assert seen[0] == seen[1] == seen[2]
    assert [event.data["changes"][0]["set"]["value"] for event in seen[0][:50]] == list(range(50))
    revisions = [event.id or 0 for event in seen[0]]
    assert revisions == sorted(set(revisions))
    *_, deleted = seen[0]
    (change,) = deleted.data["changes"]
    assert change["delete"]["key"] == "order/3"
    assert "value" not in change["delete"]
    assert change["previous"]["value"] == 45
    assert "previous" not in seen[0][0].data["changes"][0], "the key was new"


def test_a_transaction_is_one_event(shared_cluster: Cluster) -> None:
    with Watch(shared_cluster[1], "?from=txn/a&to=txn/c") as watch:
        then = [{"set": {"key": f"txn/{name}", "value": name}} for name in "abc"]
        answer = shared_cluster[0].http.post("/api/txn", {"then": then}).ok()
        (event,) = watch.changes(1)
    assert event.id == event.data["revision"] == answer["revision"]
    assert names([event]) == ["txn/a", "txn/b"]


def test_a_watch_begins_at_the_given_revision(shared_cluster: Cluster) -> None:
    http = shared_cluster[0].http
    revisions = [http.set_key("since", n).ok()["revision"] for n in range(5)]
    browser = {"last-event-id": str(revisions[3])}
    for query, headers, expected in [
        (f"&since={revisions[1]}", {}, revisions[2:]),
        ("", browser, revisions[4:]),
        (f"&since={revisions[1]}", browser, revisions[4:]),
    ]:
        with Watch(shared_cluster[2], f"?key=since{query}", headers) as watch:
            assert [event.id for event in watch.changes(len(expected))] == expected
    with Watch(shared_cluster[2], "?key=since") as watch:
        begin = watch.next()
        assert begin is not None
        assert begin.kind == "progress"
        assert (begin.id or 0) >= revisions[-1]
        last = http.set_key("since", "now").ok()["revision"]
        assert [event.id for event in watch.changes(1)] == [last]


@pytest.mark.full
def test_progress_comes_when_nothing_matches(shared_cluster: Cluster) -> None:
    with Watch(shared_cluster[1], "?key=quiet") as watch:
        last = shared_cluster[0].http.set_key("other", 1).ok()["revision"]
        ids = [event.id or 0 for event in itertools.islice(watch, 3) if event.kind == "progress"]
    assert len(ids) == 3
    assert ids == sorted(ids)
    assert ids[-1] >= last


@pytest.mark.parametrize(
    ("query", "headers", "named"),
    [
        ("?since=x", {}, "since"),
        ("?key=a&prefix=b", {}, "only one"),
        ("?key=", {}, "key"),
        ("?limit=1", {}, "limit"),
        ("", {"last-event-id": "x"}, "Last-Event-ID"),
        ("?since=99999999999", {}, "99999999999"),
    ],
)
def test_bad_requests(shared_cluster: Cluster, query: str, headers: dict[str, str], named: str) -> None:
    reply = shared_cluster[0].http.request("GET", f"/api/watch{query}", headers=headers)
    assert reply.status == 400, reply.body
    assert named in reply.json()["detail"]


class ResumingWatcher(threading.Thread):
    """Watches a prefix through faults, and resumes at another node from the last event."""

    def __init__(self, cluster: Cluster, prefix: str, first: Node) -> None:
        super().__init__(daemon=True)
        self.cluster, self.prefix, self.node = cluster, prefix, first
        self.events: list[Event] = []
        self.ended = threading.Event()
        self.since: int | None = None
        self.begun = threading.Event()

    def run(self) -> None:
        nodes = itertools.cycle(self.cluster)
        while not self.ended.is_set():
            since = "" if self.since is None else f"&since={self.since}"
            try:
                with Watch(self.node, f"?prefix={self.prefix}{since}") as watch:
                    for event in watch:
                        self.since = event.id or self.since
                        self.begun.set()
                        if event.kind == "change":
                            self.events.append(event)
                        if self.ended.is_set():
                            return
            except (OSError, AssertionError):
                time.sleep(0.05)
            self.node = next(nodes)


@pytest.mark.full
def test_no_change_is_lost_or_repeated_through_kills(stable_cluster: Cluster) -> None:
    """Kills the watched node, then the leader, while writes continue."""
    cluster = stable_cluster
    watched = cluster.followers()[0]
    follower = ResumingWatcher(cluster, "kill/", watched)
    follower.start()
    assert follower.begun.wait(TIMEOUT)
    acknowledged: dict[int, int] = {}
    writing = threading.Event()

    # The main thread uses and closes the nodes' own clients.
    clients = {node: Http(node.host, node.port) for node in cluster}

    def write() -> None:
        for n in itertools.count():
            if writing.is_set():
                return
            for node in cluster.alive:
                try:
                    reply = clients[node].set_key(f"kill/{n % 10}", n, timeout=2)
                except Unreachable:
                    continue
                if reply.status == 200:
                    acknowledged[reply.json()["revision"]] = n
                    break

    writer = threading.Thread(target=write, daemon=True)
    writer.start()

    def writes_go_on() -> None:
        enough = len(acknowledged) + 20
        eventually(lambda: len(acknowledged) > enough, "writes go on")

    for is_leader in (False, True):
        writes_go_on()
        node = cluster.wait_for_leader() if is_leader else follower.node
        node.kill()
        writes_go_on()
        node.start().wait_healthy()
    writing.set()
    writer.join(TIMEOUT)
    for client in clients.values():
        client.close()
    last = max(acknowledged)
    eventually(lambda: bool(follower.events) and (follower.events[-1].id or 0) >= last, "all is seen")
    follower.ended.set()
    revisions = [event.id or 0 for event in follower.events]
    assert revisions == sorted(set(revisions)), "in order, and once"
    assert acknowledged.keys() <= set(revisions), "nothing is lost"
    values = {event.id: event.data["changes"][0]["set"]["value"] for event in follower.events}
    assert all(values[revision] == n for revision, n in acknowledged.items())


@pytest.mark.full
def test_revisions_that_a_restarted_node_has_compacted(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, arguments=["--history-mib", "4", *LONG_ELECTION_TIMEOUTS]).start()
    first = cluster[0].http.set_key("a", 1).ok()["revision"]
    for _ in range(7):
        cluster[0].set_eventually("a", "x" * 1_000_000)
    cluster[1].kill()
    cluster[1].start().wait_healthy()
    with Watch(cluster[1], f"?since={first}") as watch:
        event = watch.last()
    assert event.kind == "compacted"
    assert event.id is None
    assert event.data["oldest"] > first
    with Watch(cluster[1], f"?since={event.data['oldest']}") as watch:
        last = cluster[0].http.set_key("a", "new").ok()["revision"]
        while (change := watch.changes(1)[0]).id != last:
            pass
        assert names([change]) == ["a"]


@pytest.mark.full
def test_a_node_says_why_a_watch_ends(cluster: Cluster) -> None:
    node, *others = cluster
    with Watch(others[0]) as watch:
        assert watch.next() is not None
        others[0].stop()
        last = watch.last()
        assert (last.kind, last.data["code"]) == ("disconnected", "shutting_down")
    others[0].start().wait_healthy()
    with Watch(node, timeout=30) as watch:
        for other in others:
            other.kill()
        last = watch.last()
        assert (last.kind, last.data["code"]) == ("disconnected", "no_leader"), last
    # A browser does not reconnect after any other response.
    with Watch(node, headers={"last-event-id": "1"}, timeout=30) as watch:
        last = watch.last()
        assert (last.kind, last.data["code"]) == ("disconnected", "no_leader"), last


@pytest.mark.full
def test_a_slow_reader_delays_nobody_and_misses_nothing(stable_cluster: Cluster) -> None:
    node = stable_cluster.wait_for_leader()
    value = "x" * 50_000
    with Watch(node, "?prefix=slow/", buffer=4096) as watch:
        for n in range(40):
            node.http.set_key(f"slow/{n}", value).ok()
        assert node.metrics()["raft_watchers"] == 1
        seen = watch.changes(40)
        assert names(seen) == [f"slow/{n}" for n in range(40)]
        eventually(lambda: node.metrics()["raft_watch_events_total"] == 40, "all events are counted")
    eventually(lambda: node.metrics()["raft_watchers"] == 0, "the watcher is gone", 10)
