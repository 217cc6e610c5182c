"""An operator takes an application under gunicorn on three hosts through the manual's emergencies.

The hosts are directories and ports. Each step quotes its instruction, or takes its command from the manual,
so the drill fails if the manual changes. A client writes all the time, like a load balancer's users.
"""

import itertools
import json
import re
import shlex
import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPException
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Http, Process, Unreachable, eventually
from raft_harness.cli import raft_server
from raft_harness.load import Worker, WorkerGroup
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.python_binding import environment
from raft_harness.web_servers import fetch, kill_group

BACKUPS = "operations/backup-and-recovery.md"
MEMBERSHIP = "operations/membership.md"
UPGRADES = "operations/upgrades.md"
OBJECTS = "libraries/python-objects.md"
REPAIRS = "operations/objects.md"

APPLICATION = """
import json
from raft_py import RaftNode, replicated
from raft_py.batteries import ReplCounter
from raft_py.database import Database

class Orders(Database):
    tables = "CREATE TABLE orders (id INTEGER PRIMARY KEY)"

    @replicated
    def place(self, id):
        self.db.execute("INSERT OR IGNORE INTO orders VALUES (?)", (id,))

    def ids(self):
        return [id for (id,) in self.db.execute("SELECT id FROM orders")]

class Prices:
    def __init__(self):
        self.of = {{}}

    @replicated
    def set(self, item, price):
        self.of[item] = price

    def discount(self, item):  # The mistake: it changes one replica, because it lacks @replicated.
        self.of[item] -= 1

    def get(self, item):
        return self.of[item]

objects = {{"orders": Orders(), "prices": Prices(), "coupons": ReplCounter()}}
shared = {{name: objects[name] for name in {names}}}
node = RaftNode({name!r}, {port}, peers={peers}, shared=shared, workers=True, request_timeout={timeout})
node.start()

def application(request, respond):
    name, method, *arguments = request["PATH_INFO"][1:].split("/")
    body = json.dumps(getattr(shared[name], method)(*map(int, arguments))).encode()
    respond("200 OK", [])
    return [body]
"""
FIRST_RELEASE = ["orders", "prices"]
SECOND_RELEASE = [*FIRST_RELEASE, "coupons"]


def manual(page: str, words: str) -> str:
    """Returns the words, after checking that the page has them."""
    text = " ".join((REPOSITORY / "docs" / page).read_text().split())
    assert words in text, f"{page} no longer says: {words}"
    return words


class Host:
    """A host with its own directory, node and web server."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name, self.directory = name, directory / name
        self.port, self.web_port = free_ports(2)
        self.address = f"127.0.0.1:{self.port}"
        self.server: Process | None = None
        self.directory.mkdir()

    def start(self, names: list[str], peers: dict[str, str]) -> Process:
        source = APPLICATION.format(names=names, name=self.name, port=self.port, peers=peers, timeout=TIMEOUT)
        (self.directory / "app.py").write_text(source)
        (log := self.directory / "log").unlink(missing_ok=True)
        options = f"app --workers 4 --bind 127.0.0.1:{self.web_port} --timeout {2 * TIMEOUT}".split()
        env = {**environment(), "HOME": str(self.directory), "PYTHONDONTWRITEBYTECODE": "1"}
        self.server = Process([sys.executable, "-m", "gunicorn", *options], log, self.directory, env)
        return self.server

    def refusal(self, names: list[str], peers: dict[str, str]) -> str:
        """Starts a server that must exit by itself, and returns its log."""
        server = self.start(names, peers)
        assert server.wait(2 * TIMEOUT) != 0
        self.kill()
        return server.output()

    def stop(self) -> None:
        assert self.server is not None
        self.server.send(signal.SIGTERM)
        assert self.server.wait(2 * TIMEOUT) == 0
        self.kill()

    def kill(self) -> None:
        server, self.server = self.server, None
        if server is not None:
            kill_group(server)
            print(f"--- {self.name}\n{server.output()}")

    def await_ready(self) -> None:
        def is_ready() -> bool:
            with suppress(Unreachable), closing(Http("127.0.0.1", self.port)) as http:
                return http.get("/readyz").status == 200
            return False

        eventually(is_ready, f"{self.name} is ready", 2 * TIMEOUT, 0.2)


class Customer(Worker):
    """Places orders on the hosts in turn. It tries the next host only if a server has not responded."""

    def __init__(self, hosts: list[Host], ids: Iterator[int]) -> None:
        super().__init__("the customer")
        self._hosts, self._ids = itertools.cycle(hosts), ids
        self.placed: list[int] = []

    def work(self) -> None:
        while not self._stop_requested.wait(0.05):
            order = next(self._ids)
            for host in itertools.islice(self._hosts, 3):
                with suppress(ConnectionError, HTTPException):
                    fetch(host.web_port, f"/orders/place/{order}")
                    break
            else:
                raise AssertionError(f"no host has accepted order {order}")
            self.placed.append(order)


class Site:
    """The three hosts, and the operator's terminal."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.hosts = [Host(f"node_{n}", directory) for n in range(3)]
        self.peers = {host.name: host.address for host in self.hosts}
        self.placed: list[int] = []
        self._ids = itertools.count()

    def run(self, command: str, directory: Path | None = None) -> str:
        """Runs a command that must succeed, and returns its output."""
        program, *arguments = shlex.split(command)
        assert program == "raft-server"
        env = {"RAFT_ENDPOINTS": ",".join(self.peers.values())}
        done = raft_server(*arguments, directory=directory or self.directory, env=env, timeout=2 * TIMEOUT)
        assert done.code == 0, done
        return done.out + done.err

    def problems(self) -> str:
        env = {"RAFT_ENDPOINTS": ",".join(self.peers.values())}
        return raft_server("client", "why", "--output", "json", env=env).out

    @contextmanager
    def serving(self) -> Iterator[None]:
        """No write may fail during the block, and writes succeed at its end."""
        customer = Customer(self.hosts, self._ids)
        with WorkerGroup([customer]):
            yield
            count = len(customer.placed)
            eventually(lambda: customer.error or len(customer.placed) > count + 6, "orders are placed")
        self.placed += customer.placed

    def take_down(self, host: Host) -> None:
        check = manual(MEMBERSHIP, "raft-server client safe-to-stop node_1").replace("node_1", host.name)
        eventually(lambda: self.run(check), f"it is safe to stop {host.name}", interval=0.2)
        manual(MEMBERSHIP, "Stop the node with SIGTERM. For an embedded node, stop the application.")
        host.stop()

    def bring_up(self, host: Host, names: list[str]) -> None:
        host.start(names, self.peers)
        manual(UPGRADES, "on each node's own port before you continue with the next host")
        host.await_ready()


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path)
    yield site
    for host in site.hosts:
        host.kill()


