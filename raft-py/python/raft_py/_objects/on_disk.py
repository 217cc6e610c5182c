"""Runs a state machine that keeps its state in a folder."""

from __future__ import annotations

import abc
import contextlib
from collections.abc import Iterator
from pathlib import Path

from raft_py._errors import ConfigError
from raft_py._objects.class_checks import check_hook
from raft_py._objects.class_traits import ClassTraits, declare_traits, traits_of
from raft_py._objects.execution_context import context
from raft_py._objects.folds import FOLD_LEVEL
from raft_py._objects.graph_types import GRAPH_LEVEL
from raft_py._objects.machine_host import MachineFailure, MachineHost
from raft_py._objects.machine_protocol import has_method
from raft_py._objects.replicated_members import parts_of, signature_of

# A saved mark has the highest of these cluster versions that the state has reached.
_SAVED_LEVELS = (FOLD_LEVEL, GRAPH_LEVEL)


class OnDisk(abc.ABC):
    """A state machine whose state is in a folder of the node, and may be larger than the memory. `Database`
    is one for SQLite. Derive from this class for other storage, and add `apply` or `@replicated` methods.

    Changes must not become durable until `save`, which the node calls at each snapshot: after a restart, it
    applies all later commands again. The snapshot contains the mark of that `save`, and a copy of the folder.
    If `open` returns another mark, or raises, the node unpacks the copy. So the folder is only a cache.

    Only the files are state. `open` must set all attributes that commands change. `run_version` is called
    once for each version, in order, and its changes are saved like those of a command.
    """

    @abc.abstractmethod
    def open(self, folder: Path) -> str | None:
        """Opens the state that was saved in a folder, and returns its mark. In an empty folder, it creates
        the initial state, and returns None."""

    @abc.abstractmethod
    def save(self, mark: str) -> None:
        """Commits all changes since the last `save`, together with the mark, in one transaction. An exception
        halts the object."""

    @abc.abstractmethod
    def copy(self, folder: Path) -> None:
        """Writes the saved state, with its mark, to an empty folder. It runs on another thread, while
        commands and queries continue; `save` and `close` wait for it. After an exception, the node keeps its
        log, and tries again at the next snapshot."""

    def close(self) -> None:  # noqa: B027
        """Closes the files, and drops the changes since the last `save`. One call follows each `open`, also
        one that has raised."""

    def _raft_create_host(self, on: str | None) -> OnDiskHost:
        return OnDiskHost(self, on)


declare_traits(OnDisk, ClassTraits(("open", "save", "copy", "close", "run_version"), is_on_disk=True))


class OnDiskHost(MachineHost):
    """An `OnDisk` as the native module uses it. The object gets the node's mark together with this host's log
    index, version and cluster version, so that they are saved with the state."""

    is_on_disk = True
    machine: OnDisk
    digest_of_copy: int | None = None
    """What the replicas compare of the last copy, if anything."""

    def __init__(self, machine: OnDisk, on: str | None = None) -> None:
        for name in traits_of(type(machine)).node_only_methods:
            if signature_of(getattr(type(machine), name, None)):
                raise ConfigError(
                    f"{type(machine).__name__}.{name} cannot be @replicated, because the node calls it to "
                    "manage the files: give your method another name"
                )
        for name, parameter in (("open", "folder"), ("save", "mark"), ("copy", "folder")):
            check_hook(machine, name, parameter)
        check_hook(machine, "close")
        super().__init__(machine, on)
        self._level_in_log = 1
        """The cluster version that the log has reached in this run. After a restore, the mark tells."""

    def level_raised(self, level: int) -> None:
        """Notes the cluster version. Unlike an object in memory, this one changes only at `_SAVED_LEVELS`."""
        self._level_in_log = level
        self._set_level(max(level, self.level))

    def _set_level(self, level: int) -> None:
        self.level = level
        self.protocol.keep_folds(level >= FOLD_LEVEL)

    def can_resume(self, _folder: str | Path) -> bool:
        """Whether a node without a snapshot can keep this folder."""
        return False

    def resume_from(self, _mark: str) -> bool:
        """Whether the open state can continue from the snapshot with this mark, which is not its last."""
        return False

    def open(self, folder: str | Path) -> str | None:
        """Opens a state, and returns the node's mark."""
        with self._calling("open", folder):
            saved = self.machine.open(Path(folder))
            mark, index, running, *level = ("", "0", "1") if saved is None else saved.split()
            self.index, self.running, self.failure = int(index), int(running), ""
        self._set_level(max([self._level_in_log, *map(int, level)]))
        self._notify_waiters()
        return mark or None

    def save(self, mark: str) -> None:
        """Commits the state."""
        try:
            with self._calling("save"):
                self.machine.save(self._saved_mark(mark))
        finally:
            self._check_files()

    def _saved_mark(self, mark: str) -> str:
        saved = f"{mark} {self.index} {self.running}"
        reached = [level for level in _SAVED_LEVELS if level <= self.level]
        return f"{saved} {reached[-1]}" if reached else saved

    def copy(self, folder: str | Path, _is_compared: bool = True) -> None:
        """Copies the saved state. Another thread calls this."""
        with self._calling("copy"):
            self.machine.copy(Path(folder))

    def close(self) -> None:
        """Closes the state."""
        with self._calling("close"):
            self.machine.close()

    def digest(self) -> int:
        """Hashes the state, in a simulation."""
        return 0

    @contextlib.contextmanager
    def _calling(self, name: str, folder: str | Path = "") -> Iterator[None]:
        try:
            with context.entered("snapshot", self):
                yield
        except Exception as error:
            reason = f"{self.name}.{name}({folder}) raised {type(error).__name__}: {error}"
            # The node retries a failed copy, and only logs a failure to close.
            raise (self.fail if name in ("open", "save") else MachineFailure)(reason) from error

    def snapshot(self) -> bytes:
        """Returns nothing: the state is not in the object."""
        return b""

    def reset(self) -> None:
        """Prepares another start of the node, which opens the state again."""
        self.failure = ""
        self.applied = 0
        self._level_in_log = 1

    def run_version(self, version: int) -> None:
        """Switches to each version in turn, because each may convert the state of the one before."""
        while self.running < version:
            self.running += 1
            try:
                with context.entered("apply", self):
                    self._switch_version()
            except BaseException as error:
                raise self._stop(f"run_version({self.running})", error) from error
            finally:
                self._check_files()
            self.changed.notify()

    def _switch_version(self) -> None:
        if has_method(self.machine, "run_version"):
            self.machine.run_version(self.running)  # type: ignore[attr-defined]

    def _check_files(self) -> None:
        """Fails the object after a failure of its storage, even if a command has caught the exception."""


def create_host(machine: object, on: str | None = None) -> MachineHost:
    """Returns the host for a state machine of either kind."""
    if isinstance(machine, OnDisk):
        return machine._raft_create_host(on)
    for name, part in parts_of(machine).items():
        if isinstance(part, OnDisk):
            raise ConfigError(
                f"{name!r} keeps its state on disk, so it cannot be in a dictionary for state_machine: give "
                "the object alone, or in shared"
            )
    return MachineHost(machine, on)
