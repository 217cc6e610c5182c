"""Programs of both releases share a job queue, a Celery queue and a lock during a rolling upgrade, while they
and the nodes are killed."""

import itertools
import random
from pathlib import Path

import pytest
from raft_harness import Cluster, Process, eventually
from raft_harness.celery_site import Site
from raft_harness.cluster import if_reachable
from raft_harness.releases import PREVIOUS_CLUSTER_VERSION, previous_package, previous_server
from raft_harness.seeds import seed
from raft_harness.web_servers import kill_group
from raft_py import Queue, QueueCounts, RaftClient

PATIENCE = 180
NEW_CLUSTER_VERSION = 10
CELERY_SETTINGS = (
    "task_acks_late=True, task_reject_on_worker_lost=True, broker_transport_options={'claim_ttl': 5}"
)
# Each script defines `step`, which records what the cluster has confirmed.
SCRIPT = """
import os, random, sys, time, uuid
import tasks
from kombu.exceptions import OperationalError
from raft_py import Key, Lock, Queue, RaftClient, RaftError

client = RaftClient(os.environ["ENDPOINTS"].split(","), timeout=30)
queue = Queue(client, "jobs", ttl=5, max_attempts=None)
choose = random.Random(os.environ["SEED"])
{step}
while True:
    try:
        step()
        tasks.record("step", sys.argv[1])
    except (RaftError, OperationalError):
        pass
    time.sleep(0.01)
"""
STEPS = {
    "producer": """
def step():
    time.sleep(0.2)
    names = [uuid.uuid4().hex for _ in range(choose.choice([1, 1, 3]))]
    delay = choose.choice([0, 0, 0.5])
    ids = queue.put_many(names, delay=delay) if names[1:] else [queue.put(names[0], delay=delay)]
    for name, job_id in zip(names, ids):
        tasks.record("put", [name, job_id])
""",
    "consumer": """
def step():
    with queue.claim() as job:
        time.sleep(choose.random() / 5)
        if choose.random() < 0.1:
            job.release()
        else:
            job.ack([Key(f"done/{job.value}").increment()])
""",
    "sender": """
def step():
    time.sleep(0.2)
    name = uuid.uuid4().hex
    tasks.run.apply_async([name], countdown=choose.choice([None, None, 0.5]), priority=choose.randrange(10))
    tasks.record("sent", name)
""",
    # The processes of a host share the monotonic clock. The lock was held between the two times.
    "holder": """
def step():
    time.sleep(choose.random() / 4)
    with Lock(client, "lock", ttl=5) as lock:
        start = time.monotonic()
        time.sleep(choose.random() / 4)
        end = time.monotonic()
        if lock.is_held:
            tasks.record("held", [start, end, lock.token])
""",
}
ROLES = [*STEPS, "worker"]


class Programs:
    """One process of each release in each role."""

    def __init__(self, site: Site, endpoints: str) -> None:
        self._site = site
        self._endpoints = endpoints
        self._choose = random.Random(seed())
        self._processes: dict[str, Process] = {}
        for release, role in itertools.product(("old", "new"), ROLES):
            self._start(f"{release}-{role}")

    def _start(self, name: str) -> None:
        release, role = name.split("-")
        env = {"ENDPOINTS": self._endpoints, "SEED": str(self._choose.random())}
        if release == "old":
            env["PYTHONPATH"] = str(previous_package())
        if role == "worker":
            process = self._site.start(name, "worker", "-c", "1", "-n", name, "--without-mingle", **env)
        else:
            process = self._site.run_script(SCRIPT.format(step=STEPS[role]), name, **env)
        self._processes[name] = process

    def kill_one_of_each_role(self) -> None:
        """Their successors start at once."""
        for role in ROLES:
            name = f"{self._choose.choice(['old', 'new'])}-{role}"
            kill_group(self._processes[name])
            self._start(name)

    def stop(self, *roles: str) -> None:
        for release, role in itertools.product(("old", "new"), roles):
            kill_group(self._processes.pop(f"{release}-{role}"))

    def wait_for_progress(self) -> None:
        def steps(name: str) -> int:
            assert self._processes[name].running, self._processes[name].output()
            return self._site.counts("task_received" if name.endswith("worker") else "step")[name]

        goals = {name: steps(name) + 5 for name in self._processes}
        for name, goal in goals.items():
            eventually(lambda name=name, goal=goal: steps(name) >= goal, f"{name} works", PATIENCE, 0.2)


def wait_for_cluster_version(cluster: Cluster, version: int) -> None:
    def has_version() -> bool:
        return all(node.status()["level"] == version for node in cluster)

    eventually(lambda: if_reachable(has_version), f"the cluster version is {version}", PATIENCE)


def check_jobs(site: Site, client: RaftClient) -> None:
    queue = Queue(client, "jobs")
    eventually(lambda: queue.counts() == QueueCounts(0, 0, 0, 0), "all jobs are done", PATIENCE, 0.2)
    names, ids = zip(*(job for job, _ in site.records("put")), strict=True)
    effects = {item.key.removeprefix("done/"): item.value for item in client.items("done/")}
    assert set(names) - effects.keys() == set()
    assert set(effects.values()) == {1}
    assert len(set(ids)) == len(ids)


def check_tasks(site: Site, client: RaftClient) -> None:
    """A task runs again if its worker is killed."""
    eventually(lambda: not client.keys("celery/queues/celery/items/"), "all tasks are done", PATIENCE, 0.2)
    assert site.counts("sent").keys() - site.counts("run").keys() == set()


def check_lock(site: Site) -> None:
    holds = sorted(hold for hold, _ in site.records("held"))
    assert len(holds) > 20
    for (_, end, token), (next_start, _, next_token) in itertools.pairwise(holds):
        assert end < next_start
        assert token < next_token


@pytest.mark.long
@pytest.mark.deadline(4000)
def test_no_job_is_lost_and_no_lock_has_two_holders(tmp_path: Path) -> None:
    with Cluster(tmp_path / "nodes") as cluster:
        for node in cluster:
            node.binary = previous_server()
        cluster.start(PATIENCE)
        with (
            Site(tmp_path / "site", f"raft://{cluster.endpoints}", CELERY_SETTINGS) as site,
            RaftClient(cluster.endpoints.split(","), timeout=PATIENCE) as client,
        ):
            programs = Programs(site, cluster.endpoints)
            programs.wait_for_progress()
            for node in cluster:
                wait_for_cluster_version(cluster, PREVIOUS_CLUSTER_VERSION)
                programs.kill_one_of_each_role()
                programs.wait_for_progress()
                node.kill()
                node.binary = None
                node.start().wait_healthy(PATIENCE)
                programs.wait_for_progress()
            wait_for_cluster_version(cluster, NEW_CLUSTER_VERSION)
            for node in cluster:
                node.kill()
                programs.kill_one_of_each_role()
                programs.wait_for_progress()
                node.start().wait_healthy(PATIENCE)
            programs.stop("producer", "sender", "holder")
            check_jobs(site, client)
            check_tasks(site, client)
            check_lock(site)
