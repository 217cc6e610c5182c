"""The locks, folders and TTLs in the dashboard's API."""

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, Cluster, etcd_data

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS


@pytest.mark.parametrize("locks", [1, 100, 101])
@pytest.mark.full
def test_every_page_has_the_locks_of_all_leases(shared_cluster: Cluster, locks: int) -> None:
    http = shared_cluster.followers()[0].http
    sets = [{"set": {"key": f"session/s{n}", "value": n, "ttl_ms": 600_000}} for n in range(120)]
    http.post("/api/txn", {"then": sets}).ok()
    lease = etcd_data.grant(http, 2**60 + locks)
    names = [f"held/{locks}/{n:03}" for n in range(locks)]
    etcd_data.put(http, {f"{name}/{lease:x}": b"worker" for name in names}, lease)
    token = http.get_key(f"{names[0]}/{lease:x}").ok()["revision"]
    for after in (0, lease):
        page = http.get(f"/api/dashboard/leases?after={after}").ok()
        assert str(lease) not in [listed["lease"] for listed in page["leases"]]
        assert [lock["name"] for lock in page["locks"]] == names[:100]
        assert (page["more_locks"], page["locks"][0]["fencing_token"]) == (locks > 100, str(token))
    page = http.get(f"/api/dashboard/leases?prefix={names[-1]}").ok()
    assert ([lock["name"] for lock in page["locks"]], page["more_locks"]) == (names[-1:], False)
    http.request("DELETE", f"/api/leases/{lease}").ok()


def test_a_lock_is_found_behind_other_keys_with_its_prefix(shared_cluster: Cluster) -> None:
    http = shared_cluster[0].http
    for batch in range(9):
        etcd_data.put(http, {f"jobs/.{batch}.{n}": b"" for n in range(120)})
    lease = etcd_data.grant(http, 2**59)
    etcd_data.put(http, {f"jobs/{lease}": b""}, lease)
    assert [lock["name"] for lock in http.get("/api/dashboard/leases").ok()["locks"]] == ["jobs"]
    http.request("DELETE", f"/api/leases/{lease}").ok()


@pytest.mark.full
def test_listed_keys_have_their_ttl(shared_cluster: Cluster) -> None:
    ttls = {"ttl/a": 600_000, "ttl/b": None, "ttl/c": 3_600_000}
    for key, ttl in ttls.items():
        shared_cluster[0].http.post(
            "/api/set", {"key": key, "value": 1, **({"ttl_ms": ttl} if ttl else {})}
        ).ok()
    for node in shared_cluster:
        items = node.http.get("/api/dashboard/contents?prefix=ttl/").ok()["items"]
        assert {item["key"]: item.get("ttl_ms") for item in items} == ttls
        assert 0 < items[0]["remaining_ms"] <= 600_000 < items[2]["remaining_ms"]


@pytest.mark.parametrize("last", [b"text", pytest.param(b"\xff", marks=pytest.mark.full)])
def test_every_page_names_the_largest_folder(shared_cluster: Cluster, last: bytes) -> None:
    http, top = shared_cluster[0].http, f"sizes-{last.hex()}/"
    # The last folder spans three batches of the search, and the first batch ends with `last`.
    names = [b"a/1", b"b/1", *(b"c/1/%d" % n for n in range(1021)), b"c/1/" + last]
    keys = [top.encode() + name for name in names + [b"c/2/%d" % n for n in range(1100)]]
    for start in range(0, len(keys), 120):
        etcd_data.put(http, dict.fromkeys(keys[start : start + 120], b"12345"))
    etcd_data.put(http, {f"{top}a-key-is-no-folder": bytes(100_000)})
    largest = {"prefix": f"{top}c/", "keys": 2122, "bytes": sum(len(key) + 5 for key in keys[2:])}
    first = {"prefix": f"{top}a/", "keys": 1, "bytes": len(keys[0]) + 5}
    for after, folders, more in [("a", [first], True), ("b/", [largest], False), ("c/", [], False)]:
        page = http.get(f"/api/dashboard/contents?folders=true&limit=2&prefix={top}&after={top}{after}").ok()
        assert (page["folders"], page["largest_folder"], page["more"]) == (folders, largest, more)


@pytest.mark.parametrize(("permits", "holders"), [([2, 2, 2, 4], [0, 1, 3]), ([21] * 22, range(21))])
@pytest.mark.full
def test_each_contender_applies_its_own_permits(shared_cluster: Cluster, permits, holders) -> None:
    http = shared_cluster[0].http
    leases = [etcd_data.grant(http, 1000 - n) for n in range(len(permits))]
    for n, lease in enumerate(leases):
        value = {"raft:holder": str(n), "permits": permits[n]}
        http.post("/api/set", {"key": f"exports/{lease}", "value": value, "lease": lease}).ok()
    (lock,) = http.get("/api/dashboard/leases?prefix=exports").ok()["locks"]
    for lease in leases:
        http.request("DELETE", f"/api/leases/{lease}").ok()
    assert (lock["held"], lock["waiting"], lock["permits"]) == (len(holders), 1, max(permits))
    assert [int(holder["process"]) for holder in lock["holders"]] == list(holders)[:20]