def add_an_object(site: Site) -> None:
    manual(OBJECTS, "Add it to `shared`, and deploy that with a [rolling restart]")
    for host in site.hosts:
        site.take_down(host)
        site.bring_up(host, SECOND_RELEASE)
    manual(OBJECTS, "The object accepts commands once all nodes have it.")
    assert fetch(site.hosts[0].web_port, "/coupons/inc") == 1


def roll_back_by_mistake(site: Site) -> None:
    host = site.hosts[1]
    site.take_down(host)
    log = host.refusal(FIRST_RELEASE, site.peers)
    assert "coupons, and this node does not: keep the object in the program" in log
    manual(UPGRADES, "Start that node with its previous code again.")
    site.bring_up(host, SECOND_RELEASE)
    assert fetch(host.web_port, "/coupons/get") == 1


def repair_a_replica(site: Site) -> None:
    right, wrong, _ = site.hosts
    fetch(right.web_port, "/prices/set/7/100")

    def query(host: Host, method: str) -> int:
        with closing(Http("127.0.0.1", host.port)) as http:
            return http.post("/api/query?on=prices", {"call": method, "args": [7]}).ok()["answer"]

    query(wrong, "discount")
    assert [query(host, "get") for host in site.hosts] == [100, 99, 100]
    snapshot = manual(UPGRADES, "raft-server client snapshot")
    # A node that is busy with another snapshot skips one.
    eventually(lambda: site.run(snapshot) and "copies_differ" in site.problems(), "it differs", interval=1)
    (advised,) = set(re.findall("`(client inspect .*?)`", site.problems()))
    compare = f"raft-server {advised}".replace("NAME", "prices").replace("NODE", right.name)
    table = eventually(lambda: site.run(compare.replace("OTHER", wrong.name)), "it compares", interval=1)
    assert table.splitlines()[1].split() == ['["of"][7]', "100", "99"]
    repair = manual(REPAIRS, "raft-server client repair-object NAME --from NODE")
    site.run(repair.replace("NAME", "prices").replace("NODE", right.name))
    assert [query(host, "get") for host in site.hosts] == [100] * 3
    eventually(lambda: "copies_differ" not in site.problems(), "the report ends", interval=0.2)


def restore_the_backup(site: Site) -> None:
    first = site.hosts[0]
    manual(BACKUPS, "**Restore the backup on one host only.**")
    shutil.copy(site.directory / "backup", first.directory)
    restore = manual(BACKUPS, "raft-server restore backup node_0 127.0.0.1:12000")
    advice = site.run(restore.replace("127.0.0.1:12000", first.address), first.directory)
    assert "Stop all old nodes" in advice
    assert f"peers={json.dumps({first.name: first.address})}" in advice

    manual(BACKUPS, "**Start all nodes with their usual settings,** in any order.")
    for host in site.hosts:
        host.start(SECOND_RELEASE, site.peers)
    probe = manual(BACKUPS, "raft-server client probe ready --endpoints localhost:12000")
    for host in site.hosts:
        host.await_ready()
        site.run(probe.replace("localhost:12000", host.address))
    manual(BACKUPS, "The restore is complete when all nodes are ready, and are voters")
    members = manual(BACKUPS, "raft-server client members list")
    eventually(lambda: site.run(members).count(" voter  ") == 3, "all vote", 2 * TIMEOUT, 0.5)


@pytest.mark.long
@pytest.mark.deadline(900)
def test_each_step_works_or_stops_with_its_cause(site: Site) -> None:
    for host in site.hosts:
        host.start(FIRST_RELEASE, site.peers)
    for host in site.hosts:
        host.await_ready()
    for step in (add_an_object, roll_back_by_mistake, repair_a_replica):
        with site.serving():
            step(site)
    before_backup = set(site.placed)
    with site.serving():
        site.run(manual(BACKUPS, "raft-server backup --output backup"))
    assert fetch(site.hosts[2].web_port, "/orders/ids") == site.placed

    for host in site.hosts:
        host.kill()
        shutil.rmtree(host.directory / "raft-data")
    restore_the_backup(site)

    for host in site.hosts:
        assert before_backup <= set(fetch(host.web_port, "/orders/ids")) < set(site.placed)
        assert [fetch(host.web_port, path) for path in ("/coupons/get", "/prices/get/7")] == [1, 100]
    with site.serving():
        site.take_down(site.hosts[0])
