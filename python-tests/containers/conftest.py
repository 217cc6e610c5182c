"""One container engine for all tests, which must leave it as they found it."""

import pytest
from raft_harness.container_engine import Engine, Podman, docker_runs
from raft_harness.container_images import build_image


@pytest.fixture(scope="package")
def engine(tmp_path_factory):
    created = Engine() if docker_runs() else Podman(tmp_path_factory.mktemp("podman"))
    yield created
    created.close()


@pytest.fixture(autouse=True)
def _no_leftovers(engine):
    before = engine.leftovers()
    yield
    assert engine.leftovers() <= before


@pytest.fixture(scope="package")
def server_image(engine, tmp_path_factory):
    return build_image(engine, "image", tmp_path_factory.mktemp("image"))


@pytest.fixture(scope="package")
def etcd_image(engine, tmp_path_factory):
    return build_image(engine, "etcd-image", tmp_path_factory.mktemp("image"))
