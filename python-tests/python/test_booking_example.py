"""examples/python/booking, the service of docs/guides/services.md."""

import json
import shutil
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from itertools import cycle
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Http, Process, eventually
from raft_harness.doc_runner import blocks
from raft_harness.http import Unreachable
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.skip_report import require_packages
from raft_harness.web_servers import fetch, kill_group

EXAMPLE = REPOSITORY / "examples/python/booking"
HOSTS = "abc"
SECOND_RELEASE = {
    "from hall import Hall": "from hall_v2 import HallV2 as Hall",
    "def buy(seat: int, user: str)": "def buy(seat: int, user: str, coupon: str | None = None)",
    "hall.buy, seat, user)": "hall.buy, seat, user, coupon)",
}
REQUEST_ERRORS = (OSError, HTTPException, AssertionError, Unreachable)


def test_the_guide_quotes_the_example():
    shown = blocks(REPOSITORY / "docs/guides/services.md")
    for block in shown:
        name, _, code = block.text.partition("\n")
        source = (EXAMPLE / name.removeprefix("# ")).read_text()
        assert [part for part in code.split("\n\n") if part not in source] == []


@pytest.mark.full
def test_the_examples_own_tests_pass(tmp_path):
    shutil.copytree(EXAMPLE, directory := tmp_path / "booking")
    command = [sys.executable, "-m", "pytest", "-q", f"--basetemp={tmp_path / 'data'}"]
    tests = Process(command, tmp_path / "pytest.log", directory)
    assert tests.wait(2 * TIMEOUT) == 0, tests.output()
    assert "2 passed" in tests.output()


class Service:
    """Three hosts, and a browser that follows their events."""

    def __init__(self, directory: Path, workers: bool) -> None:
        ports = free_ports(2 * len(HOSTS))
        self.directory = directory
        self.workers = workers
        self.web_ports = dict(zip(HOSTS, ports[: len(HOSTS)], strict=True))
        self.raft_ports = dict(zip(HOSTS, ports[len(HOSTS) :], strict=True))
        self.hosts: dict[str, Process] = {}
        self.started: list[Process] = []
        self.events: list[dict] = []
        self.held: list[int] = []
        self.is_over = threading.Event()

    def start(self, name: str, edits: dict[str, str] | None = None) -> None:
        shutil.copytree(EXAMPLE, code := self.directory / f"code-{len(self.started)}")
        source = (code / "app.py").read_text()
        for old, new in {"workers=True": f"workers={self.workers}", **(edits or {})}.items():
            assert source.count(old) == 1
            source = source.replace(old, new)
        (code / "app.py").write_text(source)
        peers = json.dumps({host: f"127.0.0.1:{port}" for host, port in self.raft_ports.items()})
        command = [sys.executable, "-m", "uvicorn", "app:app", "--app-dir", code, "--no-access-log"]
        command += ["--port", str(self.web_ports[name]), "--timeout-graceful-shutdown", "1"]
        command += ["--workers", "2", "--timeout-worker-healthcheck", str(TIMEOUT)] if self.workers else []
        environment = {"NODE": name, "PEERS": peers}
        self.hosts[name] = Process(command, code / "uvicorn.log", self.directory, environment)
        self.started.append(self.hosts[name])

    def status(self, name: str) -> dict:
        with closing(Http("127.0.0.1", self.raft_ports[name])) as http:
            return http.get("/api/status").ok()

    def wait_until_ready(self) -> None:
        def is_ready(name: str) -> bool:
            with suppress(*REQUEST_ERRORS):
                return self.status(name)["readiness"]["complete"] and not self.post(name, "buy", seat=-1)
            return False

        eventually(lambda: all(map(is_ready, HOSTS)), "all hosts are ready", 2 * TIMEOUT, 0.5)

    def post(self, name: str, path: str, **arguments: object) -> bool:
        query = "".join(f"&{key}={value}" for key, value in arguments.items())
        return fetch(self.web_ports[name], f"/{path}?user=ann{query}", "POST")

    def hold_seats(self) -> None:
        """Holds one seat after another, for long enough that each fault has holds in progress."""
        for seat, name in enumerate(cycle(HOSTS), 100):
            with suppress(*REQUEST_ERRORS):
                if self.post(name, "hold", seat=seat, seconds=2):
                    self.held.append(seat)
            if self.is_over.wait(0.5):
                return

    def follow_events(self, is_done: threading.Event) -> None:
        """Reconnects as `EventSource` does."""
        for port in cycle(self.web_ports.values()):
            headers = {"Last-Event-ID": str(self.events[-1]["id"])} if self.events else {}
            with (
                suppress(*REQUEST_ERRORS),
                closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as http,
            ):
                http.request("GET", "/events", headers=headers)
                for line in http.getresponse():
                    if line.startswith(b"data:") and line.endswith(b"\n"):
                        self.events.append(json.loads(line.removeprefix(b"data:")))
            if is_done.wait(0.2):
                return

    def seats(self, kind: str) -> Counter[int]:
        return Counter(event["seat"] for event in list(self.events) if event["kind"] == kind)

    def wait_for_another_expiry(self) -> None:
        count = len(self.held)
        eventually(lambda: self.held[count:], "a seat is held", 2 * TIMEOUT)
        eventually(lambda: self.held[count] in self.seats("expired"), "its hold has expired", 2 * TIMEOUT)


