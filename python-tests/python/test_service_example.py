"""examples/python/service.py through a slow start, the loss of the leader, an outage and a shutdown."""

import json
import re
import signal
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPException

import pytest
from raft_harness import TIMEOUT, Cluster, Node, Process, eventually
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.web_servers import fetch, first_response
from raft_py import Election, Queue, RaftClient

EXAMPLES = REPOSITORY / "examples/python"
TTL = 10
START_INTERVAL = 20


class Service:
    """One instance for each node of a cluster. It embeds that node, or is the client of a server."""

    def __init__(self, cluster: Cluster, *, embeds: bool) -> None:
        self.cluster = cluster
        self.embeds = embeds
        self.ports = dict(zip(cluster, free_ports(len(cluster)), strict=True))
        self.instances: dict[Node, Process] = {}
        self.flags: list[str] = []
        """The flags that were set, in order."""
        self.first_flags: dict[Node, int] = {}
        """How many flags were set when each instance was first seen registered."""
        self.is_over = threading.Event()
        self._starts = 0

    def start(self, node: Node) -> None:
        if not self.embeds:
            node.start()
        peers = json.dumps({it.node_id: it.address for it in self.cluster})
        env = {"NODE": node.node_id, "PEERS": peers, "RAFT_CLIENT_ONLY": str(not self.embeds)}
        options = "--app-dir", EXAMPLES, "--port", str(self.ports[node]), "--no-access-log"
        self.first_flags.pop(node, None)
        self._starts += 1
        log = self.cluster.directory / f"instance-{self._starts}.log"
        command = [sys.executable, "-B", "-m", "uvicorn", "service:app", *options]
        self.instances[node] = Process(command, log, self.cluster.directory, env)

    def kill(self, node: Node) -> None:
        self.instances[node].kill()
        if not self.embeds:
            node.kill()

    def interrupt_all_nodes(self, seconds: float) -> None:
        """An embedded node stops only together with its instance."""
        if self.embeds:
            self._signal_all(signal.SIGSTOP)
            time.sleep(seconds)
            self._signal_all(signal.SIGCONT)
            return
        for node in self.cluster:
            node.stop()
        time.sleep(seconds)
        self.cluster.start()

    def _signal_all(self, number: signal.Signals) -> None:
        for instance in self.instances.values():
            instance.send(number)

    def name(self, node: Node) -> str:
        return f"{node.node_id}/{self.instances[node].pid}"

    def set_flags(self) -> None:
        """Sets one flag after another, each at any instance that responds."""
        while not self.is_over.is_set():
            for port in self.ports.values():
                flag = f"f{len(self.flags)}"
                with suppress(OSError, HTTPException, AssertionError):
                    fetch(port, f"/flags/{flag}?enabled=true", "PUT")
                    self.flags.append(f"flags/{flag}")
                time.sleep(0.1)

    def logged_flags(self, node: Node) -> list[str]:
        """A retried request can set a flag twice."""
        return list(dict.fromkeys(re.findall(r"(flags/\w+) is now True", self.instances[node].output())))

    def wait_until_registered(self) -> None:
        keys = sorted(f"instances/{self.name(node)}" for node in self.cluster)
        for port in self.ports.values():
            eventually(lambda port=port: first_response(port)["instances"] == keys, "all are registered", 120)
        for node in self.cluster:
            self.first_flags.setdefault(node, len(self.flags))


@pytest.fixture(params=["embedded", "servers"])
def service(request: pytest.FixtureRequest, make_cluster) -> Iterator[Service]:
    service = Service(make_cluster(3), embeds=request.param == "embedded")
    yield service
    service.is_over.set()
    for instance in service.instances.values():
        instance.kill()


def reports(client: RaftClient) -> dict[int, dict]:
    items = list(client.items("reports/"))
    assert [item.key for item in items if item.version > 1] == [], "these ticks had several jobs"
    return {int(item.key.removeprefix("reports/")): item.value for item in items}


def wait_until_current(client: RaftClient) -> None:
    """Waits until every tick up to now has its report."""
    now = int(time.time())
    eventually(lambda: now in reports(client), "the jobs have caught up", 120, 0.2)
    ticks = set(range(min(reports(client)), now))
    eventually(lambda: ticks <= reports(client).keys(), "no tick is missing", 120, 0.2)


def survive_faults(service: Service, client: RaftClient) -> None:
    leader = service.cluster.by_id(eventually(lambda: client.status()["leader_id"], "there is a leader"))
    scheduler = eventually(Election(client, "scheduler").leader, "there is a scheduler")
    killed = {leader, service.cluster.by_id(scheduler.partition("/")[0])}
    for node in killed:
        service.kill(node)
        wait_until_current(client)
        service.start(node)
        service.wait_until_registered()
    service.interrupt_all_nodes(1.5 * TTL)
    time.sleep(2.5 * TTL)  # A lease that is no longer renewed expires, after its grace period.
    service.wait_until_registered()
    wait_until_current(client)


def check_flags(service: Service) -> None:
    for node, port in service.ports.items():
        eventually(lambda node=node: service.flags[-1] in service.logged_flags(node), "it has the last flag")
        logged = [flag for flag in service.logged_flags(node) if flag in service.flags]
        assert logged == service.flags[-len(logged) :]
        assert len(service.flags) - len(logged) <= service.first_flags[node] + 1  # One was in flight.
        eventually(lambda port=port: fetch(port)["flags"].keys() >= set(service.flags), "it has all flags")


def shut_down_during_a_job(service: Service, client: RaftClient) -> None:
    node = service.cluster[0]
    instance = service.instances[node]
    since = instance.log.stat().st_size
    working = eventually(lambda: re.search(r"working on tick (\d+)", instance.output(since)), "it has a job")
    instance.send(signal.SIGTERM)
    instance.wait()
    assert "Application shutdown complete" in instance.output(since)
    assert reports(client)[int(working[1])] == {"instance": service.name(node), "attempt": 1}
    assert f"instances/{service.name(node)}" not in client


@pytest.mark.long
@pytest.mark.deadline(900)
def test_the_service_loses_no_registration_flag_or_tick(service: Service) -> None:
    first, *others = service.cluster
    service.start(first)
    for node in others:
        time.sleep(START_INTERVAL)
        service.start(node)
    service.wait_until_registered()
    endpoints = [node.address for node in service.cluster]
    with RaftClient(endpoints, timeout=TIMEOUT) as client, ThreadPoolExecutor(1) as pool:
        setting = pool.submit(service.set_flags)
        try:
            survive_faults(service, client)
        finally:
            service.is_over.set()
        setting.result()
        check_flags(service)
        shut_down_during_a_job(service, client)
        wait_until_current(client)
        assert Queue(client, "ticks").counts().failed == 0
    for instance in service.instances.values():
        assert "Traceback" not in instance.output()
