"""Follows docs/getting-started/three-hosts.md as printed, with a network namespace for each host."""

import itertools
import os
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest
from raft_harness import MakeCluster, Process, eventually, server_binary
from raft_harness.c_toolchain import require_tools
from raft_harness.doc_runner import FILE, blocks, matches
from raft_harness.namespaces import NamespaceCluster, NamespaceNode, inside, run, unavailable_reason
from raft_harness.process import REPOSITORY
from raft_harness.web_servers import hosting_process, kill_group

BLOCKS = blocks(REPOSITORY / "docs/getting-started/three-hosts.md")
ADDRESSES = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}
LIMIT = 20
QUEUE = "celery/queues/celery"
SESSION_SECONDS = 75
RECYCLE_WORKERS = "--max-requests 100 --max-requests-jitter 20"
CLEARING_TEST = """
from django.core.cache import caches
from django.test import SimpleTestCase

class Test(SimpleTestCase):
    def test_clear(self):
        caches["sessions"].clear()
"""

pytestmark = [
    pytest.mark.long,
    pytest.mark.deadline(900),
    pytest.mark.skipif(unavailable_reason() is not None, reason=str(unavailable_reason())),
]


def printed(title: str, language: str) -> list[list[str]]:
    return [block.lines for block in BLOCKS if (block.title, block.language) == (title, language)]


class Computer:
    """A network namespace with a copy of the project."""

    def __init__(self, namespace: str, project: Path, env: dict[str, str]) -> None:
        self.namespace, self.project, self.env = namespace, project, dict(env)
        self.programs: list[Process] = []

    def _command(self, line: str) -> list[str]:
        return ["ip", "netns", "exec", self.namespace, "bash", "-c", line]

    def run(self, line: str) -> str:
        if line.startswith("export "):
            self.env.update(assignment.split("=") for assignment in line.split()[1:])
            return ""
        options = {"cwd": self.project, "env": self.env, "timeout": 120, "text": True}
        done = subprocess.run(self._command(line), capture_output=True, check=False, **options)
        assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
        return done.stdout

    def follow(self, lines: list[str]) -> None:
        """Runs the `$` lines, and compares their output. Like a reader, it repeats only those that read."""
        for step in "\n".join(["", *lines]).split("\n$ ")[1:]:
            command, *shown = step.split("\n")

            def attempt(command: str = command, shown: list[str] = shown) -> bool:
                output = self.run(command).splitlines()
                assert matches(shown, output), (command, output)
                return True

            assert eventually(attempt, command, 90, 0.5) if command.startswith("raft-server") else attempt()

    def start(self, line: str) -> None:
        self.programs.append(Process(self._command(line), self.project / "log", self.project, self.env))
        if "gunicorn" in line:
            eventually(lambda: self.run("curl -s localhost:8000"), "gunicorn responds", 120, 0.5)

    def kill(self) -> None:
        while self.programs:
            kill_group(self.programs.pop())

    def stop(self) -> None:
        """Stops the programs gracefully."""
        for program in self.programs:
            program.send(signal.SIGTERM)
            assert program.wait(120) == 0
        self.kill()

    def set_link(self, state: str) -> None:
        run("ip", "-n", self.namespace, "link", "set", "eth0", state)

    def log(self) -> str:
        return (self.project / "log").read_text() if (self.project / "log").exists() else ""

    def post(self, host: str, path: str, form: str = "", cookie: str = "") -> tuple[int, str]:
        """Returns the status and the cookie of the response."""
        headers = {"Host": "mysite.example", "Content-Type": "application/x-www-form-urlencoded"}
        with inside(self.namespace), closing(HTTPConnection(ADDRESSES[host], 8000, timeout=90)) as connection:
            connection.request("POST", path, form, {**headers, "Cookie": cookie})
            response = connection.getresponse()
            response.read()
        return response.status, response.getheader("Set-Cookie", "").partition(";")[0]

    def login(self, host: str, form: str) -> str:
        status, cookie = self.post(host, "/login", form)
        assert status == 200
        return cookie

    def order(self, hosts: str, cookie: str) -> Counter[int]:
        """Orders a report on each of these hosts concurrently, and counts the statuses."""
        with ThreadPoolExecutor(6) as pool:
            return Counter(pool.map(lambda host: self.post(host, "/report", cookie=cookie)[0], hosts))


