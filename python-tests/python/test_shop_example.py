"""examples/python/shop under load, through reloads, killed workers and the loss of a host."""

import json
import os
import signal
import time
from http.client import HTTPException
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Process, eventually
from raft_harness.procfs import children
from raft_harness.shop import HOSTS, ShopHosts, gunicorn
from raft_harness.web_servers import fetch, first_response, hosting_process, kill_group
from raft_py import Queue, RaftClient

ROUNDS = int(os.environ.get("RAFT_ROUNDS", "1"))


class Shop(ShopHosts):
    """Three hosts. Each has one customer, so a killed worker can fail at most one request."""

    def __init__(self, directory: Path, options: list[str]) -> None:
        super().__init__(directory)
        self.options = options
        self.servers = {host: self.start(host) for host in HOSTS}
        self.placed = dict.fromkeys(HOSTS, 0)
        self.may_fail = dict.fromkeys(HOSTS, 0.0)
        self.unexpected: list[str] = []

    def start(self, host: str) -> Process:
        env = {"NODE": host, "PEERS": json.dumps(self.peers), "HOME": str(self.directory)}
        command = gunicorn(self.ports[host], "--timeout=120", "--graceful-timeout=120", *self.options)
        return Process(command, self.directory / f"{host}.log", self.directory, env)

    def place_orders(self, host: str) -> None:
        """Retries an order until it succeeds."""
        while not self.is_over.wait(0.1):
            number = self.placed[host] + 1
            try:
                charged = fetch(self.ports[host], f"/orders/{host}{number}?amount={number}", "PUT")
                assert charged == {"charged": number}
                self.placed[host] = number
            except (OSError, HTTPException, AssertionError) as error:
                self.may_fail[host] -= 1
                if self.may_fail[host] < 0 or isinstance(error, AssertionError):
                    self.unexpected.append(f"{time.strftime('%T')} {host}{number}: {error!r}")

    def wait_for_orders(self, hosts: str = HOSTS) -> None:
        before = self.placed.copy()
        eventually(lambda: all(self.placed[it] >= before[it] + 3 for it in hosts), "orders succeed", 120)
        self.may_fail.update(dict.fromkeys(hosts, 0))

    def workers(self, host: str) -> set[int]:
        return set(children(self.servers[host].pid))

    def reload(self, hosts: str) -> None:
        old = {host: self.workers(host) for host in hosts}
        for host in hosts:
            self.servers[host].send(signal.SIGHUP)
        eventually(lambda: not any(old[it] & self.workers(it) for it in hosts), "old workers exit", 180)
        self.wait_for_orders()

    def wait_for_takeover(self, host: str, killed: int | None = None) -> int:
        """Returns the process that hosts the node."""

        def hosting() -> int:
            process = hosting_process(self.directory / "raft-data" / host)
            assert process in {self.servers[host].pid, *self.workers(host)} - {killed}
            return process

        return eventually(hosting, f"a process hosts {host}", 120)

    def kill_hosting_worker(self, host: str) -> None:
        # With --preload, the master takes over if the workers are slow. It stops the node at its next fork.
        while (worker := self.wait_for_takeover(host)) == self.servers[host].pid:
            self.reload(host)
        self.may_fail[host] = 1
        os.kill(worker, signal.SIGKILL)
        self.wait_for_takeover(host, killed=worker)
        self.wait_for_orders()

    def lose(self, host: str) -> None:
        self.may_fail[host] = float("inf")
        kill_group(self.servers[host])
        self.wait_for_orders(HOSTS.replace(host, ""))
        self.servers[host] = self.start(host)
        self.wait_for_orders()

    def check_results(self) -> None:
        port, count = self.ports["a"], sum(self.placed.values())
        assert not self.unexpected
        with RaftClient(list(self.peers.values()), timeout=TIMEOUT) as client:
            eventually(lambda: not client.keys("shipments/items/"), "every job completes", 120, 0.2)
            assert not Queue(client, "shipments").failed()
            revenue = sum(n * (n + 1) // 2 for n in self.placed.values())
            totals = {"orders": count, "revenue": revenue, "shipped": count}
            assert fetch(port).items() >= totals.items()
            eventually(lambda: totals in [it.value for it in client.items("reports/")], "a report", 120, 0.2)
        fetch(self.ports["b"], "/flags/sale?enabled=true", "PUT")
        eventually(lambda: fetch(port)["flags"] == {"flags/sale": True}, "the flag arrives")
        assert not [host for host, server in self.servers.items() if "Traceback" in server.output()]
        print(f"{count} orders, with exact totals")


@pytest.mark.deadline(900 * ROUNDS)
@pytest.mark.parametrize(
    ("options", "targets"),
    [
        pytest.param("--preload", "a", marks=pytest.mark.full, id="short"),
        *(
            pytest.param(options, HOSTS * ROUNDS, marks=pytest.mark.long, id=options or "default")
            for options in ("", "--preload", "--max-requests=15", "--preload --max-requests=15")
        ),
    ],
)
@pytest.mark.full
def test_only_requests_in_killed_processes_fail(options: str, targets: str, tmp_path: Path) -> None:
    with Shop(tmp_path, options.split()) as shop:
        for port in shop.ports.values():
            first_response(port)
        with shop.under_load():
            for host in targets:
                shop.reload(host)
            shop.reload(HOSTS)
            for host in targets:
                shop.kill_hosting_worker(host)
                shop.lose(host)
        shop.check_results()
