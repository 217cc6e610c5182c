"""The server's image and its Compose file, as docs/operations/deployment.md uses them."""

import os
import re

import pytest
from raft_harness import eventually
from raft_harness.compose import ComposeProject
from raft_harness.doc_runner import block_with
from raft_harness.process import REPOSITORY, server_binary

pytestmark = [pytest.mark.long, pytest.mark.deadline(900), pytest.mark.usefixtures("server_image")]

NODES = ["node-0", "node-1", "node-2"]


@pytest.fixture
def project(engine, tmp_path):
    """Three nodes that the manual's commands have started, with the key `name`."""
    (tmp_path / "packaging").symlink_to(REPOSITORY / "packaging")
    created = ComposeProject(engine, tmp_path)
    created.env["COMPOSE_FILE"] = "packaging/container/compose.yml"
    created.env["PATH"] = f"{server_binary().parent}{os.pathsep}{engine.env['PATH']}"
    lines = block_with(REPOSITORY / "docs/operations/deployment.md", "raft-certs").lines
    build, *setup, write = [line.removeprefix("$ ") for line in lines]
    assert build == "packaging/build image"
    try:
        for command in setup:
            created.shell(command)
        # Without the internet, looking up a container that has not started yet takes a DNS timeout.
        created.shell(f"{write} --timeout 60000")
        yield created
    finally:
        created.close()


def client(project, node, arguments):
    return project.shell(f"docker compose exec -T {node} raft-server client {arguments}").strip()


def leader(project):
    """The service whose node leads."""
    row = project.shell("raft-server client status | grep -w leader")
    return f"node-{re.findall('node_(.)', row)[0]}"


def test_keys_survive_the_kill_and_recreation_of_each_node(project):
    for node in NODES:
        project.remove(node)
        project.shell(f"raft-server client set without/{node} yes --timeout 60000")
        project.shell(f"docker compose up --detach --no-deps --wait {node}")
        assert client(project, node, f"get without/{node} --timeout 60000") == "yes"

    # After a clean stop, all nodes get new containers and new certificates.
    project.shell("docker compose stop")
    assert [project.engine.inspect(project.container(node))["State"]["ExitCode"] for node in NODES] == [0] * 3
    project.shell("docker compose down")
    project.shell("docker compose up --detach")
    assert project.shell("raft-server client get name --timeout 60000") == "Raft\n"
    assert len(project.shell("raft-server client keys without/").split()) == 3


def test_a_partitioned_leader_serves_nothing_old_and_catches_up(project):
    isolated = leader(project)
    other = next(node for node in NODES if node != isolated)
    project.disconnect(isolated)
    eventually(lambda: client(project, other, "set name new && echo written"), "the majority writes")
    assert client(project, isolated, "get name --timeout 2000; echo $?") == "3"
    assert client(project, isolated, "get name --consistency stale") == "Raft"

    project.connect(isolated)
    assert client(project, isolated, "get name --timeout 60000") == "new"


def test_a_client_without_a_certificate_is_refused(project):
    assert project.shell("unset RAFT_TLS_CERT RAFT_TLS_KEY; raft-server client get name || echo no") == "no\n"


def test_a_second_container_cannot_open_the_volume_of_a_node(project):
    container = project.shell("docker compose run --detach --no-deps node-0").strip()
    assert project.engine.docker("wait", container) == "2\n"
    assert "process 1 of another container" in project.engine.logs(container)


@pytest.mark.usefixtures("etcd_image")
def test_the_smoke_test_of_a_release(engine):
    engine.run(REPOSITORY / "packaging/container/smoke-test")
