"""Follows docs/guides/containers.md with the services of examples/containers."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from raft_harness import MakeCluster, compose, eventually
from raft_harness.c_toolchain import require_tools
from raft_harness.compose import ComposeProject
from raft_harness.doc_runner import blocks, matches
from raft_harness.namespaces import NamespaceCluster
from raft_harness.process import REPOSITORY

EXAMPLE = REPOSITORY / "examples/containers"
BLOCKS = blocks(REPOSITORY / "docs/guides/containers.md")
REASON = compose.unavailable_reason()
CURL = "curl --fail-with-body -b cookies localhost:8000"


def test_the_guide_quotes_the_example() -> None:
    for language, name in {"yaml": "compose.yaml", "python": "mysite/settings.py"}.items():
        (shown,) = [block.lines for block in BLOCKS if block.language == language]
        lines = {line.partition("  #")[0].strip() for line in (EXAMPLE / name).read_text().splitlines()}
        assert {line.strip() for line in shown if not line.startswith("#")} <= lines


@pytest.fixture
def project(make_cluster: MakeCluster, tmp_path: Path) -> Iterator[ComposeProject]:
    require_tools("curl", "openssl")
    compose.install()
    subprocess.run([REPOSITORY / ".ci/venv", "target/frameworks", "python-tests/frameworks.txt"], check=True)
    packages = next(REPOSITORY.glob("target/frameworks/lib/*/site-packages"))
    network = make_cluster(24, kind=NamespaceCluster)  # It only provides the namespaces.
    assert isinstance(network, NamespaceCluster)
    created = ComposeProject(EXAMPLE, tmp_path, network, packages)
    yield created
    created.close()


def expect(project: ComposeProject, command: str, *shown: str) -> None:
    """Runs a command and compares its output. Like a reader, it waits for the web server and the worker."""

    def attempt() -> bool:
        output = project.shell(command).splitlines()
        assert matches(list(shown), output), (command, output)
        return True

    if command.startswith("curl") and "POST" not in command:
        eventually(attempt, command, 120, 0.5)
    else:
        attempt()


def follow(project: ComposeProject, title: str) -> None:
    (lines,) = [block.lines for block in BLOCKS if (block.title, block.language) == (title, "text")]
    for step in "\n".join(["", *lines]).split("\n$ ")[1:]:
        expect(project, *step.split("\n"))


def replace(project: ComposeProject, name: str, *, crashes: bool = False) -> None:
    container = project.containers[name]
    if not crashes:
        container.stop()
    project.create(name, container.service)


def check_application(project: ComposeProject) -> None:
    """Ann is logged in and has her last report, a new task runs, and so does the schedule."""
    expect(project, f"{CURL}/report", "a report for ann")
    expect(project, f"{CURL}/report -X POST", "ordered")
    expect(project, f"{CURL}/report", "a report for ann")
    ticks = int(project.shell(f"{CURL}/ticks"))
    eventually(lambda: int(project.shell(f"{CURL}/ticks")) > ticks, "beat sends a task", 120, 0.5)


@pytest.mark.full
@pytest.mark.deadline(900)
@pytest.mark.skipif(REASON is not None, reason=str(REASON))
def test_a_login_and_a_task_survive_the_replacement_of_each_service(project: ComposeProject) -> None:
    follow(project, "Run the example")

    # The task waits in the queue while the other services are replaced.
    worker = project.containers["worker"]
    worker.stop()
    expect(project, f"{CURL}/report -X POST", "ordered")
    for name in ("raft", "migrate", "web", "beat"):
        replace(project, name)
        expect(project, f"{CURL}/report", "no report yet")
    project.create("worker", worker.service)
    check_application(project)

    # The running services find the server at its new address.
    replace(project, "raft", crashes=True)
    check_application(project)
    assert not [it.log.name for it in project.containers.values() if "Read-only" in it.log.read_text()]

    follow(project, "Run three servers with a token")
    check_application(project)
    anonymous = f"curl -o /dev/null -w %{{http_code}} {project.containers['raft'].network.host}:12000"
    expect(project, f"{anonymous}/api/keys", "401")
    expect(project, "docker compose exec raft-2 raft-server client why", "…", "…Failure tolerance: 1.")
    project.remove("raft")
    check_application(project)
