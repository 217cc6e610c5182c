"""The image with etcd's paths starts the setups that are written for etcd's image."""

import shutil
from contextlib import contextmanager
from functools import partial

import pytest
from raft_harness import eventually
from raft_harness.c_toolchain import require_tools

pytestmark = [pytest.mark.long, pytest.mark.deadline(600)]

EVERYWHERE = "--listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://etcd:2379"
PEER_TLS = "--peer-cert-file=/a --peer-key-file=/b --peer-trusted-ca-file=/c --peer-client-cert-auth"


class Container:
    def __init__(self, engine, name):
        self.engine = engine
        self.name = name

    def etcdctl(self, *arguments):
        """Runs the host's etcdctl against the published port."""
        address = self.engine.docker("port", self.name, "2379").strip()
        return self.engine.run("etcdctl", f"--endpoints={address}", "--command-timeout=20s", *arguments)

    def client(self, *arguments):
        return self.engine.docker("exec", self.name, "raft-server", "client", *arguments)

    def logs(self):
        return self.engine.logs(self.name)


@pytest.fixture
def run_etcd(engine, etcd_image):
    """Runs the image with options of `docker run` and a command, until the block ends."""
    require_tools("etcdctl")

    @contextmanager
    def run(options, command=""):
        container = Container(engine, f"{engine.prefix}-etcd")
        published = ["--name", container.name, "--publish", "127.0.0.1::2379"]
        engine.docker("run", "--detach", *published, *options.split(), etcd_image, *command.split())
        try:
            eventually(lambda: "ready to serve client" in container.logs(), "it is ready", interval=0.2)
            yield container
        finally:
            print(container.logs())
            engine.docker("rm", "--force", container.name)

    return run


@pytest.mark.parametrize(
    ("options", "command"),
    [
        ("", f"/usr/local/bin/etcd --name=s1 {EVERYWHERE}"),
        ("--env ETCD_NAME=s2 --env ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379", ""),
        ("", f"etcd --data-dir=/etcd-data {EVERYWHERE}"),
        ("", f"etcd --name=s4 {EVERYWHERE} --listen-peer-urls=https://0.0.0.0:2380 {PEER_TLS}"),
        ("--user 1001", f"etcd --data-dir=/tmp/etcd {EVERYWHERE}"),
    ],
    ids=["path", "variables", "data directory", "peer TLS", "temporary files of any user"],
)
def test_a_client_writes_and_reads(run_etcd, options, command):
    with run_etcd(options, command) as container:
        assert container.etcdctl("put", "k", "v") == "OK\n"
        assert container.etcdctl("get", "k") == "k\nv\n"
        container.client("probe", "ready", "--endpoints", "127.0.0.1:2379")
        container.client("probe", "ready", "--endpoints", "[::1]:2379")


def test_a_bitnami_setup_uses_its_volume_unless_it_has_data_elsewhere(run_etcd, tmp_path):
    default = tmp_path / "default"
    volume = tmp_path / "volume"
    default.mkdir()
    volume.mkdir()
    without_volume = f"--env ALLOW_NONE_AUTHENTICATION=yes --volume {default}:/var/lib/etcd"
    bitnami = partial(run_etcd, f"{without_volume} --volume {volume}:/bitnami/etcd")
    with run_etcd(without_volume) as container:
        assert container.etcdctl("put", "k", "earlier") == "OK\n"
    with bitnami() as container:
        assert container.etcdctl("get", "k") == "k\nearlier\n"
        assert "move that directory to /bitnami/etcd/data" in container.logs()
    (default / "default.etcd").rename(volume / "data")
    with bitnami() as container:
        assert container.etcdctl("get", "k") == "k\nearlier\n"
    shutil.rmtree(volume / "data")
    with bitnami() as container:
        assert container.etcdctl("put", "k", "new") == "OK\n"
    assert (volume / "data").exists()
    assert not (default / "default.etcd").exists()
