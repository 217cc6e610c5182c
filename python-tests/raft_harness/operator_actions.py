"""Operations on a cluster with TLS, as the manual describes them, and the accidents that happen on the way.

Each host is a network namespace. A host without a running node is switched off, and drops all packets.
"""

import random
import shutil
import time
from collections import deque
from collections.abc import Sequence
from pathlib import Path

from raft_harness import namespaces
from raft_harness.c_toolchain import run
from raft_harness.cli import raft_server
from raft_harness.cluster import Node, if_reachable
from raft_harness.namespaces import PORT, NamespaceCluster, NamespaceNode
from raft_harness.process import server_binary
from raft_harness.releases import PREVIOUS_CLUSTER_VERSION, previous_server
from raft_harness.tls import Certificates, TlsCluster, TlsNode
from raft_harness.waiting import eventually

# Three members, three spare hosts, and three for staging.
HOSTS = 9
TIMEOUT = 120


def _switch(host: NamespaceNode, *, on: bool) -> None:
    for chain in ("INPUT", "OUTPUT"):
        policy = ["-P", chain, "ACCEPT" if on else "DROP"]
        namespaces.run("ip", "netns", "exec", host.namespace, "iptables", "-w", *policy)


class HostedNode(TlsNode):
    """A node on one of the hosts. It joins the other nodes of its cluster if `joins` is set."""

    def __init__(self, cluster: TlsCluster, node_id: str, machine: NamespaceNode, owner: "OperatedCluster"):
        super().__init__(cluster, node_id, PORT)
        self.machine, self.owner, self.host = machine, owner, machine.host
        self.log = cluster.directory / f"{node_id}-at-{self.host}.log"
        self.data = cluster.directory / self.host / node_id
        self.joins = False
        self.replaces: str | None = None

    def __repr__(self) -> str:
        return f"<{self.node_id} at {self.host}>"

    def command(self) -> list[str | Path]:
        others = ",".join(other.address for other in self.cluster.others(self))
        return [
            *("ip", "netns", "exec", self.machine.namespace),
            *(self.owner.binary, self.node_id, str(PORT), "--host", self.host, "--data-dir", self.data),
            *(("--join", others) if self.joins else ("--peers", self.cluster.peers)),
            *(("--replace", self.replaces) if self.replaces else ()),
            *self.owner.certificates.options(self.node_id),
            "--insecure",
            *self.owner.arguments,
        ]

    def start(self) -> Node:
        _switch(self.machine, on=True)
        return super().start()

    def shut_down(self) -> None:
        """Stops the process, and then the host."""
        assert self.stop() == 0
        _switch(self.machine, on=False)

    def lose_power(self) -> None:
        """Kills the host, so that nobody sees its connections close."""
        _switch(self.machine, on=False)
        self.kill()


def _start_copies(copies: Sequence[HostedNode]) -> None:
    """The older copies may form a quorum without the newest. If it has later writes, it must then rejoin."""
    newest = copies[-1]

    def has_forked() -> bool:
        return "has forked from" in newest.log_text()

    for copy in copies:
        if copy.process is None:
            copy.start()
    eventually(
        lambda: has_forked() or if_reachable(newest.is_healthy), f"{newest} is healthy or has forked", TIMEOUT
    )
    if has_forked():
        newest.kill()
        newest.wipe()
        newest.joins = True


