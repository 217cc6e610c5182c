"""`client inspect --compare` names the first key that differs in each attribute of two replicas."""

import json
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import suppress
from dataclasses import dataclass

import pytest
from raft_harness import eventually
from raft_harness.cli import run_client
from raft_harness.object_cluster import ObjectCluster
from raft_harness.waiting import WaitTimeout
from raft_py import latest, replicated
from raft_py.database import Database

pytestmark = pytest.mark.full


@dataclass
class Order:
    seats: list[int]


class Shop:
    def __init__(self):
        self.orders = {f"order-{n}": Order([n, n]) for n in range(5000)}
        self.first = self.orders["order-0"]
        self.by_id, self.groups, self.recent = {1: "a", "1": "a"}, defaultdict(list), deque([1], maxlen=5)
        self.large, self.names, self.note, self.sold = 10**30, {"a": 1, "b": 2}, "", 0

    @replicated
    def sell(self):
        self.sold += 1


class Ledger(Database):
    tables = "CREATE TABLE payments (amount)"


def snapshot(cluster):
    """A node that is busy with another snapshot skips one."""

    def have_all():
        index = cluster.nodes[0].snapshot().index
        with suppress(WaitTimeout):
            return eventually(
                lambda: {it.status()["snapshot_index"] for it in nodes} == {index}, "it ends", 3
            )
        return False

    nodes = cluster.nodes.values()
    eventually(have_all, "all have the same snapshot")


def compare(cluster, name, other, *options):
    return run_client(cluster.nodes[0].address, "inspect", name, "--node", "n0", "--compare", other, *options)


def test_it_finds_each_difference_while_commands_continue(tmp_path):
    with ObjectCluster(tmp_path, 3, snapshot_mib=0) as cluster:
        cluster.restart_all(another=Shop, ledger=Ledger, shop=Shop, unchanged=Shop)
        cluster.objects[0]["shop"].sell()
        shop = latest(cluster.objects[1]["shop"])
        shop.orders["order-4321"].seats[1] = shop.orders["order-999"].seats[1] = -1
        shop.by_id[1], shop.groups, shop.large = "b", defaultdict(list, ann=[1]), 10**30 + 1
        shop.names, shop.note = {"b": 2, "a": 1}, "\x9b" + "x" * 500
        shop.recent.append(2)
        snapshot(cluster)
        cluster.objects[0]["shop"].sell()

        rows = json.loads(compare(cluster, "shop", "n1", "-o", "json").out)["rows"]
        found = {path: values for path, *values in rows}
        assert len(found.pop('["note"]')[1]) == 121
        assert found == {
            '["orders"]["order-999"]["seats"][1]': ["999", "-1"],
            '["by_id"][1]': ['"a"', '"b"'],
            '["groups"]["ann"]': ["(missing)", "[1]"],
            '["large"]': [str(10**30), str(10**30 + 1)],
            '["recent"][1]': ["(missing)", "2"],
        }
        assert compare(cluster, "shop", "n1").out.replace("\n", "").isprintable()
        for name, other in (("another", "n1"), ("unchanged", "n1"), ("shop", "n2")):
            assert compare(cluster, name, other).out.startswith("no difference in the snapshot")
        assert "client sql --node" in compare(cluster, "ledger", "n1").one_line_error()
        cluster.nodes[2].stop()
        assert "999" in compare(cluster, "shop", "n1").out
        assert 'no member "n2" responds' in compare(cluster, "shop", "n2").err


def test_snapshots_of_different_log_indexes_are_not_compared(tmp_path):
    with ObjectCluster(tmp_path, 3) as cluster:
        cluster.restart_all(shop=Shop)
        for n in range(5):  # Beside a large store, there are no early snapshots.
            cluster.nodes[0].set(str(n), "x" * (1 << 20))
        snapshot(cluster)
        cluster.objects[2]["shop"].sell()
        cluster.deploy(2, shop=Shop)  # Its stop takes a snapshot.
        cluster.await_ready(2)
        assert "run `client snapshot`, and retry" in compare(cluster, "shop", "n2").err
        snapshot(cluster)
        assert compare(cluster, "shop", "n2").out.startswith("no difference")


class Anything:
    def __init__(self):
        self.changes = 0

    @replicated
    def change(self):
        self.changes += 1


def test_values_that_look_equal_but_have_different_digests(tmp_path):
    pairs = {
        "maxlen": (deque([1], maxlen=5), deque([1], maxlen=6)),
        "unbounded": (deque(), deque(maxlen=1)),
        "default": (defaultdict(list), defaultdict(int)),
        "no_default": (defaultdict(None, a=1), defaultdict(int, a=1)),
        "nested": ([{"a": deque(maxlen=1)}], [{"a": deque(maxlen=2)}]),
        "kind": (Counter(a=1), OrderedDict(a=1)),
        "equal_keys": ({float("nan"): 1, float("nan"): 3}, {float("nan"): 2, float("nan"): 3}),
    }
    with ObjectCluster(tmp_path, 2, snapshot_mib=0) as cluster:
        cluster.restart_all(thing=Anything)
        cluster.objects[0]["thing"].change()
        for n in (0, 1):
            vars(latest(cluster.objects[n]["thing"])).update({name: it[n] for name, it in pairs.items()})
        snapshot(cluster)
        eventually(lambda: "copies_differ" in cluster.problems(0), "the nodes report a difference")
        rows = json.loads(compare(cluster, "thing", "n1", "-o", "json").out)["rows"]
    assert {path.split('"')[1] for path, *_ in rows} == pairs.keys()
    assert ['["maxlen"][maxlen]', "5", "6"] in rows
    assert ['["default"][default]', "[]", "0"] in rows
