"""Follows docs/guides/containers.md with the services of examples/containers."""

import json
import re
import shutil
import uuid
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from raft_harness import eventually
from raft_harness.c_toolchain import require_tools
from raft_harness.compose import ComposeProject
from raft_harness.container_engine import Engine, Podman
from raft_harness.container_images import import_python_image
from raft_harness.doc_runner import blocks, matches
from raft_harness.process import REPOSITORY
from raft_harness.skip_report import require_built

pytestmark = [pytest.mark.long, pytest.mark.deadline(3600)]

EXAMPLE = REPOSITORY / "examples/containers"
BLOCKS = blocks(REPOSITORY / "docs/guides/containers.md")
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
    try:
        cache.set(name, "finished", timeout=None)
    except Exception as error:  # The worker's log is removed with its container.
        pathlib.Path("/database/runs").write_text(repr(error))
"""
LONG_TASK_VIEW = """
from mysite.celery import long_task

def send_long_task(request):
    long_task.delay(request.POST["name"])
    return HttpResponse("sent")

urlpatterns.append(path("long_task", send_long_task))
"""


@pytest.fixture(scope="module", autouse=True)
def _python_image(engine: Engine) -> None:
    """Docker pulls the Dockerfile's base image. Podman gets a substitute."""
    if isinstance(engine, Podman):
        dockerfile = (EXAMPLE / "Dockerfile").read_text()
        (name,) = set(re.findall(r"(?m)^FROM (\S+)", dockerfile))
        import_python_image(engine, name, ["celery", "django", "gunicorn"])


@pytest.fixture
def project(engine: Engine, tmp_path: Path) -> Iterator[ComposeProject]:
    require_tools("curl", "openssl")
    leftovers = shutil.ignore_patterns("*.whl", "secrets")
    directory = shutil.copytree(EXAMPLE, tmp_path / "project", ignore=leftovers)
    (wheel,) = require_built(REPOSITORY / "target/wheels").glob("*.whl")
    shutil.copy(wheel, directory)
    created = ComposeProject(engine, directory)
    append(created, "mysite/celery.py", LONG_TASK)
    append(created, "mysite/urls.py", LONG_TASK_VIEW)
    yield created
    created.close()


def append(project: ComposeProject, name: str, text: str) -> None:
    with (project.directory / name).open("a") as file:
        file.write(text)


def expect(project: ComposeProject, command: str, *shown: str) -> None:
    """Runs a command and compares its output. Like a reader, it waits for the web server and the worker."""

    def attempt() -> bool:
        output = project.shell(command).splitlines()
        assert matches(list(shown), output), (command, output)
        return True

    if command.startswith("docker compose up"):
        project.shell(command)  # The guide omits the progress of builds.
    elif command.startswith("curl") and "POST" not in command:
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


def stop(project: ComposeProject, name: str) -> None:
    """Stops a service, which must exit cleanly."""
    project.shell(f"docker compose stop {name}")
    assert project.engine.inspect(project.container(name))["State"]["ExitCode"] == 0, name


def recreate(project: ComposeProject, name: str) -> None:
    project.shell(f"docker compose up --detach --no-deps --force-recreate {name}")


def release_wheel(project: ComposeProject) -> None:
    """Changes the wheel, and with it all images."""
    (path,) = project.directory.glob("*.whl")
    with zipfile.ZipFile(path, "a") as wheel:
        wheel.comment = b"A new release"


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
    name = uuid.uuid4().hex
    read_runs = "docker compose exec web cat /database/runs"
    expect(project, f"{CURL}/long_task -X POST -d name={name}", "sent")
    eventually(lambda: name in project.shell(read_runs), "the task runs", interval=0.5)
    yield
    keys = project.shell("docker compose exec web raft-server client keys cache/")
    assert name in keys, project.shell(read_runs)
    # A task that the old worker has not acknowledged is still in the queue, and would run again.
    eventually(lambda: is_queue_empty(project), "the task has left the queue", interval=0.5)
    assert project.shell(read_runs).count(name) == 1


@contextmanager
def replaces_only(project: ComposeProject, names: list[str]) -> Iterator[None]:
    """Checks that the block replaces these containers, and that all others which were running still are."""
    before = project.running()
    yield
    after = project.running()
    stopped = {name for name in before if after.get(name) != before[name]}
    assert stopped == before.keys() & set(names)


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
    chmod = f"docker compose run --rm --no-deps -T {server} chmod"
    project.remove(server)
    project.shell(f"{chmod} 0 /raft")
    yield
    container = project.container(server)
    eventually(lambda: "no permission" in project.engine.logs(container), "the server fails", interval=0.5)
    project.shell(f"docker compose rm --stop --force {server}")
    project.shell(f"{chmod} 700 /raft")
    project.shell(f"docker compose up --detach --wait {server}")


def test_a_login_and_a_task_survive_the_replacement_of_each_service(project: ComposeProject) -> None:
    follow(project, "Run the example")
    deploy(project)

    # The task waits in the queue while the other services are replaced.
    stop(project, "worker")
    expect(project, f"{CURL}/report -X POST", "ordered")
    for name in ("raft", "migrate", "web", "beat"):
        stop(project, name)
        recreate(project, name)
        expect(project, f"{CURL}/report", "no report yet")
    recreate(project, "worker")
    check_application(project)

    # The running services find the server at its new address.
    project.remove("raft")
    recreate(project, "raft")
    check_application(project)
    assert "Read-only" not in project.shell("docker compose logs")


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
    with project.paused("raft"):
        deploy(project)
    for server in SERVERS:
        project.disconnect(server)
        check_application(project)
        project.connect(server)
        expect(project, f"docker compose exec {server} raft-server client keys none/ --timeout 60000")

    # The servers stop only after the worker. A single service starts all three of them.
    with task_runs_once(project):
        project.shell("docker compose stop")
        project.shell("docker compose up --detach web")
        assert project.running().keys() >= set(SERVERS)
        project.shell("docker compose up --detach")

    release_wheel(project)
    deploy(project)
    *upgrades, last = steps("Upgrade the servers")
    for server, (command,) in zip(SERVERS, upgrades, strict=True):
        with replaces_only(project, [server]):
            project.shell(command)
        check_application(project)
    assert [last] == steps("Deploy the application")
    deploy(project)
