"""Routine operations on a cluster with TLS, as the manual describes them. Each keeps a quorum running."""

import random
import shutil
import time
from pathlib import Path

from raft_harness.c_toolchain import run
from raft_harness.cli import raft_server
from raft_harness.cluster import Node, if_reachable
from raft_harness.ports import free_ports
from raft_harness.process import server_binary
from raft_harness.releases import previous_server
from raft_harness.tls import Certificates, TlsCluster, TlsNode
from raft_harness.waiting import eventually

PREVIOUS_CLUSTER_VERSION = 6
TIMEOUT = 120


class OperatedNode(TlsNode):
    """A node that starts with its cluster's current `binary`."""

    cluster: "OperatedCluster"
    replaces: Node | None = None

    def command(self) -> list[str | Path]:
        command = [self.cluster.binary, *super().command()[1:]]
        return [*_with_join(self, command), "--replace", self.replaces.node_id] if self.replaces else command


class CopiedNode(TlsNode):
    """A node that starts from a copy of a disk, or joins if it has none."""

    def command(self) -> list[str | Path]:
        command = super().command()
        return command if self.data.exists() else _with_join(self, command)


def _with_join(node: Node, command: list[str | Path]) -> list[str | Path]:
    peers = command.index("--peers")
    members = ",".join(other.address for other in node.cluster.others(node))
    return [*command[:peers], "--join", members, *command[peers + 2 :]]


def _start_copies(staging: TlsCluster) -> None:
    """The older copies may form a quorum without the newest. If it has later writes, it must then rejoin."""
    newest = staging[-1]

    def has_forked() -> bool:
        return "has forked from" in newest.log_text()

    for copy in staging:
        if copy.process is None:
            copy.start()
    eventually(
        lambda: has_forked() or if_reachable(newest.is_healthy), f"{newest} is healthy or has forked", TIMEOUT
    )
    if has_forked():
        newest.kill()
        newest.wipe()
    staging.start(TIMEOUT)


class OperatedCluster(TlsCluster):
    """A cluster, and the actions of its operator."""

    binary: Path
    chance: random.Random

    def _make_nodes(self, size: int) -> list[Node]:
        return [OperatedNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]

    @property
    def is_held(self) -> bool:
        return "--max-cluster-version" in self.arguments

    def run_cli(self, *arguments: str | Path) -> None:
        variables = {"RAFT_ENDPOINTS": self.endpoints, "RAFT_TLS_CA": str(self.certificates.authority)}
        done = raft_server(*arguments, env=variables, timeout=TIMEOUT)
        assert done.code == 0, done

    def wait_ready(self) -> None:
        self.wait_healthy(TIMEOUT)
        voters = {node.node_id: "voter" for node in self}
        eventually(
            lambda: all(
                node.http.get("/readyz").status == 200 and node.member_roles() == voters for node in self
            ),
            "every node is a voter and ready",
            TIMEOUT,
        )

    def crash(self) -> None:
        node = self.chance.choice(self.nodes)
        node.kill()
        time.sleep(self.chance.uniform(0, 2))
        node.start()

    def rolling_restart(self) -> None:
        for node in self.chance.sample(self.nodes, len(self)):
            assert node.stop() == 0
            node.start()
            self.wait_ready()

    def back_up(self) -> None:
        backup, restored = self.directory / "backup", self.directory / "restored"
        self.run_cli("backup", "--output", backup)
        self.run_cli("backup", "--verify", backup)
        reader = previous_server() if self.is_held else self.binary
        run(reader, "restore", backup, "restored", "127.0.0.1:1", "--data-dir", restored)
        shutil.rmtree(restored)
        backup.unlink()

    def run_a_copy(self) -> None:
        """Starts copies of the disks on other ports, and restarts the original while they run."""
        with TlsCluster(self.directory / "staging", arguments=self.arguments) as staging:
            staging.certificates = self.certificates
            staging.nodes = [CopiedNode(staging, node.node_id, *free_ports(1)) for node in self]
            for original, copy in zip(self, staging, strict=True):
                original.copy_data(copy.data)
            for copy in self.chance.sample(staging.nodes, self.chance.randint(1, len(self))):
                copy.start().wait_responding(TIMEOUT)
            self.rolling_restart()
            # Copies from different times need the latest cluster version to continue.
            if not self.is_held:
                _start_copies(staging)
                staging[0].set_eventually("staging", True, TIMEOUT)
        shutil.rmtree(staging.directory)

    def replace_a_member(self) -> None:
        name = f"node_{max(int(node.node_id.removeprefix('node_')) for node in self) + 1}"
        new = OperatedNode(self, name, *free_ports(1))
        new.replaces = self.chance.choice(self.nodes)
        new.replaces.kill()
        new.replaces.wipe()
        Certificates.make(self.certificates.directory, name)
        self.nodes = [*self.others(new.replaces), new]
        new.start()
        self.wait_ready()
        new.replaces = None

    def rotate_the_certificate_authority(self) -> None:
        def install(files: dict[str, bytes]) -> None:
            for name, content in files.items():
                (self.directory / name).write_bytes(content)
                (self.directory / name).replace(self.certificates.directory / name)
            time.sleep(3)  # Nodes and clients reload the files every second.

        new = Certificates.make(self.directory / "new-certs", *(node.node_id for node in self))
        files = {path.name: path.read_bytes() for path in new.directory.iterdir()}
        authority = files.pop("ca.crt")
        install({"ca.crt": self.certificates.authority.read_bytes() + authority})
        install(files)
        install({"ca.crt": authority})
        shutil.rmtree(new.directory)
        for node in self:
            node.http.close()
            node.http.context = self.certificates.context("client")

    def _deploy(self, binary: Path, *arguments: str) -> None:
        self.binary, self.arguments = binary, list(arguments)
        self.rolling_restart()

    def upgrade_and_hold(self) -> None:
        self._deploy(server_binary(), "--max-cluster-version", str(PREVIOUS_CLUSTER_VERSION))

    def roll_back_and_upgrade(self) -> None:
        self._deploy(previous_server())
        self.upgrade_and_hold()

    def finalize(self) -> None:
        assert {node.status()["level"] for node in self} == {PREVIOUS_CLUSTER_VERSION}
        self._deploy(server_binary())
        eventually(lambda: self[0].status()["level"] > PREVIOUS_CLUSTER_VERSION, "the cluster version rises")
