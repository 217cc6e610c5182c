"""An object that the state references twice is still one object after a restore."""

import heapq
from collections import defaultdict, deque
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from pydantic import BaseModel
from raft_harness.object_cluster import ObjectCluster
from raft_py import latest, replicated
from raft_py._objects.machine_host import MachineHost
from raft_py.testing import simulate

NO_TAGS: list[str] = []


@dataclass
class Job:
    tags: Any = field(default_factory=lambda: NO_TAGS)
    runs: int = 0


@dataclass(frozen=True)
class Frozen:
    item: Any


class Model(BaseModel):
    item: Any


class Scheduler:
    def __init__(self) -> None:
        self.jobs: Any = {0: Job()}
        self.due: Any = [(0, self.jobs[0])]

    @replicated
    def step(self) -> int:
        number = len(self.jobs)
        heapq.heappush(self.due, (number, self.jobs.setdefault(number, Job())))
        heapq.heappop(self.due)[1].runs += 1
        return sum(job.runs for job in self.jobs.values())


def test_an_index_and_a_heap_share_their_jobs_across_restarts(tmp_path: Path) -> None:
    with ObjectCluster(tmp_path, 1) as cluster:
        node = cluster.deploy(0, it=Scheduler)
        node.stop()
        node.start()
        for total in (1, 2, 3):
            assert latest(cluster.objects[0]["it"]).step() == total
            cluster.nodes[0].snapshot()
            cluster.deploy(0, it=Scheduler)


@pytest.mark.full
def test_a_simulation_accepts_shared_references_and_constants() -> None:
    simulate(Scheduler, lambda _: {"call": "step"}, seeds=2)


@pytest.mark.parametrize("item", [[1], {"a": 1}, {1}, deque([1]), Job([]), Model(item=1)], ids=repr)
def test_every_container_keeps_its_reference(item: Any) -> None:
    one, other = Scheduler(), Scheduler()
    host = MachineHost(one)
    host.level_raised(6)
    one.due = {(1, "a"): Frozen(item), float("nan"): item}
    one.jobs = [((item,),), deque([item]), defaultdict(list, a=item), Job(item), Model(item=item), [], []]
    MachineHost(other).restore(host.snapshot())
    nested, queue, mapping, job, model, empty, also_empty = other.jobs
    found = [other.due[1, "a"].item, nested[0][0], queue[0], mapping["a"], job.tags, model.item]
    assert len(set(map(id, found))) == 1
    assert (found[0], len(other.due)) == (item, 2)
    assert empty is not also_empty


def test_snapshots_keep_the_released_format_before_cluster_version_6() -> None:
    assert MachineHost(Scheduler()).snapshot().startswith(b'[0,{"due":')
