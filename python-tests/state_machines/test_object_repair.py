"""`client repair-object` makes the replicas of an object take the state of the node that it names."""

import json
import re
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cli import run_client
from raft_harness.object_cluster import ObjectCluster
from raft_harness.python_binding import make_leader
from raft_py import RaftClient, latest, replicated
from raft_py.database import Database


class Stock:
    def __init__(self):
        self.count = 0

    @replicated
    def restock(self):
        self.count += 1

    def total(self):
        return self.count


class FixedStock(Stock):
    @replicated
    def restock(self):
        self.count += 2


class OwnSnapshot(Stock):
    def snapshot(self):
        return dict(vars(self))


class Table(Database):
    tables = "CREATE TABLE stock (count); INSERT INTO stock VALUES (0)"

    def total(self):
        return self.db.execute("SELECT count FROM stock").fetchone()[0]


@pytest.fixture
def cluster(tmp_path):
    with ObjectCluster(tmp_path, 3) as cluster:
        yield cluster


def totals(cluster):
    return [latest(cluster.objects[n]["it"]).total() for n in range(3)]


def start(cluster, kind=Stock, counts=(10, 20, 30)):
    cluster.restart_all(it=kind)
    for n, count in enumerate(counts):
        eventually(lambda n=n: cluster.nodes[n].status()["readiness"]["complete"], "it has started")
        latest(cluster.objects[n]["it"]).count = count


def repair(cluster, source, *options, name="it"):
    return run_client(cluster.nodes[0].address, "repair-object", name, "--from", source, *options)


def follow(cluster, advice):
    return run_client(cluster.nodes[0].address, *re.search("`client (.*?)`", advice)[1].split())


def test_the_advice_after_a_deployment_without_a_version_repairs_the_replicas(cluster, tmp_path):
    start(cluster, counts=(0, 0, 0))
    for n, leader in ((2, "n0"), (1, "n0"), (0, "n1")):
        # A restarted node may install the leader's snapshot, so the two must have the same state.
        make_leader(cluster.nodes[n], leader)
        cluster.deploy(n, it=FixedStock)
        if n == 2:
            cluster.objects[2]["it"].restock()
        assert totals(cluster) == [1, 1, 2]

    def differences():
        cluster.nodes[0].snapshot()
        return [it for it in cluster.nodes[0].explain()["reasons"] if it["code"] == "copies_differ"]

    advice = eventually(differences, "it is reported", interval=0.2)[0]["advice"]
    assert "deployment" in advice

    def health():
        return cluster.get(0, "/api/dashboard/objects").ok()["objects"][0]["health"]

    # The leader takes snapshots too. Each one ends the report, until the others' digests of it arrive.
    eventually(lambda: health() == "differs", "the dashboard shows it")
    advice = advice.replace("NAME", "it").replace("NODE", "n2").replace("OTHER", "n0")
    table = ["Path", "n2", "n0", '["count"]', "2", "1"]
    eventually(lambda: follow(cluster, advice.partition("To see")[2]).out.split() == table, "both have it")
    done = follow(cluster, advice)
    assert (done.code, done.out) == (0, "replaced it on n0, n1 with the state of n2\n"), done
    assert totals(cluster) == [2, 2, 2]
    assert "copies_differ" not in cluster.problems(2)
    kept = [json.loads(file.read_text())[1] for file in tmp_path.glob("*/database-it/replaced*/snapshot")]
    assert kept == [{"count": 1}] * 2
    cluster.restart_all(it=FixedStock)
    assert totals(cluster) == [2, 2, 2]


@pytest.mark.full
def test_a_repair_that_timed_out_succeeds_with_a_longer_timeout(cluster):
    start(cluster)
    make_leader(cluster.nodes[1], "n1")
    assert repair(cluster, "n1", "--timeout", "200ms").code != 0
    assert repair(cluster, "n1").code == 0
    assert totals(cluster) == [20] * 3


@pytest.mark.full
def test_no_concurrent_write_is_lost(cluster):
    start(cluster)
    with ThreadPoolExecutor() as pool:
        done, count = pool.submit(repair, cluster, "n1", "--output", "json"), 20
        while not done.done():
            cluster.objects[1]["it"].restock()
            count += 1
    assert json.loads(done.result().out) == {"success": True, "replaced": ["n0", "n2"], "unchecked": []}
    assert totals(cluster) == [count] * 3


@pytest.mark.full
def test_a_member_that_is_down_is_reported_and_repaired_by_a_retry(cluster):
    start(cluster)
    cluster.objects[2]["it"].restock()
    cluster.nodes[2].stop()
    done = repair(cluster, "n1")
    assert (done.code, done.out) == (1, "replaced it on n0 with the state of n1\n"), done
    assert "n2 could not be checked" in done.err
    cluster.deploy(2, it=Stock)
    assert totals(cluster)[:2] == [21, 21]
    assert repair(cluster, "n1").code == 0
    assert totals(cluster) == [21] * 3


@pytest.mark.full
def test_the_chosen_database_stands_against_a_majority(cluster, tmp_path):
    start(cluster, Table)
    assert repair(cluster, "n1").out == "no available replica of it differs from that of n1\n"
    with closing(sqlite3.connect(tmp_path / "1/database-it/current/state.sqlite3")) as file, file:
        file.execute("UPDATE stock SET count = 7")
    assert repair(cluster, "n1").code == 0
    assert totals(cluster) == [7] * 3
    assert len(list(tmp_path.glob("*/database-it/replaced/state.sqlite3"))) == 2


@pytest.mark.full
def test_a_refused_repair_changes_no_replica(cluster):
    start(cluster, OwnSnapshot)
    assert 'no member "n9" responds' in repair(cluster, "n9").err
    assert 'no object "other"' in repair(cluster, "n1", name="other").err
    assert "its own snapshot method" in repair(cluster, "n1").err
    assert totals(cluster) == [10, 20, 30]


@pytest.mark.full
def test_a_repair_waits_for_the_rollout_and_the_highest_priority(cluster):
    start(cluster)
    cluster.objects[2]["it"].restock()
    cluster.deploy(2, it=FixedStock)
    assert totals(cluster)[:2] == [11, 21]
    assert "Finish the rollout first" in repair(cluster, "n1").err
    for n in (0, 1):
        cluster.deploy(n, it=FixedStock)
    assert run_client(cluster.nodes[0].address, "members", "priority", "n0", "5").code == 0
    assert totals(cluster)[:2] == [11, 21]
    assert follow(cluster, repair(cluster, "n1").err).code == 0
    assert totals(cluster)[:2] == [11, 21]
    assert repair(cluster, "n1").code == 0
    assert totals(cluster) == [21] * 3


@pytest.mark.full
def test_only_an_administrator_can_repair(tmp_path):
    (tmp_path / "token").write_text(root := "r" * 32)
    with ObjectCluster(tmp_path, 3, token_file=tmp_path / "token") as cluster:
        start(cluster)
        for role, expected in [("write", [10, 20, 30]), ("admin", [10] * 3)]:
            with RaftClient([cluster.nodes[0].address], token=root, timeout=TIMEOUT) as client:
                (tmp_path / role).write_text(client.add_token(role, role=role))
            done = repair(cluster, "n0", "--token-file", tmp_path / role)
            assert (done.code == 0, totals(cluster)) == (role == "admin", expected), done
