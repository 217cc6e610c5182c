"""The image with etcd's paths starts the setups that are written for etcd's image.

No container engine runs: the test builds the file system and follows the Dockerfile, in a chroot with a
network namespace of its own.
"""

import json
import re
import shutil
import stat
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from raft_harness import eventually, namespaces
from raft_harness.c_toolchain import require_tools
from raft_harness.cli import run
from raft_harness.process import REPOSITORY, Process, server_binary

pytestmark = pytest.mark.full

# Saves the Dockerfile and the context.
ENGINE = """#!/bin/sh
while [ $# -gt 1 ]; do [ "$1" != --file ] || cp "$2" "$SAVED/Dockerfile"; shift; done
cp -a "$1" "$SAVED/context"
"""
# The namespace's address, which a listener on localhost does not serve.
OUTSIDE = "10.77.0.1"
EVERYWHERE = "--listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://etcd:2379"
PEER_TLS = "--peer-cert-file=/a --peer-key-file=/b --peer-trusted-ca-file=/c --peer-client-cert-auth"

Image = tuple[Path, dict[str, str]]


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Image:
    """The file system, and the Dockerfile's instructions."""
    if reason := namespaces.unavailable_reason():
        pytest.skip(reason)
    require_tools("etcdctl")
    saved = tmp_path_factory.mktemp("image")
    (saved / "engine").write_text(ENGINE)
    (saved / "engine").chmod(0o755)
    env = {"CONTAINER_ENGINE": saved / "engine", "BUILT": server_binary().parent}
    env |= {"SAVED": saved, "PACKAGES_DIR": saved}
    built = run(
        [REPOSITORY / "packaging/build", "etcd-image"], env={k: str(v) for k, v in env.items()}, timeout=120
    )
    assert built.code == 0, built
    instructions = re.findall(r"^([A-Z]+) (.*)", (saved / "Dockerfile").read_text(), re.MULTILINE)
    root = saved / "root"
    for source, target in (text.split() for name, text in instructions if name == "COPY"):
        shutil.copytree(saved / "context" / source, root / target[1:], symlinks=True, dirs_exist_ok=True)
    # Unlike the server in a real image, this one is linked dynamically.
    for library in re.findall(r"/\S+", subprocess.check_output(["ldd", server_binary()], text=True)):
        (root / library[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, root / library[1:])
    return root, dict(instructions)


@contextmanager
def container(image: Image, directory: Path, command: str, variables: str) -> Iterator[Process]:
    """Runs the image until the block ends."""
    root, instructions = image
    words = json.loads(instructions.get("ENTRYPOINT", "[]")) + (
        command.split() or json.loads(instructions["CMD"])
    )
    (root / instructions["WORKDIR"][1:]).mkdir(parents=True, exist_ok=True)
    network = f'ip link set lo up && ip address add {OUTSIDE} dev lo && exec "$@"'
    wrapper = ["unshare", "--net", "sh", "-c", network, "-", "env", "-i", *instructions["ENV"].split()]
    wrapper += [*variables.split(), str(shutil.which("unshare")), f"--root={root}"]
    wrapper += [f"--wd={instructions['WORKDIR']}", f"--setuid={instructions.get('USER', '0').split(':')[0]}"]
    (directory / "log").unlink(missing_ok=True)
    process = Process([*wrapper, *words], directory / "log", directory)
    try:
        eventually(lambda: "ready to serve client" in process.output() or not process.running, "it is ready")
        assert process.running, process.output()
        yield process
    finally:
        process.kill()


def inside(process: Process, *command: str) -> str:
    return run(["nsenter", "--net", f"--target={process.pid}", *command]).out


def etcdctl(process: Process, *arguments: str, host: str = OUTSIDE) -> str:
    return inside(process, "etcdctl", f"--endpoints={host}:2379", "--command-timeout=20s", *arguments)


@pytest.mark.parametrize(
    ("command", "variables"),
    [
        (f"/usr/local/bin/etcd --name=s1 {EVERYWHERE}", ""),
        ("", "ETCD_NAME=s2 ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379"),
        (f"etcd --data-dir=/etcd-data {EVERYWHERE}", ""),
        (f"etcd --name=s4 {EVERYWHERE} --listen-peer-urls=https://0.0.0.0:2380 {PEER_TLS}", ""),
    ],
    ids=["path", "variables", "data directory", "peer TLS"],
)
def test_a_client_writes_and_reads(image: Image, tmp_path: Path, command: str, variables: str) -> None:
    with container(image, tmp_path, command, variables) as process:
        has_ipv6 = "::1" in inside(process, "ip", "address")
        for host in [OUTSIDE, *["[::1]"] * has_ipv6]:
            assert etcdctl(process, "put", "k", host, host=host) == "OK\n"
            assert etcdctl(process, "get", "k", host=host) == f"k\n{host}\n"


def test_a_bitnami_setup_uses_its_volume_unless_it_has_data_elsewhere(image: Image, tmp_path: Path) -> None:
    layer, volume = image[0] / "var/lib/etcd/default.etcd", image[0] / "bitnami/etcd"
    bitnami = partial(container, image, tmp_path, "", "ALLOW_NONE_AUTHENTICATION=yes")
    with bitnami() as process:
        assert etcdctl(process, "put", "k", "earlier") == "OK\n"
    volume.mkdir(parents=True)
    with bitnami() as process:
        assert etcdctl(process, "get", "k") == "k\nearlier\n"
        assert "move that directory to /bitnami/etcd/data" in process.output()
    layer.rename(volume / "data")
    with bitnami() as process:
        assert etcdctl(process, "get", "k") == "k\nearlier\n"
    shutil.rmtree(volume / "data")
    with bitnami() as process:
        assert etcdctl(process, "put", "k", "new") == "OK\n"
    assert ((volume / "data").exists(), layer.exists()) == (True, False)


def test_every_user_can_write_temporary_files(image: Image) -> None:
    assert stat.S_IMODE((image[0] / "tmp").stat().st_mode) == 0o1777
