"""`GET /api/changes`. raft-node/src/embedded/tests/object_changes.rs has its limits and its failover."""

import shutil
import threading
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cli import raft_server
from raft_harness.http import Http
from raft_harness.ports import free_ports
from raft_py import RaftNode, replicated
from raft_py.batteries import ReplCounter
from raft_py.database import Database

ROOT = "root-token-of-this-test-0123456789abcdef"
ADMIN = {"authorization": f"Bearer {ROOT}"}
ORIGIN = "https://app.example"
preparing, may_finish = threading.Event(), threading.Event()


class Notes(Database):
    tables = "CREATE TABLE notes (text TEXT)"

    @replicated
    def add(self) -> None:
        preparing.set()
        may_finish.wait(TIMEOUT)
        self.db.execute("INSERT INTO notes DEFAULT VALUES")


class Service:
    def __init__(self, node: RaftNode, notes: Notes, pool: ThreadPoolExecutor) -> None:
        self.node = node
        self.notes = notes
        self.pool = pool

    def request(self, method: str, path: str, body: Any = None, headers: dict[str, str] = ADMIN) -> Any:
        with closing(Http("127.0.0.1", self.node.port)) as http:
            return http.request(method, path, body, headers)

    def changes(self, query: str = "", headers: dict[str, str] = ADMIN) -> Any:
        return self.request("GET", f"/api/changes?on=notes&{query}", None, headers)

    def begin_wait(self, after: int, headers: dict[str, str] = ADMIN) -> Future[Any]:
        wait = self.pool.submit(self.changes, f"after={after}&wait_ms=60000", headers)
        eventually(lambda: b"\nraft_watchers 1\n" in self.request("GET", "/metrics").body, "it waits")
        return wait

    def token(self, name: str, *prefixes: str) -> dict[str, str]:
        created = self.request("POST", "/api/tokens", {"name": name, "role": "read", "prefixes": prefixes})
        return {"authorization": f"Bearer {created.ok()['token']}"}


@pytest.fixture
def service(tmp_path: Path) -> Iterator[Service]:
    (tmp_path / "token").write_text(ROOT)
    (port,) = free_ports(1)
    notes = Notes()
    node = RaftNode(
        "a",
        port,
        single=True,
        data_dir=tmp_path / "data",
        shared={"notes": notes},
        token_file=tmp_path / "token",
        allow_origin=[ORIGIN],
        request_timeout=TIMEOUT,
    )
    with ThreadPoolExecutor() as pool, node:
        may_finish.set()
        notes.add()
        yield Service(node, notes, pool)


def test_a_database_changes_at_its_commit(service: Service) -> None:
    first = service.changes().ok()["revision"]
    wait = service.begin_wait(first)
    preparing.clear()
    may_finish.clear()
    call = service.pool.submit(service.notes.add)
    assert preparing.wait(TIMEOUT)
    assert service.changes(f"after={first}&wait_ms=20").ok() == {"revision": first}
    assert not wait.done()
    may_finish.set()
    call.result(TIMEOUT)
    assert wait.result(TIMEOUT).ok()["revision"] > first


@pytest.mark.full
def test_it_needs_the_permission_of_a_query_until_it_ends(service: Service) -> None:
    reader = service.token("reader")
    response = service.changes(headers={**reader, "origin": ORIGIN})
    assert response.headers["access-control-allow-origin"] == ORIGIN
    assert service.changes(headers={}).status == 401
    assert service.changes(headers=service.token("partial", "app/")).status == 403
    wait = service.begin_wait(response.ok()["revision"], reader)
    service.request("DELETE", "/api/tokens/reader").ok()
    assert wait.result(TIMEOUT).status == 401


@pytest.mark.full
def test_bad_parameters_are_refused_and_a_stop_ends_a_wait(service: Service) -> None:
    for query in ("after=-1", "after=x", "wait_ms=60001", "consistency=stale"):
        assert service.changes(query).status == 400
    wait = service.begin_wait(service.changes().ok()["revision"])
    service.node.stop()
    assert wait.result(TIMEOUT).code == "shutting_down"


def test_a_recovery_that_loses_a_command_is_a_change(tmp_path):
    (port,) = free_ports(1)

    def start(directory, counter):
        return RaftNode("a", port, single=True, data_dir=tmp_path / directory, shared={"it": counter})

    def revision(query=""):
        with closing(Http("127.0.0.1", port)) as http:
            return http.request("GET", f"/api/changes?on=it&{query}").ok()["revision"]

    with start("data", counter := ReplCounter()):
        counter.add(1)
    shutil.copytree(tmp_path / "data", tmp_path / "image")
    with start("data", counter := ReplCounter()):
        counter.add(1)
        lost = revision()
    arguments = ["--data-dir", tmp_path / "image", "--peers", f"a=127.0.0.1:{port}", "--force", "--yes"]
    assert raft_server("recover", *arguments).code == 0
    with start("image", counter := ReplCounter()) as node:
        for number in range(lost):  # The log now reaches the lost command's index again.
            node["other"] = number
        recovered = revision(f"after={lost}")
        assert recovered > lost
        assert revision(f"after={recovered}") == recovered
        counter.add(1)
        assert revision(f"after={recovered}") > recovered
