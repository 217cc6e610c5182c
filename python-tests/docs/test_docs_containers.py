"""Follows docs/guides/containers.md with the services of examples/containers."""

import json
import signal
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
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
SERVERS = ["raft", "raft-2", "raft-3"]
APPLICATION = ["migrate", "web", "worker", "beat"]
# A task that is running whenever the worker is told to stop, and needs the store some time after that.
LONG_TASK = """
import pathlib, time
from celery.signals import worker_shutting_down

STOPPING = pathlib.Path("/tmp/stopping")
worker_shutting_down.connect(lambda **_: STOPPING.touch(), weak=False)

@app.task
def long_task(name):
    with open("/database/runs", "a") as runs:
        print(name, file=runs)
    while not STOPPING.exists():
        time.sleep(0.1)
    time.sleep(2)
    cache.set(name, "finished", timeout=None)
"""
LONG_TASK_VIEW = """
from mysite.celery import long_task

def send_long_task(request):
    long_task.delay(request.POST["name"])
    return HttpResponse("sent")

urlpatterns.append(path("long_task", send_long_task))
"""


def test_the_guide_quotes_the_example() -> None:
    files = {"dockerfile": "Dockerfile", "yaml": "compose.yaml", "python": "mysite/settings.py"}
    for language, name in files.items():
        shown = [line for block in BLOCKS if block.language == language for line in block.lines]
        lines = {line.partition("  #")[0].strip() for line in (EXAMPLE / name).read_text().splitlines()}
        assert shown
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
    append(created, "mysite/celery.py", LONG_TASK)
    append(created, "mysite/urls.py", LONG_TASK_VIEW)
    yield created
    created.close()


def append(project: ComposeProject, name: str, text: str) -> None:
    with (project.context / name).open("a") as file:
        file.write(text)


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


def steps(title: str) -> list[list[str]]:
    """The commands of a section, each followed by the lines of its output."""
    (lines,) = [block.lines for block in BLOCKS if (block.title, block.language) == (title, "text")]
    return [step.split("\n") for step in "\n".join(["", *lines]).split("\n$ ")[1:]]


def follow(project: ComposeProject, title: str) -> None:
    for step in steps(title):
        expect(project, *step)


def replace(project: ComposeProject, name: str, *, crashes: bool = False) -> None:
    container = project.containers[name]
    if not crashes:
        compose.stop([container])
    project.create(name, container.service)


def check_application(project: ComposeProject) -> None:
    """Ann is logged in and has her last report, a new task runs, and so does the schedule."""
    expect(project, f"{CURL}/report", "a report for ann")
    expect(project, f"{CURL}/report -X POST", "ordered")
    expect(project, f"{CURL}/report", "a report for ann")
    ticks = int(project.shell(f"{CURL}/ticks"))
    eventually(lambda: int(project.shell(f"{CURL}/ticks")) > ticks, "beat sends a task", 120, 0.5)


def is_queue_empty(project: ComposeProject) -> bool:
    listing = json.loads(project.shell("docker compose exec web raft-server client queue -o json"))
    return not any(queue["waiting"] + queue["running"] for queue in listing["queues"])


@contextmanager
def task_runs_once(project: ComposeProject) -> Iterator[None]:
    """Starts a long task. The block must stop the worker, and start a new one."""
    name, runs = uuid.uuid4().hex, project.directory / "volumes/database/runs"
    expect(project, f"{CURL}/long_task -X POST -d name={name}", "sent")
    eventually(lambda: runs.exists() and name in runs.read_text(), "the task runs")
    yield
    assert name in project.shell("docker compose exec web raft-server client keys cache/")
    # A task that the old worker has not acknowledged is still in the queue, and would run again.
    eventually(lambda: is_queue_empty(project), "the task has left the queue", interval=0.5)
    assert runs.read_text().count(name) == 1


@contextmanager
def replaces_only(project: ComposeProject, names: list[str]) -> Iterator[None]:
    """Checks that the block replaces these containers, and that all others which were running still are."""
    running = {name: it for name, it in project.containers.items() if it.process.running}
    yield
    stopped = {name for name, it in running.items() if not it.process.running}
    assert stopped == running.keys() & set(names)


def deploy(project: ComposeProject) -> None:
    """Deploys a changed application while a task is running. No running server may stop."""
    version = uuid.uuid4().hex
    append(
        project,
        "mysite/urls.py",
        f"urlpatterns.insert(0, path('version', lambda _: HttpResponse('{version}')))\n",
    )
    ((command,),) = steps("Deploy the application")
    with task_runs_once(project), replaces_only(project, APPLICATION):
        project.shell(command)
    expect(project, f"{CURL}/version", version)
    check_application(project)


@contextmanager
def broken(project: ComposeProject, server: str) -> Iterator[None]:
    """Kills a server, and makes it exit at each start, because it cannot open its data directory."""
    volume = project.directory / "volumes" / server
    volume.chmod(0)
    project.remove(server)
    yield
    assert not project.containers[server].process.running
    volume.chmod(0o700)
    project.shell(f"docker compose up --detach --wait {server}")


@pytest.mark.full
@pytest.mark.deadline(900)
@pytest.mark.skipif(REASON is not None, reason=str(REASON))
def test_a_login_and_a_task_survive_the_replacement_of_each_service(project: ComposeProject) -> None:
    follow(project, "Run the example")
    deploy(project)

    # The task waits in the queue while the other services are replaced.
    worker = project.containers["worker"]
    compose.stop([worker])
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


@pytest.mark.full
@pytest.mark.deadline(1800)
@pytest.mark.skipif(REASON is not None, reason=str(REASON))
def test_three_servers_keep_running_through_deployments_and_any_one_can_be_down(
    project: ComposeProject,
) -> None:
    follow(project, "Run the example")
    follow(project, "Run three servers with a token")
    check_application(project)
    expect(project, "docker compose exec raft-2 raft-server client why", "…", "…Failure tolerance: 1.")
    status = "curl -o /dev/null -w %{http_code} localhost:8001"
    expect(project, f"{status}/", "200")
    expect(project, f"{status}/api/keys", "401")
    expect(project, f'{status}/api/keys -H "Authorization: Bearer $(cat secrets/root-token)"', "200")

    deploy(project)
    assert "secrets" not in project.shell("docker compose exec web ls").split()
    for server in SERVERS:
        with broken(project, server):
            deploy(project)
            project.shell("docker compose up --detach")  # Unlike a deployment, this starts the server.
    # The application's first endpoint accepts connections, but does not respond.
    project.containers["raft"].send(signal.SIGSTOP)
    deploy(project)
    project.containers["raft"].send(signal.SIGCONT)

    # The servers stop only after the worker. A single service starts all three of them.
    with task_runs_once(project):
        project.shell("docker compose stop")
        project.shell("docker compose up --detach web")
        assert all(project.containers[server].process.running for server in SERVERS)
        project.shell("docker compose up --detach")

    project.wheel.write_text("A new release, which changes the servers' image.")
    deploy(project)
    *upgrades, (last,) = steps("Upgrade the servers")
    for server, (command,) in zip(SERVERS, upgrades, strict=True):
        with replaces_only(project, [server]):
            project.shell(command)
        check_application(project)
    with replaces_only(project, []):
        project.shell(last)