@pytest.fixture(params=[False, True], ids=["one process", "workers"])
def service(request, tmp_path) -> Iterator[Service]:
    require_packages("fastapi", "uvicorn")
    service = Service(tmp_path, request.param)
    is_done = threading.Event()
    threading.Thread(target=service.follow_events, args=[is_done], daemon=True).start()
    yield service
    service.is_over.set()
    is_done.set()
    for host in service.hosts.values():
        kill_group(host)


def kill_the_leader_and_then_all(service: Service) -> None:
    leader = eventually(lambda: service.status("a")["leader_id"], "there is a leader")
    kill_group(service.hosts[leader])
    service.wait_for_another_expiry()
    service.start(leader)
    service.wait_until_ready()
    for host in service.hosts.values():
        kill_group(host)
    time.sleep(2)  # The holds become overdue.
    for name in HOSTS:
        service.start(name)
    service.wait_until_ready()
    service.wait_for_another_expiry()


def deploy_coupons(service: Service) -> None:
    for seat, name in enumerate(HOSTS):
        service.hosts[name].send(signal.SIGTERM)
        service.hosts[name].wait()
        service.start(name, SECOND_RELEASE)
        service.wait_until_ready()
        assert service.post(name, "hold", seat=seat)
        if name == HOSTS[-1]:
            assert service.post(name, "buy", seat=seat, coupon="half")
        else:
            with pytest.raises(AssertionError, match="Internal Server Error"):
                service.post(name, "buy", seat=seat, coupon="half")
            assert service.post(name, "buy", seat=seat)
        service.wait_for_another_expiry()


@pytest.mark.long
@pytest.mark.deadline(900)
def test_each_hold_expires_once_through_kills_and_a_deploy(service: Service) -> None:
    for name in HOSTS:
        service.start(name)
    service.wait_until_ready()
    (holder := threading.Thread(target=service.hold_seats, daemon=True)).start()
    service.wait_for_another_expiry()
    kill_the_leader_and_then_all(service)
    deploy_coupons(service)
    service.is_over.set()
    holder.join()
    eventually(lambda: service.seats("expired").keys() >= set(service.held), "all holds have expired")
    eventually(
        lambda: service.seats("held") == service.seats("expired") + service.seats("sold"), "none is left"
    )
    assert set(service.seats("held").values()) == {1}
    assert sorted(service.seats("sold")) == [0, 1, 2]
    assert [event["id"] for event in service.events] == list(range(1, len(service.events) + 1))
    for name in HOSTS:
        assert service.status(name).get("problems", []) == []
    for host in service.started:
        assert "is halted" not in host.output()
        assert "The timer" not in host.output()