class OperatedCluster(TlsCluster):
    """A cluster, and the actions of its operator. Use it inside the hub of its network."""

    binary: Path
    chance: random.Random

    def __init__(self, directory: Path, size: int, network: NamespaceCluster) -> None:
        self.hosts = [host for host in network if isinstance(host, NamespaceNode)]
        self.spare_hosts, self.staging_hosts = deque(self.hosts[:-size]), self.hosts[-size:]
        for host in self.hosts:
            _switch(host, on=False)
        super().__init__(directory, size)

    def _make_nodes(self, size: int) -> list[Node]:
        names = [f"node_{n}" for n in range(size)]
        self.certificates = self._issue(self.directory / "certs", names)
        return [HostedNode(self, name, self.spare_hosts.popleft(), self) for name in names]

    def _issue(self, directory: Path, names: Sequence[str]) -> Certificates:
        return Certificates.make(directory, *(f"{name}={host.host}" for name in names for host in self.hosts))

    def _shuffled(self) -> list[HostedNode]:
        return self.chance.sample([node for node in self if isinstance(node, HostedNode)], len(self))

    @property
    def is_held(self) -> bool:
        return "--max-cluster-version" in self.arguments

    def run_cli(self, *arguments: str | Path) -> None:
        variables = {"RAFT_ENDPOINTS": self.endpoints, "RAFT_TLS_CA": str(self.certificates.authority)}
        done = raft_server(*arguments, env=variables, timeout=TIMEOUT)
        assert done.code == 0, done

    def wait_ready(self) -> None:
        voters = {(node.node_id, node.address, "voter") for node in self}

        def are_ready() -> bool:
            for node in self:
                assert node.running, f"{node} has exited"
                assert node.http.get("/readyz").status == 200, node.why()["summary"]
                assert {
                    (it["node_id"], it["address"], it["role"]) for it in node.status()["members"]
                } == voters
            return True

        eventually(lambda: if_reachable(are_ready), "every node is a voter and ready", TIMEOUT, interval=0.1)

    def crash(self) -> None:
        node = self._shuffled()[0]
        self.chance.choice([node.kill, node.lose_power])()
        time.sleep(self.chance.uniform(0, 2))
        node.start()

    def rolling_restart(self) -> None:
        for node in self._shuffled():
            node.shut_down()
            time.sleep(self.chance.uniform(0, 1))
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
        """Starts copies of the disks on other hosts, and restarts the original while they run."""
        with TlsCluster(self.directory / "staging") as staging:
            hosts = zip(self, self.staging_hosts, strict=True)
            copies = [HostedNode(staging, node.node_id, host, self) for node, host in hosts]
            staging.certificates, staging.nodes = self.certificates, [*copies]
            for original, copy in zip(self, copies, strict=True):
                original.copy_data(copy.data)
            if self.chance.random() < 0.5:
                directories = [f"--data-dir={copy.data}" for copy in copies]
                self.run_cli("recover", *directories, "--force", "--peers", staging.peers, "--yes")
            for copy in self.chance.sample(copies, self.chance.randint(1, len(self))):
                copy.start().wait_responding(TIMEOUT)
            self.rolling_restart()
            _start_copies(copies)
            staging.start(TIMEOUT)[0].set_eventually("staging", True, TIMEOUT)
            for copy in copies:
                copy.lose_power()
        shutil.rmtree(staging.directory)

    def _replace(self, old: HostedNode, name: str) -> HostedNode:
        old.lose_power()
        new = HostedNode(self, name, self.spare_hosts.popleft(), self)
        new.joins, new.replaces = True, old.node_id
        self._issue(self.certificates.directory, [name])
        self.nodes = [*self.others(old), new]
        new.start()
        self.wait_ready()
        new.joins, new.replaces = False, None
        return new

    def _retire(self, old: HostedNode) -> None:
        old.lose_power()
        old.wipe()
        self.spare_hosts.append(old.machine)

    def replace_a_member(self) -> None:
        old, last = self._shuffled()[0], max(int(node.node_id.removeprefix("node_")) for node in self)
        self._replace(old, f"node_{last + 1}")
        self._retire(old)

    def boot_a_replaced_host(self) -> None:
        """Replaces a host under the same name. The old one boots again, and then its successor restarts."""
        # The other members have the old address in their --peers.
        self.rolling_restart()
        old = self._shuffled()[0]
        command = old.command()
        new = self._replace(old, old.node_id)
        old.command = lambda: command  # type: ignore[method-assign]
        try:
            old.start()
            time.sleep(self.chance.uniform(2, 4))
            new.shut_down()
            time.sleep(self.chance.uniform(3, 8))
            new.start()
            self.wait_ready()
            self.rolling_restart()
        finally:
            self._retire(old)

    def _write_marker(self, node: Node) -> int:
        """Returns a value that is acknowledged, and whose log position the running members have recorded."""
        marker = self.chance.getrandbits(48)
        for _ in range(4):
            node.set_eventually("marker", marker, TIMEOUT)
            self.wait_stored()
            # No API exposes these positions, which spread with heartbeats.
            time.sleep(0.3)
        return marker

    def _assert_marker(self, marker: int) -> None:
        found = eventually(
            lambda: if_reachable(lambda: self.alive[0].http.get_key("marker").ok()),
            "a read succeeds",
            TIMEOUT,
        )
        assert found["value"] == marker, "an acknowledged write is lost"

    def restore_images(self) -> None:
        """Restores a quorum from images, while the member with all writes keeps running."""
        intact, *restored = self._shuffled()
        self._write_marker(intact)
        for node in restored:
            node.take_disk_image()
        marker = self._write_marker(intact)
        for node in restored:
            node.lose_power()
            node.restore_disk_image()
        # Meanwhile, the running member backs off.
        time.sleep(self.chance.uniform(3, 10))
        for node in restored:
            node.start()
        self._assert_marker(marker)

    def boot_without_a_volume(self) -> None:
        """After an outage, one disk lags, one is restored, and the one with the write is mounted late."""
        lagging, restored, unmounted = self._shuffled()
        self._write_marker(restored)
        restored.take_disk_image()
        self._write_marker(restored)
        lagging.shut_down()
        marker = self._write_marker(restored)
        restored.lose_power()
        unmounted.lose_power()
        restored.restore_disk_image()
        volume = unmounted.data.rename(unmounted.data.with_suffix(".volume"))
        for node in (lagging, restored, unmounted):
            node.start().wait_responding(TIMEOUT)
            time.sleep(1)
        time.sleep(self.chance.uniform(5, 10))
        unmounted.lose_power()
        unmounted.wipe()
        volume.rename(unmounted.data)
        unmounted.start()
        self._assert_marker(marker)

    def rotate_the_certificate_authority(self) -> None:
        def install(files: dict[str, bytes]) -> None:
            for name, content in files.items():
                (self.directory / name).write_bytes(content)
                (self.directory / name).replace(self.certificates.directory / name)
            time.sleep(3)  # Nodes and clients reload the files every second.

        new = self._issue(self.directory / "new-certs", [node.node_id for node in self])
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
