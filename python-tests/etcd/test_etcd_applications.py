"""Unmodified applications of etcd, installed from PyPI: pifpaf's fixture, and Patroni with PostgreSQL."""

import json
import os
import shutil
import signal
import sys
import tempfile
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from raft_harness import Cluster, Http, cli, eventually
from raft_harness.c_toolchain import require_tools, run
from raft_harness.etcd_api import b64, get
from raft_harness.http import Unreachable
from raft_harness.ports import free_ports
from raft_harness.process import Process, server_binary
from raft_harness.skip_report import not_installed

pytestmark = [pytest.mark.long, pytest.mark.deadline(900)]

POSTGRESQL = max(Path("/usr/lib/postgresql").glob("*/bin"), default=Path("missing"))
# PostgreSQL refuses to run as root.
AS_NOBODY = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "--pdeathsig=KILL"]


def install(directory: Path, *packages: str) -> None:
    """Creates a virtual environment with the system's Python, which every user can run."""
    require_tools("/usr/bin/python3")
    run("/usr/bin/python3", "-m", "venv", "--without-pip", directory)
    run(sys.executable, "-m", "pip", "--python", directory, "install", "--no-compile", *packages, timeout=400)


def test_the_fixture_of_pifpaf(tmp_path):
    require_tools("etcdctl")
    install(tmp_path, "pifpaf==3.4.0")
    (tmp_path / "etcd").symlink_to(server_binary())
    port, peer_port = free_ports(2)
    fixture = [tmp_path / "bin/pifpaf", "run", "etcd", f"--port={port}", f"--peer-port={peer_port}"]
    script = f'etcdctl put name Raft && "$0" client --endpoints 127.0.0.1:{port} get name'
    env = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = cli.run([*fixture, "--", "sh", "-c", script, server_binary()], tmp_path, env, timeout=120)
    assert (done.code, done.out.split()) == (0, ["OK", "Raft"]), done


class Patroni:
    """A Patroni process and its PostgreSQL server."""

    def __init__(self, name: str, directory: Path, store: Cluster) -> None:
        self.name, self.data = name, directory / name
        self.api_port, self.port = free_ports(2)
        api, address = f"127.0.0.1:{self.api_port}", f"127.0.0.1:{self.port}"
        config = {
            "scope": "shop",
            "name": name,
            "etcd3": {"hosts": store.endpoints},
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 9},
                "initdb": ["no-sync", "data-checksums"],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self.data),
                "bin_dir": str(POSTGRESQL),
                "pgpass": str(self.data.with_suffix(".pgpass")),
                "use_pg_rewind": True,
                "basebackup": [{"checkpoint": "fast"}],
                "parameters": {"unix_socket_directories": ""},
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "copy"},
                },
            },
        }
        self.data.with_suffix(".yml").write_text(json.dumps(config))
        self.log = store.directory / f"{name}.log"
        self.start()

    def start(self) -> None:
        user = AS_NOBODY if os.geteuid() == 0 else []
        command = [*user, self.data.parent / "bin/patroni", self.data.with_suffix(".yml")]
        self.process = Process(command, self.log, self.data.parent, {"HOME": str(self.data.parent)})

    def kill(self) -> None:
        """Ends both programs, without releasing the leader key."""
        self.process.kill()
        pid_file = self.data / "postmaster.pid"
        with suppress(FileNotFoundError, ProcessLookupError):
            os.kill(abs(int(pid_file.read_text().split()[0])), signal.SIGQUIT)
            eventually(lambda: not pid_file.exists(), "PostgreSQL exits")

    def wait_for_role(self, role: str) -> None:
        def has_role() -> bool:
            if not self.process.running:
                pytest.fail(self.process.output())
            with suppress(Unreachable), closing(Http("127.0.0.1", self.api_port)) as http:
                return http.get(f"/{role}").status == 200
            return False

        eventually(has_role, f"{self.name} is the {role}; see {self.log}", 180, interval=0.5)

    def wait_for_cycles_as_leader(self, count: int) -> None:
        since = self.log.stat().st_size
        eventually(lambda: self.process.output(since).count("leader with the lock") >= count, "it leads", 120)

    def sql(self, statement: str) -> str:
        return run(POSTGRESQL / "psql", f"postgresql://postgres@127.0.0.1:{self.port}", "-XAtc", statement)

    def wait_for_orders(self, count: int) -> None:
        eventually(lambda: int(self.sql("SELECT count(*) FROM orders")) == count, "it replicates", 120, 0.5)


@pytest.fixture
def start_patroni(cluster):
    if not (POSTGRESQL / "postgres").exists():
        pytest.skip(not_installed(["postgresql"]))
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        install(Path(directory), "patroni[etcd3]==4.1.6", "psycopg[binary]==3.3.11")
        if os.geteuid() == 0:
            shutil.chown(directory, "nobody")

        def start(name, role):
            member = Patroni(name, Path(directory), cluster)
            cleanup.callback(member.kill)
            member.wait_for_role(role)
            return member

        yield start


def test_patroni_survives_failovers_of_the_store_and_of_postgresql(cluster, start_patroni):
    def leader_key():
        return get(cluster.wait_for_leader().http, "/service/shop/leader")["kvs"][0]

    first, second = start_patroni("first", "primary"), start_patroni("second", "replica")
    first.sql("CREATE TABLE orders (id serial)")
    held = leader_key()
    # Each node fails as the leader, so Patroni also loses the one that it uses. This outlasts its TTL.
    for node in cluster:
        run(server_binary(), "client", "--endpoints", cluster.endpoints, "transfer", node.node_id)
        node.kill()
        first.wait_for_cycles_as_leader(5)
        first.sql("INSERT INTO orders DEFAULT VALUES")
        node.start().wait_healthy()
    assert leader_key() == held
    assert "demot" not in first.process.output().lower()
    second.wait_for_orders(3)

    first.kill()
    cluster.wait_for_leader().kill()
    second.wait_for_role("primary")
    assert leader_key()["value"] == b64("second")
    eventually(lambda: second.sql("INSERT INTO orders DEFAULT VALUES"), "the promotion ends", interval=0.5)
    first.start()
    first.wait_for_role("replica")
    first.wait_for_orders(4)
