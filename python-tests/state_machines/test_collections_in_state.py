"""The containers of `collections` in the state of a replicated class."""

import gc
import itertools
from collections import Counter, OrderedDict, defaultdict, deque
from pathlib import Path
from typing import Any

import pytest
from raft_harness.object_cluster import ObjectCluster
from raft_harness.python_binding import solo
from raft_py import latest, replicated
from raft_py._objects.machine_host import MachineHost
from raft_py.testing import simulate

NUMBERS = itertools.count()


class Visits:
    def __init__(self) -> None:
        self.by_page: Any = defaultdict(lambda: defaultdict(int))
        self.trail: Any = defaultdict(lambda: deque(maxlen=2))
        self.credit: Any = defaultdict(lambda: 10)
        self.totals: Any = Counter()
        self.recent: Any = OrderedDict()

    @replicated
    def visit(self, page: int, user: str) -> Any:
        self.by_page[page][user] += 1
        self.trail[user].append(page)
        self.credit[user] -= 1
        self.totals[page] += 1
        self.recent[page] = user
        self.recent.move_to_end(page)
        return self.trail[user]

    def count(self, page: int, user: str) -> int:
        return self.by_page[page][user]


def test_they_behave_as_in_plain_python_across_restarts_but_reads_insert_nothing(tmp_path: Path) -> None:
    plain = Visits()
    with ObjectCluster(tmp_path, 1) as cluster:
        for user in ("ann", "bob"):
            node, visits = cluster.deploy(0, visits=Visits), cluster.objects[0]["visits"]
            for page, name in itertools.product((1, 2, 3, 1), (user, "ann")):
                assert repr(visits.visit(page, name)) == repr(Visits.visit.__wrapped__(plain, page, name))
            assert (
                visits.count(1, "eve") == node.query({"call": "count", "args": [9, "eve"]}, on="visits") == 0
            )
            assert vars(latest(visits)) == vars(plain)
            node.snapshot()


@pytest.mark.full
@pytest.mark.parametrize("workers", [False, True])
def test_a_read_inserts_nothing_although_the_program_has_the_initial_value(
    tmp_path: Path, workers: bool
) -> None:
    class Pages(Visits):
        def pages(self) -> dict[int, list[str]]:
            return {page: list(users) for page, users in self.by_page.items()}

    initial = (visits := Pages()).by_page
    initial[1]["bob"] = 1
    with solo(shared={"visits": visits}, data_dir=tmp_path, workers=workers):
        visits.visit(1, "ann")
        assert (visits.count(9, "eve"), visits.count(1, "eve"), visits.pages()) == (0, 0, {1: ["bob", "ann"]})


@pytest.mark.full
def test_restored_replicas_have_the_same_snapshots() -> None:
    simulate(Visits, lambda random: {"call": "visit", "args": [random.randrange(50), "ann"]}, seeds=2)


@pytest.mark.parametrize("factory", [NUMBERS.__next__, lambda: next(NUMBERS), object])
def test_a_factory_that_cannot_be_restored_is_refused(factory: Any) -> None:
    visits = Visits()
    visits.credit = defaultdict(factory)
    with pytest.raises(TypeError, match=r"cannot be replicated.*credit"):
        MachineHost(visits)


@pytest.mark.full
def test_results_before_cluster_version_6_replay_as_they_ran() -> None:
    (result,) = MachineHost(Visits()).apply([(1, b'{"call":"visit","args":[1,"ann"]}')])
    assert b"the command was applied, but the answer of apply has the type deque" in result


@pytest.mark.parametrize("is_held", [False, True])
def test_a_start_searches_for_references_at_most_once(monkeypatch: pytest.MonkeyPatch, is_held: bool) -> None:
    parts, get_referents, visits = {"a": Visits(), "b": Visits()}, gc.get_referents, []
    _held = [part.by_page for part in parts.values() if is_held]

    def visit(value: object) -> list[Any]:
        visits.append(value is parts["a"])
        return get_referents(value)

    monkeypatch.setattr(gc, "get_referents", visit)
    MachineHost(parts)
    assert sum(visits) == is_held
    assert [(part.by_page["x"], len(part.by_page)) for part in parts.values()] == [({}, 0)] * 2