@pytest.fixture
def computers(make_cluster: MakeCluster, tmp_path: Path) -> Iterator[dict[str, Computer]]:
    """The three hosts, and the reader's own computer under the name "own"."""
    require_tools("curl")
    subprocess.run([REPOSITORY / ".ci/venv", "target/frameworks", "python-tests/frameworks.txt"], check=True)
    programs = tmp_path / "bin"
    programs.mkdir()
    (programs / "raft-server").symlink_to(server_binary())
    modules = {"python": "", "celery": "-m celery", "gunicorn": "-m gunicorn", "django-admin": "-m django"}
    for program, arguments in modules.items():
        (programs / program).write_text(f'#!/bin/sh\nexec {sys.executable} {arguments} "$@"\n')
        (programs / program).chmod(0o755)
    env = {
        "PATH": f"{programs}:{os.environ['PATH']}",
        "PYTHONPATH": str(next(REPOSITORY.glob("target/frameworks/lib/*/site-packages"))),
        "PYTHONPYCACHEPREFIX": str(tmp_path / "pycache"),
    }
    network = make_cluster(3, kind=NamespaceCluster)
    assert isinstance(network, NamespaceCluster)
    run("ip", "-n", network.hub, "addr", "add", "10.0.0.254/24", "dev", "bridge")
    namespaces = {"own": network.hub}
    for (name, address), node in zip(ADDRESSES.items(), network, strict=True):
        assert isinstance(node, NamespaceNode)
        run("ip", "-n", node.namespace, "addr", "add", f"{address}/24", "dev", "eth0")
        namespaces[name] = node.namespace
    made = {
        name: Computer(namespace, tmp_path / name, {**env, "HOME": str(tmp_path / name)})
        for name, namespace in namespaces.items()
    }
    yield made
    for name, computer in made.items():
        computer.kill()
        print(f"-- {name}\n{computer.log()}")


def write_application(own: Computer) -> None:
    own.project.mkdir()
    own.run(printed("Write the application", "sh")[0][0])
    for block in BLOCKS:
        if name := FILE.match(block.text):
            directory = own.project / "mysite" if "in mysite/" in block.lines[0] else own.project
            with (directory / name[1]).open("a" if "append" in block.lines[0] else "w") as file:
                file.write(block.text)


def run_on_one_node(own: Computer) -> None:
    for line in printed("Run it on one node", "sh")[0]:
        own.start(line)
    own.follow(printed("Run it on one node", "text")[0])
    (own.project / "tests.py").write_text(CLEARING_TEST)
    own.run("NODE=dev python manage.py test tests")
    assert "ordered" in own.run("curl -b cookies -X POST localhost:8000/report")
    for program in own.programs:
        os.killpg(program.pid, signal.SIGINT)
        program.wait(60)
    own.kill()


def copy_project(own: Computer, host: Computer, name: str) -> None:
    shutil.copytree(own.project, host.project, ignore=shutil.ignore_patterns("raft-certs", "log"))
    (host.project / "raft-certs").mkdir()
    for file in ("ca.crt", f"{name}.crt", f"{name}.key"):
        shutil.copy(own.project / "raft-certs" / file, host.project / "raft-certs")


def check_access(own: Computer) -> None:
    """Only the client certificate opens the cluster, also to the dashboard."""
    status = "curl -s -o /dev/null -w %{http_code} --cacert raft-certs/ca.crt https://10.0.0.1:7300/api/keys"
    assert own.run(f"{status} --cert raft-certs/client.crt --key raft-certs/client.key") == "200"
    assert own.run(f"{status} || true") != "200"
    own.start("raft-server dashboard")
    eventually(lambda: "#secret=" in own.programs[-1].output(), "the dashboard prints its URL", 60, 0.5)
    secret = own.programs[-1].output().rpartition("#secret=")[2].partition(".")[0]
    contents = "curl -s -o /dev/null -w %{http_code} localhost:8080/api/dashboard/contents"
    assert own.run(contents) == "401"
    eventually(
        lambda: own.run(f"{contents} --oauth2-bearer {secret}") == "200", "the dashboard works", 60, 0.5
    )


