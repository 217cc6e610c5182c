"""Workers in Python, Rust, C, HTTP and the shell share a queue, while they and the nodes are killed."""

import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, MakeCluster, Process, eventually
from raft_harness.cli import client_command
from raft_harness.job_agents import Agent, AgentExited, CallFailed
from raft_harness.seeds import seed
from raft_py import Queue, QueueCounts, RaftClient

AGENTS = ("python", "rust", "c", "http")
TTL_MS = 4000
MAX_ATTEMPTS = 1000
JOBS_PER_ROUND = 20
SCRIPT = 'read n; sleep 0.05; echo "$n cli $RAFT_JOB_ATTEMPT"'


class Worker:
    """Runs an agent, and starts it again after each kill. A job's result names its value and its worker."""

    def __init__(self, interface: str, endpoints: str, directory: Path) -> None:
        self.start = lambda: Agent(interface, endpoints, directory)
        self.agent = self.start()
        self.is_stopping = False
        self.restarting = threading.Lock()
        self.acknowledged: list[tuple[str, str]] = []
        self.refused: list[tuple[str, str]] = []

    def run(self) -> None:
        while True:
            with self.agent, suppress(AgentExited):
                while True:
                    with suppress(CallFailed):
                        self.work()
            with self.restarting:
                if self.is_stopping:
                    return
                self.agent = self.start()

    def work(self) -> None:
        job = self.agent.claim("jobs", TTL_MS, MAX_ATTEMPTS)
        self.agent.report("half")
        time.sleep(0.05)
        result = f"{job['value']} {self.agent.interface} {job['attempt']}"
        is_held = self.agent.ack(result, counter=f"effects/{job['value']}")
        (self.acknowledged if is_held else self.refused).append((job["id"], result))

    def kill(self, is_final: bool = False) -> None:
        with self.restarting:
            self.is_stopping = is_final
            self.agent.process.kill()


def results_by(client: RaftClient, interface: str) -> int:
    return sum(f" {interface} " in item.value for item in client.items("jobs/results/"))


def check_results(client: RaftClient, results: dict[str, str], workers: list[Worker]) -> None:
    assert [int(result.split()[0]) for result in results.values()] == list(range(len(results)))
    # A second acknowledgement would have written the result again, and incremented the counter.
    stored = client.items("jobs/results/")
    assert [(item.key, item.value, item.version) for item in stored] == [
        (f"jobs/results/{job_id}", result, 1) for job_id, result in results.items()
    ]
    with_effect = {f"effects/{result.split()[0]}": 1 for result in results.values() if "cli" not in result}
    assert {item.key: item.value for item in client.items("effects/")} == with_effect
    assert not [it for worker in workers for it in worker.acknowledged if it not in results.items()]
    assert not [it for worker in workers for it in worker.refused if it in results.items()]


@pytest.mark.deadline(4000)
@pytest.mark.parametrize(
    "rounds", [pytest.param(5, marks=pytest.mark.full), pytest.param(50, marks=pytest.mark.long)]
)
def test_each_job_is_acknowledged_once_and_its_result_arrives(
    make_cluster: MakeCluster, tmp_path: Path, rounds: int
) -> None:
    choose = random.Random(seed())
    cluster = make_cluster(3).start()
    options = [f"--ttl={TTL_MS}ms", "--max-attempts=unlimited", "--keep-result=1h"]
    work = [*client_command(cluster.endpoints), "queue", "work", "jobs", *options, "--", "sh", "-c", SCRIPT]
    with RaftClient(cluster.endpoints.split(","), timeout=TIMEOUT) as client, ThreadPoolExecutor(64) as pool:
        queue = Queue(client, "jobs")
        ids = queue.put_many(range(len(AGENTS)))
        # The later kills come at random moments. These are certain to leave claims behind.
        for interface in AGENTS:
            with Agent(interface, cluster.endpoints, tmp_path) as agent:
                agent.claim("jobs", TTL_MS)
        shell = Process(work, tmp_path / "shell.log")
        workers = [Worker(interface, cluster.endpoints, tmp_path) for interface in AGENTS]
        running = [pool.submit(worker.run) for worker in workers]
        arriving = [pool.submit(queue.result, job_id, 5 * TIMEOUT) for job_id in ids]

        def add_jobs() -> None:
            new = queue.put_many(range(len(ids), len(ids) + JOBS_PER_ROUND))
            ids.extend(new)
            arriving.extend(pool.submit(queue.result, job_id, 5 * TIMEOUT) for job_id in new)

        try:
            for number in range(rounds):
                victim = (*AGENTS, "cli")[number % 5]
                # The victim is at work, so that it probably holds a job.
                before = results_by(client, victim)
                while results_by(client, victim) == before:
                    assert len(ids) < 100 * rounds * JOBS_PER_ROUND, f"{victim} finishes no job"
                    if not queue.counts().waiting:
                        add_jobs()
                    time.sleep(0.05)
                add_jobs()
                node = cluster.wait_for_leader() if number % 2 == 0 else choose.choice(cluster.nodes)
                time.sleep(choose.random() / 10)
                if victim == "cli":
                    shell.kill()
                    shell = Process(work, tmp_path / "shell.log")
                else:
                    workers[AGENTS.index(victim)].kill()
                node.kill()
                add_jobs()
                node.start().wait_healthy()
            results = dict(zip(ids, (it.result() for it in arriving), strict=True))
            assert shell.running, shell.output()
        finally:
            shell.kill()
            for worker in workers:
                worker.kill(is_final=True)
            for future in arriving:
                future.cancel()
        for future in running:
            future.result()

        check_results(client, results, workers)
        assert int(results[ids[0]].split()[2]) > 1
        eventually(lambda: queue.counts() == QueueCounts(0, 0, 0, 0), "the queue is empty")
