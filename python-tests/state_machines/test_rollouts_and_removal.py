"""Readiness stops a faulty rollout, and an object that has failed everywhere can be repaired or removed."""

import shutil
import threading
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cli import raft_server
from raft_harness.object_cluster import ObjectCluster
from raft_harness.python_binding import solo
from raft_py import BadRequestError, FailedError, OtherStateMachineError, RaftClient, RaftError, replicated
from raft_py.batteries import ReplCounter
from raft_py.database import Database


class Divider:
    halt_on_error = True

    def apply(self, number: int) -> Any:
        return 12 // number


class FixedDivider(Divider):
    def apply(self, number: int) -> Any:
        return number and 12 // number


class Rows(Database):
    tables = "CREATE TABLE t (a)"

    @replicated
    def add(self, value: int) -> None:
        self.db.execute("INSERT INTO t VALUES (?)", (value,))


@pytest.mark.parametrize("step", ["apply", "restore"])
@pytest.mark.full
def test_a_node_is_not_ready_if_its_replay_or_restore_fails(tmp_path: Path, step: str) -> None:
    with ObjectCluster(tmp_path, 1, snapshot_mib=0) as cluster:
        node = cluster.deploy(0, it=Divider)
        node.propose(3, on="it")
        if step == "restore":
            node.snapshot()
        cluster.deploy(0, it=type("Faulty", (Divider,), {step: lambda _self, given: given.typo}))
        cluster.await_ready(0, "?exclude=objects")
        eventually(lambda: "object_failed" in cluster.problems(0), "it fails")
        response = cluster.get(0, "/readyz")
        assert (response.status, response.code) == (503, "failed")
        cluster.deploy(0, it=Divider)
        cluster.await_ready(0)


@pytest.mark.full
def test_a_node_is_not_ready_during_a_slow_replay(tmp_path: Path) -> None:
    release = threading.Event()
    with ObjectCluster(tmp_path, 1, snapshot_mib=0) as cluster:
        cluster.deploy(0, it=Divider).propose(3, on="it")
        cluster.deploy(0, it=type("Slow", (Divider,), {"apply": lambda *_: release.wait(120) and 4}))
        try:
            cluster.await_ready(0, "?exclude=objects")
            eventually(
                lambda: "it has not replayed" in cluster.get(0, "/readyz").body.decode(), "it says why"
            )
        finally:
            release.set()
        cluster.await_ready(0)


def fail_everywhere(cluster: ObjectCluster) -> None:
    for n, node in cluster.nodes.items():
        assert node.propose(3, on="it") == 4
        cluster.await_ready(n)
    with pytest.raises(FailedError):
        cluster.nodes[0].propose(0, on="it")
    eventually(lambda: all("object_failed" in cluster.problems(n) for n in cluster.nodes), "it fails")


@pytest.mark.full
def test_a_gated_rollout_repairs_an_object_that_has_failed_everywhere(tmp_path: Path) -> None:
    with ObjectCluster(tmp_path, 3) as cluster:
        cluster.restart_all(it=Divider)
        fail_everywhere(cluster)
        for n in range(3):
            cluster.await_ready(n)
            cluster.deploy(n, it=FixedDivider)
            cluster.await_ready(n)
        assert [node.propose(6, on="it") for node in cluster.nodes.values()] == [2, 2, 2]


@pytest.mark.parametrize(("size", "others"), [(1, {"hits": ReplCounter}), (3, {})])
@pytest.mark.full
def test_a_failed_object_is_removed_and_then_its_code(tmp_path: Path, size: int, others: Any) -> None:
    with ObjectCluster(tmp_path, size) as cluster:
        cluster.restart_all(it=Divider, **others)
        cluster.nodes[0].propose(1, on="it")
        revision = cluster.nodes[0].set("key", "first")
        cluster.nodes[0].snapshot()
        cluster.nodes[0].set("key", "second")
        fail_everywhere(cluster)
        done = raft_server("client", "remove-object", "it", "--endpoints", cluster.nodes[0].address)
        assert done.code == 0, done
        for n in range(size):
            cluster.await_ready(n)
            assert "object_failed" not in cluster.problems(n)
            assert [it["name"] for it in cluster.nodes[n].status().get("objects", [])] == list(others)
            cluster.deploy(n, **others)
            cluster.await_ready(n)
            with cluster.nodes[n].watch("key", since=revision - 1) as changes:
                assert next(changes).value == "first", "the store keeps its history"
        if size > 1:
            cluster.nodes[0].stop()
            shutil.rmtree(tmp_path / "0")
        node = cluster.deploy(0, it=Divider, **others)
        cluster.await_ready(0)
        for call in (node.propose, node.query):
            with pytest.raises(OtherStateMachineError, match="was removed"):
                call(1, on="it")


def test_a_database_is_removed_through_a_client(tmp_path: Path) -> None:
    with ObjectCluster(tmp_path, 1) as cluster:
        node = cluster.deploy(0, old=Rows, new=Rows)
        cluster.objects[0]["old"].add(1)
        with RaftClient([node.address], timeout=TIMEOUT) as client:
            client.remove_object("old")
            client.remove_object("old")
        with pytest.raises(OtherStateMachineError, match="was removed"):
            cluster.objects[0]["old"].add(2)
        cluster.deploy(0, new=Rows)
        cluster.objects[0]["new"].add(3)


@pytest.mark.full
def test_a_removal_that_is_not_possible_changes_nothing() -> None:
    with solo(state_machine=Divider()) as node:
        for name, error in (
            ("Divider", BadRequestError),
            ("a b", BadRequestError),
            ("x", OtherStateMachineError),
        ):
            with pytest.raises(error):
                node.remove_object(name)
        assert node.propose(3) == 4
    with solo(shared={"it": Divider()}, max_cluster_version=5) as node:
        assert node.propose(3, on="it") == 4
        with pytest.raises(RaftError, match="6"):
            node.remove_object("it", timeout=3)
        assert node.propose(3, on="it") == 4