def check_expiry_while_workers_are_recycled(own: Computer, hosts: dict[str, Computer]) -> None:
    """No background worker runs yet, so the nodes move between the web workers."""
    earliest = time.monotonic() + SESSION_SECONDS
    cookie = own.login("a", f"user=eve&seconds={SESSION_SECONDS}")
    latest = time.monotonic() + SESSION_SECONDS
    session, keys = cookie.partition("=")[2], "raft-server client keys django-cache/"
    assert session in own.run(keys)
    processes: set[tuple[str, int]] = set()
    while_valid: Counter[int] = Counter()
    while time.monotonic() < latest:
        statuses = own.order("abc" * 4, cookie)
        assert set(statuses) <= {200, 403, 429}, statuses
        if time.monotonic() < earliest:
            while_valid += statuses
            for name, host in hosts.items():
                data = host.project / "mysite-data" / name
                processes.add((name, eventually(lambda data=data: _hosting_process(data), "the node runs")))
    takeovers = len(processes) - len(hosts)
    print(f"{while_valid.total()} requests and {takeovers} takeovers before the session expired")
    assert takeovers > 0
    assert while_valid == {200: LIMIT, 429: while_valid.total() - LIMIT}
    assert own.order("abc", cookie) == {403: 3}
    eventually(lambda: session not in own.run(keys), "the store deletes it", 60, 0.5)


def _hosting_process(data: Path) -> int | None:
    try:
        return hosting_process(data)
    except ValueError:  # The next process is writing its ID.
        return None


def test_the_application_survives_the_loss_of_a_host(computers: dict[str, Computer]) -> None:
    own, hosts = computers["own"], {name: computers[name] for name in ADDRESSES}
    write_application(own)
    run_on_one_node(own)

    (certs,), (web, worker) = printed("Run it on three hosts", "sh")
    (check,) = printed("Run it on three hosts", "text")
    own.run(certs)
    for name, host in hosts.items():
        copy_project(own, host, name)
        host.start(f"{web} {RECYCLE_WORKERS}".replace("NODE=a", f"NODE={name}"))
        if name == "a":
            eventually(lambda: "raft_py: a has no leader" in hosts["a"].log(), "a says that it waits")
    own.follow(check)
    check_access(own)
    check_expiry_while_workers_are_recycled(own, hosts)

    # Host a leads and runs a task when it fails.
    bob = own.login("a", "user=bob")
    assert own.order("abc" * 3, bob) == {200: 9}
    before, after = printed("Lose a host", "text")
    own.follow(before)
    eventually(lambda: own.run("raft-server client transfer a") or True, "a leads", 60, 0.5)
    hosts["a"].start(worker)

    def pause_during_job() -> bool:
        hosts["a"].programs[-1].send(signal.SIGSTOP)
        if own.run(f"raft-server client keys {QUEUE}/claims/"):
            return True
        hosts["a"].programs[-1].send(signal.SIGCONT)
        return False

    eventually(pause_during_job, "a has claimed a task", 60, 0.5)
    hosts["a"].set_link("down")
    hosts["a"].kill()
    for name in "bc":
        hosts[name].start(worker.replace("NODE=a", f"NODE={name}"))
    assert own.order("bc" * 150, bob) == {200: LIMIT - 9, 429: 300 - LIMIT + 9}
    own.follow(after)

    hosts["a"].set_link("up")
    for line in (web, worker):
        hosts["a"].start(line)
    own.follow(check)
    assert own.order("a", bob) == {429: 1}
    eventually(lambda: not own.run(f"raft-server client keys {QUEUE}/items/"), "all tasks end", 120, 1)
    for user, count in {"ann": 1, "bob": LIMIT, "eve": LIMIT}.items():
        assert len(own.run(f"raft-server client keys reports/{user}/").split()) == count
    assert not [name for name, host in hosts.items() if "Traceback" in host.log()]


LOAD = """
import sys, time
from celery import chord
from kombu.exceptions import OperationalError
from raft_py import RaftError
from tasks import app

@app.task(name="record")
def record(name, due=0, seconds=0.02):
    started = time.time()
    time.sleep(seconds)
    with open({runs!r}, "a") as runs:
        runs.write(f"{{name}} {{started - due}}\\n")
    return name

@app.task(name="collect")
def collect(names):
    record("+".join(map(str, names)))

def send(call, *arguments, **options):
    while True:
        try:
            return call(*arguments, **options)
        except (OperationalError, RaftError):
            time.sleep(1)

def send_batch(first):
    for n in range(first, first + 10):
        send(record.delay, n)
    for n in range(first + 10, first + 15):
        send(record.apply_async, (n, time.time() + n % 20), countdown=n % 20)
    send(lambda: chord([record.s(n) for n in range(first + 15, first + 20)], collect.s()).delay())
"""
TASKS_PER_PHASE = 400


