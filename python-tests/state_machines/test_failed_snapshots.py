"""An object whose state no snapshot can contain is reported, and keeps serving."""

import functools
import re

import pytest
from raft_harness import eventually
from raft_harness.cli import run_client
from raft_harness.object_cluster import ObjectCluster
from raft_harness.python_binding import run
from raft_py import ConflictError, FailedError, latest, replicated


class Flags:
    def __init__(self):
        self.rules, self._compiled = [], {}

    @replicated
    def add(self, pattern):
        self.rules.append(pattern)
        return len(self.rules)

    def matches(self, text):
        return [it for it in self.rules if self._compiled.setdefault(it, re.compile(it)).match(text)]


class CorrectedFlags(Flags):
    def __init__(self):
        self.rules = []

    @functools.cached_property
    def _patterns(self):
        return {}

    def matches(self, text):
        return [it for it in self.rules if self._patterns.setdefault(it, re.compile(it)).match(text)]


def matches(cluster):
    return [latest(objects["flags"]).matches("ann") for objects in cluster.objects.values()]


def fail_a_snapshot(cluster):
    cluster.objects[0]["flags"].add("a")
    assert all(matches(cluster))
    with pytest.raises(ConflictError, match=r"\['_compiled'\]\['a'\] has the type Pattern"):
        cluster.nodes[0].snapshot()


@pytest.mark.parametrize("size", [1, pytest.param(3, marks=pytest.mark.full)])
def test_the_object_continues_and_the_advice_loses_nothing(tmp_path, size):
    with ObjectCluster(tmp_path, size) as cluster:
        cluster.restart_all(flags=Flags)
        cluster.nodes[0].snapshot()  # Its `_compiled` would hide a property of that name.
        fail_a_snapshot(cluster)
        eventually(lambda: "snapshot_failed" in cluster.problems(0), "it is reported")
        report = str(cluster.nodes[0].explain()["reasons"])
        assert re.search(
            "_compiled.*Only if it is a cache.*a new name.*restart each node, and take a snapshot",
            report,
        )
        (listed,) = cluster.get(0, "/api/dashboard/objects").ok()["objects"]
        assert (listed["health"], "_compiled" in listed["detail"]) == ("snapshot_failed", True)
        for command in ("status", "why"):
            assert "_compiled" in run_client(cluster.nodes[0].address, command).out
        assert b"\nraft_snapshot_failed 1\n" in cluster.get(0, "/metrics").body
        assert cluster.objects[0]["flags"].add("an") == 2
        for n in range(size):
            cluster.await_ready(n)
            cluster.deploy(n, flags=CorrectedFlags)
            assert matches(cluster) == [["a", "an"]] * size
        cluster.nodes[0].snapshot()
        assert all("snapshot_failed" not in cluster.problems(n) for n in range(size))
        assert cluster.get(0, "/api/dashboard/objects").ok()["objects"][0]["health"] == "ok"
        cluster.restart_all(flags=CorrectedFlags)
        assert matches(cluster) == [["a", "an"]] * size


@pytest.mark.full
def test_a_stop_retries_a_snapshot_that_has_failed(tmp_path):
    with ObjectCluster(tmp_path, 1) as cluster:
        cluster.restart_all(flags=Flags)
        fail_a_snapshot(cluster)
        cluster.objects[0]["flags"].add("an")
        cluster.objects[0]["flags"]._compiled.clear()
        applied = cluster.nodes[0].status()["last_applied"]
        assert cluster.deploy(0, flags=Flags).status()["snapshot_index"] >= applied


@pytest.mark.full
def test_the_warnings_need_no_log_handler(tmp_path):
    done = run(f"""
        class Careless:
            def apply(self, command):
                self.kept = object()
        with solo(state_machine=Careless(), data_dir={str(tmp_path)!r}) as node:
            node.propose(1), node.propose(2)
    """)
    assert done.returncode == 0
    assert done.stderr.count("No snapshot can contain Careless") == 1
    assert re.search(r"stopping without a snapshot.*\['kept'\] has the type object", done.stderr)


@pytest.mark.full
def test_the_replay_of_another_object_is_still_verified(tmp_path):
    class Edited(Flags):
        @replicated
        def add(self, pattern):
            return max(2, super().add(pattern))

    with ObjectCluster(tmp_path, 1, snapshot_mib=0) as cluster:
        cluster.restart_all(another=Flags, flags=Flags)
        for _ in range(3):
            cluster.objects[0]["another"].add("b")
            fail_a_snapshot(cluster)
        cluster.restart_all(another=Edited, flags=Flags)
        with pytest.raises(FailedError, match="another result on replay"):
            latest(cluster.objects[0]["another"])
