"""A command has stored and returned an unsupported class. The advised correction keeps the object's data."""

import re
import shutil
from dataclasses import dataclass

import pytest
from raft_harness import eventually
from raft_harness.cli import run_advised_command
from raft_harness.object_cluster import ObjectCluster
from raft_harness.python_binding import make_leader
from raft_py import Batch, FailedError, latest, replicated
from raft_py._objects.machine_host import MachineHost
from raft_py.database import OnDisk


class PlainItem:
    def __init__(self, name):
        self.name = name


@dataclass
class Item:
    name: str


class Shop:
    def __init__(self):
        self.items = {}

    def create(self, name):
        return PlainItem(name)

    @replicated
    def add(self, name):
        self.items[name] = self.create(name)
        return self.items[name]

    @replicated
    def count(self):
        return len(self.items)

    @replicated
    def price(self):
        raise KeyError("price")


class CorrectedShop(Shop):
    def create(self, name):
        return Item(name)


def add_hat(cluster):
    cluster.restart_all(shop=Shop)
    with pytest.raises(TypeError, match=r"the command was applied, but .* dataclasses"):
        cluster.objects[0]["shop"].add("hat")


def assert_intact(cluster):
    assert cluster.objects[0]["shop"].add("cap") == Item("cap")
    for objects in cluster.objects.values():
        assert latest(objects["shop"]).items == {"hat": Item("hat"), "cap": Item("cap")}


def advice_for_halt(node):
    reasons = node.explain()["reasons"]
    return " ".join(f"{it['detail']}. {it['advice']}" for it in reasons if it["code"] == "object_failed")


def test_records_survive_the_advised_correction(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr("raft_py._log._warned", set())
    with ObjectCluster(tmp_path, 1) as cluster:
        add_hat(cluster)
        eventually(lambda: "No snapshot can contain shop" in caplog.text, "it warns")
        assert "Only if it is a cache, which may be lost" in caplog.text
        assert cluster.objects[0]["shop"].count() == 1
        cluster.restart_all(shop=CorrectedShop)
        run_advised_command(caplog.text.partition("No snapshot")[2], cluster.nodes[0].address)
        cluster.restart_all(shop=CorrectedShop)
        assert_intact(cluster)


@pytest.mark.full
@pytest.mark.parametrize("order", [(2, 1, 0), (0, 1, 2), (1, 0, 2)])
def test_a_rolling_restart_corrects_three_nodes(tmp_path, order):
    with ObjectCluster(tmp_path, 3) as cluster:
        add_hat(cluster)
        make_leader(cluster.nodes[0], "n0")
        assert [len(latest(it["shop"]).items) for it in cluster.objects.values()] == [1] * 3
        for n in order:
            node = cluster.deploy(n, shop=CorrectedShop)
            eventually(lambda node=node: node.status()["leader_id"], "it has joined")
            if n == order[0]:
                eventually(lambda n=n: "object_failed" in cluster.problems(n), "it differs from the majority")
                advice = eventually(lambda n=n: advice_for_halt(cluster.nodes[n]), "it is halted")
                assert "finish the rollout" in advice
                assert "same code as the others" not in advice
        for n in order:
            cluster.await_ready(n)
        assert_intact(cluster)
        cluster.nodes[0].snapshot()


@pytest.mark.full
def test_a_batch_with_such_a_result_is_replayed(tmp_path):
    with ObjectCluster(tmp_path, 1) as cluster:
        cluster.restart_all(shop=Shop)
        shop, batch = cluster.objects[0]["shop"], Batch()
        shop.count()
        before = cluster.nodes[0].status()["last_applied"]
        batch.add(shop.count), batch.add(shop.add, "hat"), batch.add(shop.count)
        first, error, last = batch.execute(return_exceptions=True)
        assert (first, type(error), last) == (0, TypeError, 1)
        assert cluster.nodes[0].status()["last_applied"] <= before + 2  # It may have opened a session.
        cluster.restart_all(shop=CorrectedShop)
        assert_intact(cluster)


@pytest.mark.full
def test_a_state_on_disk_may_correct_such_a_result_too(tmp_path):
    class Files(OnDisk):
        kind = PlainItem

        def open(self, folder):
            self.mark = folder / "mark"
            return self.mark.read_text() if self.mark.exists() else None

        def save(self, mark):
            self.mark.write_text(mark)

        def copy(self, folder):
            shutil.copy(self.mark, folder)

        @replicated
        def describe(self):
            return self.kind("hat")

    with ObjectCluster(tmp_path, 1, snapshot_mib=0) as cluster:
        cluster.restart_all(files=Files)
        cluster.nodes[0].snapshot()
        with pytest.raises(TypeError, match="the command was applied"):
            cluster.objects[0]["files"].describe()
        Files.kind = Item
        cluster.restart_all(files=Files)
        assert cluster.objects[0]["files"].describe() == Item("hat")


@pytest.mark.full
@pytest.mark.parametrize("method", ["count", "price"])
def test_the_other_results_are_still_verified(tmp_path, method):
    def changed(_self):
        return 7

    changed.__name__ = method
    edited = type("Edited", (CorrectedShop,), {method: replicated(changed)})
    with ObjectCluster(tmp_path, 1) as cluster:
        add_hat(cluster)
        cluster.objects[0]["shop"].count()
        with pytest.raises(KeyError):
            cluster.objects[0]["shop"].price()
        cluster.restart_all(shop=edited)
        with pytest.raises(FailedError, match=f"{method}.* another result on replay"):
            latest(cluster.objects[0]["shop"])


@pytest.mark.full
def test_a_result_that_was_encoded_must_stay_so(tmp_path):
    with ObjectCluster(tmp_path, 1, snapshot_mib=0) as cluster:
        cluster.restart_all(shop=CorrectedShop)
        cluster.objects[0]["shop"].add("hat")
        cluster.restart_all(shop=Shop)
        with pytest.raises(FailedError, match="another result on replay") as halted:
            latest(cluster.objects[0]["shop"])
        cluster.restart_all(shop=CorrectedShop)
        run_advised_command(str(halted.value), cluster.nodes[0].address)
        assert_intact(cluster)


@pytest.mark.full
@pytest.mark.parametrize("size", [1, 3])
def test_the_advice_for_a_journal_of_0_8_keeps_the_data(tmp_path, monkeypatch, size):
    with ObjectCluster(tmp_path, size) as cluster:
        with monkeypatch.context() as patch:  # 0.8.0 records every result.
            patch.setattr(MachineHost, "unencodable", property(lambda _: [], lambda *_: None), raising=False)
            add_hat(cluster)
            assert all(latest(it["shop"]).items for it in cluster.objects.values())
        cluster.restart_all(shop=CorrectedShop)
        advice = "If the earlier code cannot take a snapshot, .*? delete (.*?) and restart, on each node"
        # First read the advice of all nodes, because the first corrected node can heal the others.
        directories = {
            n: eventually(lambda node=node: re.search(advice, str(node.explain())), "it halts")[1]
            for n, node in cluster.nodes.items()
        }
        for n, directory in directories.items():
            cluster.nodes[n].stop()
            shutil.rmtree(directory)
            cluster.deploy(n, shop=CorrectedShop)
        for n in range(size):
            cluster.await_ready(n)
        assert_intact(cluster)