class Deployment:
    """The tutorial on three hosts, with more tasks, each of which appends its run to a file."""

    def __init__(self, computers: dict[str, Computer]) -> None:
        self.own, self.hosts = computers["own"], {name: computers[name] for name in ADDRESSES}
        self.sent, self._runs = 0, self.own.project / "runs"
        write_application(self.own)
        self._runs.touch()
        (self.own.project / "load.py").write_text(LOAD.format(runs=str(self._runs)))
        (certs,), (self._web, self._worker) = printed("Run it on three hosts", "sh")
        self.own.run(certs)
        for name, host in self.hosts.items():
            copy_project(self.own, host, name)
            self.start(name)
        self.own.follow(printed("Run it on three hosts", "text")[0])

    def start(self, name: str, *, only_worker: bool = False) -> None:
        for line in [self._web, f"{self._worker} --include load"][only_worker:]:
            self.hosts[name].start(line.replace("NODE=a", f"NODE={name}"))

    def runs(self) -> list[list[str]]:
        """The name of each run, and how many seconds after its due time it has started."""
        return [line.split() for line in self._runs.read_text().splitlines()]

    def count(self, name: str) -> int:
        return [run[0] for run in self.runs()].count(name)

    def python(self, code: str) -> str:
        return f"RAFT_CLIENT_ONLY=1 NODE=c python -c 'from load import *\n{code}'"

    @contextmanager
    def under_load(self) -> Iterator[None]:
        """Host c sends tasks during the block. All tasks that it has sent must then complete."""
        first, self.sent, host = self.sent, self.sent + TASKS_PER_PHASE, self.hosts["c"]
        host.start(self.python(f"for n in range({first}, {self.sent}, 20): send_batch(n); time.sleep(1)"))
        producer = host.programs.pop()
        try:
            eventually(lambda: self.count(str(first + 40)), "the first tasks are done", 180)
            yield
            assert producer.wait(300) == 0
        finally:
            producer.kill()
        chords = ("+".join(map(str, range(n + 15, n + 20))) for n in range(0, self.sent, 20))
        expected = set(itertools.chain(map(str, range(self.sent)), chords))
        eventually(lambda: expected <= {run[0] for run in self.runs()}, "all tasks complete", 300, 1)


@pytest.mark.deadline(1800)
def test_no_task_is_lost_through_failures(computers: dict[str, Computer]) -> None:
    site = Deployment(computers)
    a, b, c = site.hosts.values()
    with site.under_load():
        c.run(site.python('send(record.delay, "longer-than-ttl", seconds=25)'))
        eventually(lambda: site.count("longer-than-ttl"), "the long task completes", 180, 1)
    assert set(Counter(run[0] for run in site.runs()).values()) == {1}

    with site.under_load():  # A worker is killed.
        kill_group(a.programs.pop())
        site.start("a", only_worker=True)

    with site.under_load():  # The leader's host is lost.
        eventually(lambda: site.own.run("raft-server client transfer b") or True, "b leads", 60, 0.5)
        b.set_link("down")
        b.kill()
    b.set_link("up")
    site.start("b")
    site.own.follow(printed("Run it on three hosts", "text")[0])

    with site.under_load():  # A rolling deployment.
        for name, host in site.hosts.items():
            host.stop()
            site.start(name)

    with site.under_load():  # No quorum.
        c.run(site.python('send(record.delay, "longer-than-outage", seconds=55)'))
        time.sleep(5)
        for state, seconds in (("down", 30), ("up", 0)):
            a.set_link(state)
            b.set_link(state)
            time.sleep(seconds)

    eventually(lambda: not site.own.run(f"raft-server client keys {QUEUE}/items/"), "all tasks end", 180, 1)
    runs = site.runs()
    print(f"{len(runs)} runs, of which {len(runs) - len({run[0] for run in runs})} were repetitions")
    assert site.sent == 2000
    assert min(float(run[1]) for run in runs) >= 0
    assert (site.count("longer-than-ttl"), site.count("longer-than-outage")) == (1, 1)
    left = site.own.run("raft-server client keys celery/queues/").split()
    assert [key for key in left if "/producers/" not in key] == [f"{QUEUE}/last"]
