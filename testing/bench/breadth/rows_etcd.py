"""etcd's API and our HTTP API. Only the servers' CPU time counts."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from raft_harness.etcd_api import GrpcStream, b64, decode, encode
from suite_client import ALL_KEYS, Client, key, put_keys, send_all
from suite_cluster import Deployment
from suite_model import ETCD, OURS

from breadth.model import Size, Table, chunks
from breadth.trial import Trial

KEYS, LEASES, WATCHES = Size(5000, "keys"), Size(300, "leases"), Size(500, "watches")
Message = dict[int, list[Any]]


class Api:
    """A gRPC connection to the leader of either system. Messages are dictionaries by field number."""

    def __init__(self, cluster: Deployment) -> None:
        self.cluster = cluster
        self.leader = cluster.leader()
        self.follower = (self.leader + 1) % len(cluster.ports)
        self.http = cluster.connect(self.leader)
        self.grpc = Client(cluster, self.leader)
        self.grpc.streams = defaultdict(GrpcStream)  # These keep the responses.

    def call(self, method: str, fields: dict[int, Any]) -> Message:
        return self.grpc.messages(self.grpc.request(method, encode(fields)), 1)[0]

    def stream(self, method: str, requests: list[bytes]) -> list[Message]:
        """Sends the requests on one stream, and waits for a response to each."""
        stream = self.grpc.begin(f"/etcdserverpb.{method}")
        sent = 0
        for part in chunks(requests, 100):
            self.grpc.send(stream, *part)
            sent += len(part)
            responses = self.grpc.messages(stream, sent)
        return responses

    def count(self) -> int:
        return self.call("KV/Range", {**ALL_KEYS, 9: 1}).get(4, [0])[0]

    def leases(self, _count: int = 0) -> list[bytes]:
        return self.call("Lease/LeaseLeases", {}).get(2, [])


def table(interface: str, prepare: Callable[[Api, int], object] | None = None, nodes: int = 1) -> Table:
    def setup(system: str, trial: Trial) -> Api:
        api = Api(trial.deployment(system, nodes))
        if prepare:
            prepare(api, trial.size)
        return api

    return Table(interface, partial(setup, OURS), ETCD, partial(setup, ETCD), servers_only=True)


def fill(api: Api, count: int) -> Any:
    put_keys(api.cluster, range(count), 100)
    return api.count


def puts(api: Api, count: int) -> Any:
    send_all(api.cluster, "KV/Put", (encode({1: key(n), 2: bytes(100)}) for n in range(count)), 64)
    return api.count


def pages(api: Api, _count: int, revision: int = 0) -> int:
    start = ALL_KEYS[1]
    found = 0
    while True:
        page = api.call("KV/Range", {**ALL_KEYS, 1: start, 3: 500, 4: revision})
        found += len(page[2])
        if 3 not in page:
            return found
        start = decode(page[2][-1])[1][0] + b"\0"


def fill_twice(api: Api, count: int) -> None:
    fill(api, count)
    fill(api, count)


def pages_of_first_fill(api: Api, count: int) -> int:
    [last] = api.call("KV/Range", {**ALL_KEYS, 3: 1, 5: 2, 6: 2})[2]
    return pages(api, count, revision=decode(last)[2][0])


def catch_up(api: Api, count: int) -> int:
    stream = api.grpc.request("Watch/Watch", encode({1: encode({**ALL_KEYS, 3: 1})}), is_last=False)

    def events() -> int:
        return sum(len(message.get(11, ())) for message in api.grpc.streams[stream].messages)

    api.grpc.until(lambda: events() >= count)
    return events()


def open_watches(api: Api, count: int) -> int:
    ranges = (encode({1: b"idle/%d/" % n, 2: b"idle/%d0" % n}) for n in range(count))
    return sum(3 in response for response in api.stream("Watch/Watch", [encode({1: it}) for it in ranges]))


def grant(api: Api, count: int) -> Any:
    send_all(api.cluster, "Lease/LeaseGrant", (encode({1: 600, 2: n + 1}) for n in range(count)), 64)
    return api.leases


def keep_alive(api: Api, count: int) -> int:
    responses = api.stream("Lease/LeaseKeepAlive", [encode({1: n + 1}) for n in range(count)])
    return sum(3 in response for response in responses)


def revoke(api: Api, count: int) -> Any:
    send_all(api.cluster, "Lease/LeaseRevoke", (encode({1: n + 1}) for n in range(count)), 64)
    return lambda: count - len(api.leases())


def contend(api: Api, count: int) -> int:
    waiting = [api.grpc.begin("/v3lockpb.Lock/Lock") for _ in range(count)]
    for n, stream in enumerate(waiting):
        api.grpc.send(stream, encode({1: b"lock", 2: n + 1}), is_last=True)
    released = 0
    while waiting:
        api.grpc.until(lambda: any(api.grpc.streams[it].messages for it in waiting))
        holder = next(it for it in waiting if api.grpc.streams[it].messages)
        waiting.remove(holder)
        owned = api.grpc.streams[holder].messages[0][2][0]
        released += api.grpc.call("/v3lockpb.Lock/Unlock", encode({1: owned}))[0] == 0
    return released


def fill_and_kill(api: Api, count: int) -> None:
    fill(api, count)
    api.cluster.processes[0].kill()


def restart(api: Api, _count: int) -> Any:
    api.cluster.restart(0)
    api.cluster.wait_ready()
    return lambda: Api(api.cluster).count()


def fill_without_follower(api: Api, count: int) -> None:
    api.cluster.processes[api.follower].kill()
    api.cluster.leader = lambda: api.leader  # Finding it needs all nodes.
    fill(api, count)


def restart_follower(api: Api, _count: int) -> int:
    api.cluster.restart(api.follower)
    api.cluster.wait_ready()
    request = {"key": b64("key"), "range_end": b64("kez"), "count_only": True, "serializable": True}
    return int(api.cluster.clients[api.follower].post("/v3/kv/range", request).ok()["count"])


def http_sets(api: Api, count: int) -> Any:
    for n in range(count):
        api.http.post(*api.cluster.native_write(key(n).decode())).ok()
    return api.count


def http_list(api: Api, _count: int) -> int:
    page = api.http.get("/api/keys?prefix=key&limit=10000").ok()
    found = len(page["items"])
    while page["more"]:
        page = api.http.get(f"/api/keys?prefix=key&limit=10000&after={page['items'][-1]['key']}").ok()
        found += len(page["items"])
    return found


def gateway_list(api: Api, _count: int) -> list[Any]:
    return api.http.post("/v3/kv/range", {"key": b64("key"), "range_end": b64("kez")}).ok()["kvs"]


def view(path: str, text: str) -> Callable[[Api, int], bool]:
    """Returns a call that gets a view of the dashboard, which must contain the text."""
    return lambda api, _: text in str(api.http.get(path).ok())


empty, full, leased = table("gRPC"), table("gRPC", fill), table("gRPC", grant)
reading = replace(full, reads=True)
dashboard = replace(reading, interface="dashboard")

ROWS = [
    empty.both("put", Size(300, "calls"), puts),
    empty.both("txn of 128 puts", KEYS, fill),
    reading.both("range", KEYS, lambda api, _: api.call("KV/Range", ALL_KEYS)[2]),
    reading.both("range, count only", KEYS, lambda api, _: api.count()),
    reading.both("range in pages of 500", KEYS, pages),
    table("gRPC", fill_twice).both("pages of 500, after as many changes", KEYS, pages_of_first_fill),
    reading.both(
        "range sorted by revision, limit 1",
        KEYS,
        lambda api, _: api.call("KV/Range", {**ALL_KEYS, 3: 1, 5: 2, 6: 3})[2],
        count=1,
    ),
    full.both("delete a range", KEYS, lambda api, _: api.call("KV/DeleteRange", ALL_KEYS)[2][0]),
    table("gRPC", puts).both("watch catch-up", Size(500, "changes"), catch_up),
    empty.both("open prefix watches", WATCHES, open_watches),
    table("gRPC", open_watches).both(
        "300 puts beside idle watches", WATCHES, lambda api, _: puts(api, 300), 300
    ),
    empty.both("grant leases", LEASES, grant),
    leased.both("keep leases alive", LEASES, keep_alive),
    replace(leased, reads=True).both("list leases", LEASES, Api.leases),
    leased.both("revoke leases", LEASES, revoke),
    leased.both("contended lock", Size(40, "waiters"), contend),
    table("gRPC, three nodes", nodes=3).both("put", Size(300, "calls"), puts),
    table("server, three nodes", fill_without_follower, 3).both(
        "follower's catch-up", KEYS, restart_follower
    ),
    table("server", fill_and_kill).both("restart after kill -9", KEYS, restart),
    table("HTTP").both("set", Size(100, "calls"), http_sets),
    replace(reading, interface="HTTP").row("list with values", KEYS, http_list, gateway_list),
    dashboard.row("key browser", KEYS, view("/api/dashboard/contents?prefix=key/", "registry"), count=1),
    dashboard.row("key search", KEYS, view("/api/dashboard/contents?contains=pod-00000001", "pod-"), count=1),
    dashboard.row("queues", KEYS, view("/api/queues", "queues"), count=1),
    replace(leased, interface="dashboard", reads=True).row(
        "leases", LEASES, view("/api/dashboard/leases", "600000"), count=1
    ),
]
