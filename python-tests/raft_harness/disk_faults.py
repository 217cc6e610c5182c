"""Nodes whose disks can be made sick while they run: hung, failing, full."""

import errno
import resource
import subprocess
from pathlib import Path

import pytest

from raft_harness.cluster import Cluster, Node
from raft_harness.preload import Control


class SickNode(Node):
    """A node with a disk that does as it is told."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        super().__init__(cluster, node_id, port)
        self._control = Control(self, "sick_disk")

    def command(self) -> list[str | Path]:
        return self._control.before(super().command())

    def disk(self, sickness: str) -> None:
        """A word that `sick_disk.c` explains, from now on."""
        self._control.tell(sickness)

    def disk_recovers(self) -> None:
        self._control.withdraw()

    def codes(self) -> list[str]:
        """What `/api/why` names, the most important first."""
        return [reason["code"] for reason in self.why()["reasons"]]


class SickCluster(Cluster):
    """A cluster of such nodes."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [SickNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]

    def sick(self, node: Node) -> SickNode:
        assert isinstance(node, SickNode)
        return node

    def close(self) -> None:
        for node in self.nodes:
            self.sick(node).disk_recovers()
        super().close()


class OwnDisk:
    """A file system in a mount namespace that goes away with the process that holds it."""

    def __init__(self, directory: Path, mount: str) -> None:
        """`mount` is a command of the shell that mounts it at `$1`."""
        directory.mkdir(parents=True)
        script = f"{mount} && echo ready && exec sleep infinity"
        command = ["unshare", "--mount", "sh", "-c", script, "sh", str(directory)]
        self._holder = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert self._holder.stdout is not None
        if self._holder.stdout.readline() != b"ready\n":
            pytest.skip("mounting needs root")
        self.seen = Path(f"/proc/{self._holder.pid}/root{directory}")

    def entered(self, working_directory: Path) -> list[str]:
        """What starts a command within."""
        enter = ["nsenter", f"--target={self._holder.pid}", "--mount"]
        # A directory that was open before the file system was entered would be the one below it.
        return [*enter, "sh", "-c", 'cd "$1" && shift && exec "$@"', "sh", str(working_directory)]

    def mounted(self) -> list[str]:
        """The device, the directory, the kind and the options, as in /proc/mounts."""
        lines = Path(f"/proc/{self._holder.pid}/mounts").read_text().splitlines()
        return lines[-1].split()

    def close(self) -> None:
        self._holder.kill()
        self._holder.wait()


class SmallDisk(OwnDisk):
    """A file system that is soon full."""

    def __init__(self, directory: Path, mebibytes: int) -> None:
        super().__init__(directory, f'mount -t tmpfs -o size={mebibytes}m tmpfs "$1"')
        self._filler = self.seen / "filler"

    def fill(self) -> None:
        """Leaves no room at all."""
        with self._filler.open("ab", buffering=0) as file:
            for size in (1 << 20, 4096):
                try:
                    while True:
                        file.write(b"x" * size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise

    def make_room(self) -> None:
        self._filler.unlink(missing_ok=True)


class FragileDisk(OwnDisk):
    """An ext4 file system that the kernel makes read-only after an error, as most distributions set it up."""

    def __init__(self, directory: Path, mebibytes: int) -> None:
        self._image = directory.with_suffix(".ext4")
        make = f"truncate -s {mebibytes}M {self._image} && mkfs.ext4 -q {self._image}"
        self._directory, self._mount = directory, f'mount -o loop,errors=remount-ro {self._image} "$1"'
        super().__init__(directory, f"{make} && {self._mount}")

    def fail(self) -> None:
        """The kernel finds an error in the file system."""
        device = Path(self.mounted()[0]).name
        Path(f"/sys/fs/ext4/{device}/trigger_fs_error").write_text("a test")

    def repair(self) -> None:
        """What an operator does, once the node has stopped."""
        # e2fsck ends with 1 if it has mended something.
        script = f'umount "$1" && {{ e2fsck -fp {self._image} >&2 || [ $? = 1 ]; }} && {self._mount}'
        directory = str(self._directory)
        subprocess.run([*self.entered(Path("/")), "sh", "-c", script, "sh", directory], check=True)


class SmallDiskNode(Node):
    """A node with such a disk for its data directory."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        super().__init__(cluster, node_id, port)
        # Room for what the tests write, and for the segment and the reserve that are prepared.
        self.disk = SmallDisk(self.data, mebibytes=120)

    def command(self) -> list[str | Path]:
        return [*self.disk.entered(self.cluster.directory), *super().command()]

    def codes(self) -> list[str]:
        """What `/api/why` names, the most important first."""
        return [reason["code"] for reason in self.why()["reasons"]]

    def has_reserve(self) -> bool:
        return (self.disk.seen / "reserve").exists()


class SmallDiskCluster(Cluster):
    """A cluster of such nodes."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [SmallDiskNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]

    def small(self, node: Node) -> SmallDiskNode:
        assert isinstance(node, SmallDiskNode)
        return node

    def close(self) -> None:
        super().close()
        for node in self.nodes:
            self.small(node).disk.close()


class FragileNode(Node):
    """A node whose disk can become read-only."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        super().__init__(cluster, node_id, port)
        self.disk = FragileDisk(self.data, mebibytes=200)

    def command(self) -> list[str | Path]:
        return [*self.disk.entered(self.cluster.directory), *super().command()]


class FragileCluster(Cluster):
    """A cluster of such nodes."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [FragileNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]

    def fragile(self, node: Node) -> FragileNode:
        assert isinstance(node, FragileNode)
        return node

    def close(self) -> None:
        super().close()
        for node in self.nodes:
            self.fragile(node).disk.close()


def limit_descriptors(node: Node, count: int) -> None:
    """How many files the running node may have open: fewer than it has, and it can open no other."""
    assert node.process is not None
    _, most = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (count, most))
