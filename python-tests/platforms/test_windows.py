"""The Windows packages, under Wine."""

import re

import pytest
from raft_harness import Http, Process, Unreachable, eventually
from raft_harness.cli import run
from raft_harness.platforms import (
    UNOPTIMISED,
    WINDOWS,
    WINE,
    build_package,
    build_server,
    succeed,
    windows_python,
)
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS

pytestmark = [pytest.mark.long, pytest.mark.deadline(1800), pytest.mark.usefixtures("wine")]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    return [*WINE, build_server(WINDOWS, tmp_path_factory.mktemp("server"))]


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    """The interpreter of a virtual environment with the wheel."""
    directory = tmp_path_factory.mktemp("wheel")
    wheel = build_package("wheel", WINDOWS, directory)
    succeed(*WINE, windows_python(), "-m", "venv", "venv", directory=directory)
    python = [*WINE, directory / "venv/Scripts/python.exe"]
    succeed(*python, "-m", "pip", "install", "--no-index", wheel.name, directory=directory)
    return python


SEATS = """
from raft_py import RaftNode
from raft_py.batteries import ReplDict

seats = ReplDict()
with RaftNode("seats", {port}, single=True, state_machine=seats):
    seats.setdefault("12A", "Ann")
    print(seats.setdefault("12A", "Bob"))
"""


def test_a_replicated_object_works(python, tmp_path):
    (tmp_path / "example.py").write_text(SEATS.format(port=free_ports(1)[0]))
    assert succeed(*python, "example.py", directory=tmp_path).split() == ["Ann"]


def test_locks_the_async_client_and_a_database_work(python, tmp_path):
    program = PYTHON_TESTS / "raft_harness/portable_program.py"
    # In isolated mode, the modules beside the program do not hide those of the standard library.
    printed = succeed(*python, "-I", program, *map(str, free_ports(3)), directory=tmp_path)
    assert printed.splitlines() == ["lock", "async 100", "database b", "database c"]


def test_databases_whose_names_differ_in_case_do_not_share_a_folder(python, tmp_path):
    (port,) = free_ports(1)
    (tmp_path / "program.py").write_text(f"""
from raft_py import RaftNode, replicated
from raft_py.database import Database

class Jobs(Database):
    tables = "CREATE TABLE jobs (name TEXT)"

    @replicated
    def add(self):
        self.db.execute("INSERT INTO jobs VALUES ('a')")

shared = {{"jobs": Jobs(), "Jobs": Jobs()}}
with RaftNode("solo", {port}, peers={{"solo": "127.0.0.1:{port}"}}, shared=shared):
    for jobs in shared.values():
        jobs.add()
""")
    done = run([*python, "program.py"], tmp_path, timeout=120)
    assert done.code == 1
    assert "differ only in case" in done.err


def responds(port, path="/"):
    try:
        return Http("127.0.0.1", port).get(path).status == 200
    except Unreachable:
        return False


def test_cluster_dashboard_and_locks_work_and_end_with_their_command(server, tmp_path):
    node, dashboard = free_ports(2)
    options = ["--nodes", "1", "--base-port", str(node), "--dashboard-port", str(dashboard)]
    cluster = Process([*server, "cluster", *options], tmp_path / "log", tmp_path)
    client = [*server, "client", "--endpoints", f"127.0.0.1:{node}", "--timeout", "60s"]
    eventually(lambda: responds(dashboard) and responds(node, "/health"), "the cluster serves", 120)
    assert "token" in succeed(*client, "lock", "job", "--", "cmd", "/c", "echo", "token")
    assert run([*client, "lock", "job", "--", "cmd", "/c", "exit", "7"]).code == 7

    (port,) = free_ports(1)
    second = run([*server, "node_0", str(port), "--peers", f"node_0=127.0.0.1:{port}"], tmp_path)
    assert re.search(r"is in use by process \d+", second.err), second
    cluster.kill()
    eventually(lambda: not responds(node, "/api/status"), "the node has ended")


def test_the_playground_serves_its_page(server, tmp_path):
    (port,) = free_ports(1)
    playground = Process([*server, "playground", "--port", str(port)], tmp_path / "log", tmp_path)
    eventually(lambda: responds(port), "the playground serves", 120)
    playground.kill()


def test_the_unit_tests_of_the_platform_layer_pass():
    runner = " ".join(WINE)
    command = ["cargo", "test", "--locked", "--target", WINDOWS, "-p", "raft-platform", "--lib"]
    assert "test result: ok" in succeed(
        *command, CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=runner, **UNOPTIMISED
    )
