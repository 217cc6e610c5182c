"""Nodes with disk fault injection: hangs, I/O errors and full disks."""

import errno
import resource
import subprocess
from pathlib import Path

import pytest

from raft_harness.cluster import Cluster, Node
from raft_harness.preload import PreloadControl


class FaultyDiskNode(Node):
    """A node whose disk faults are injected by a preloaded library."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        super().__init__(cluster, node_id, port)
        self._control = PreloadControl(self, "disk_faults")

    def command(self) -> list[str | Path]:
        return self._control.wrap(super().command())

    def set_disk_fault(self, mode: str) -> None:
        """Sets the fault mode. `disk_faults.c` lists the modes."""
        self._control.write(mode)

    def clear_disk_fault(self) -> None:
        self._control.clear()


class FaultyDiskCluster(Cluster):
    """A cluster of such nodes."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [FaultyDiskNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]

    def faulty(self, node: Node) -> FaultyDiskNode:
        assert isinstance(node, FaultyDiskNode)
        return node

    def close(self) -> None:
        for node in self.nodes:
            self.faulty(node).clear_disk_fault()
        super().close()


class PrivateMount:
    """A file system in a private mount namespace, which disappears with the process that holds it."""

    def __init__(self, directory: Path, mount: str) -> None:
        """`mount` is a shell command that mounts it at `$1`."""
        directory.mkdir(parents=True)
        script = f"{mount} && echo ready && exec sleep infinity"
        command = ["unshare", "--mount", "sh", "-c", script, "sh", str(directory)]
        self._holder = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert self._holder.stdout is not None
        if self._holder.stdout.readline() != b"ready\n":
            pytest.skip("mounting needs root")
        self.seen = Path(f"/proc/{self._holder.pid}/root{directory}")

    def enter_command(self, working_directory: Path) -> list[str]:
        """The prefix that runs a command inside the namespace."""
        enter = ["nsenter", f"--target={self._holder.pid}", "--mount"]
        # A directory opened before entering the namespace would be the one under the mount point.
        return [*enter, "sh", "-c", 'cd "$1" && shift && exec "$@"', "sh", str(working_directory)]

    def mounted(self) -> list[str]:
        """The device, directory, type and options, as in /proc/mounts."""
        lines = Path(f"/proc/{self._holder.pid}/mounts").read_text().splitlines()
        return lines[-1].split()

    def close(self) -> None:
        self._holder.kill()
        self._holder.wait()


class SmallDisk(PrivateMount):
    """A small file system that is easy to fill."""

    def __init__(self, directory: Path, mebibytes: int) -> None:
        super().__init__(directory, f'mount -t tmpfs -o size={mebibytes}m tmpfs "$1"')
        self._filler = self.seen / "filler"

    def fill(self) -> None:
        """Uses up all free space."""
        with self._filler.open("ab", buffering=0) as file:
            for size in (1 << 20, 4096):
                try:
                    while True:
                        file.write(b"x" * size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise

    def free_space(self) -> None:
        self._filler.unlink(missing_ok=True)


class RemountableDisk(PrivateMount):
    """An ext4 file system that the kernel makes read-only after an error, as most distributions set it up."""

    def __init__(self, directory: Path, mebibytes: int) -> None:
        self._image = directory.with_suffix(".ext4")
        make = f"truncate -s {mebibytes}M {self._image} && mkfs.ext4 -q {self._image}"
        self._directory, self._mount = directory, f'mount -o loop,errors=remount-ro {self._image} "$1"'
        super().__init__(directory, f"{make} && {self._mount}")

    def fail(self) -> None:
        """Makes the kernel detect a file system error."""
        device = Path(self.mounted()[0]).name
        Path(f"/sys/fs/ext4/{device}/trigger_fs_error").write_text("a test")

    def repair(self) -> None:
        """Repairs the file system, as an operator would after the node has stopped."""
        # e2fsck exits with 1 if it has corrected errors.
        script = f'umount "$1" && {{ e2fsck -fp {self._image} >&2 || [ $? = 1 ]; }} && {self._mount}'
        directory = str(self._directory)
        subprocess.run([*self.enter_command(Path("/")), "sh", "-c", script, "sh", directory], check=True)


class SmallDiskNode(Node):
    """A node whose data directory is on a small file system."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        super().__init__(cluster, node_id, port)
        # Enough for the tests' writes, the preallocated segment and the reserve.
        self.disk = SmallDisk(self.data, mebibytes=120)

    def command(self) -> list[str | Path]:
        return [*self.disk.enter_command(self.cluster.directory), *super().command()]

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


class RemountableDiskNode(Node):
    """A node whose disk can become read-only."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        super().__init__(cluster, node_id, port)
        self.disk = RemountableDisk(self.data, mebibytes=200)

    def command(self) -> list[str | Path]:
        return [*self.disk.enter_command(self.cluster.directory), *super().command()]


class RemountableDiskCluster(Cluster):
    """A cluster of such nodes."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [RemountableDiskNode(self, node.node_id, node.port) for node in super()._make_nodes(size)]

    def remountable(self, node: Node) -> RemountableDiskNode:
        assert isinstance(node, RemountableDiskNode)
        return node

    def close(self) -> None:
        super().close()
        for node in self.nodes:
            self.remountable(node).disk.close()


def limit_descriptors(node: Node, count: int) -> None:
    """Sets the running node's limit of open files. Below its current count, it can open no more."""
    assert node.process is not None
    _, most = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (count, most))
