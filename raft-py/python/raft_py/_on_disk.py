"""Runs a state machine that keeps its state in a folder."""

from __future__ import annotations

import abc
import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from raft_py._errors import ConfigError
from raft_py._machine_host import MachineFailure, MachineHost
from raft_py._machine_protocol import has_method
from raft_py._replicated import MethodDispatcher, context, parts_of


class OnDisk(abc.ABC):
    """A state machine whose state is in a folder of the node, and may be larger than the memory. `Database`
    is one for SQLite. Derive from this class for other storage, and add `apply` or `@replicated` methods.

    Changes must not become durable until `save`, which the node calls at each snapshot: after a restart, it
    applies all later commands again. The snapshot contains the mark of that `save`, and a copy of the folder.
    If `open` returns another mark, or raises, the node unpacks the copy. So the folder is only a cache.

    Only the files are state. `open` must set all attributes that commands change. `run_version` is called
    once for each version, in order, and its changes are saved like those of a command.
    """

    # Only the node calls these methods. Clients cannot.
    _raft_node_only_methods: tuple[str, ...] = ("open", "save", "copy", "close", "run_version")
    # Result types that cannot be sent, each with a function that converts it.
    _raft_conversions: tuple[tuple[type, Callable[[Any], Any]], ...] = ()
    # A hash of the initial state, which must be the same on all nodes.
    _raft_origin = ""

    @abc.abstractmethod
    def open(self, folder: Path) -> str | None:
        """Opens the state that was saved in a folder, and returns its mark. In an empty folder, it creates
        the initial state, and returns None."""

    @abc.abstractmethod
    def save(self, mark: str) -> None:
        """Commits all changes since the last `save`, together with the mark, in one transaction. An exception
        stops the node."""

    @abc.abstractmethod
    def copy(self, folder: Path) -> None:
        """Writes the saved state, with its mark, to an empty folder. It runs on another thread, while
        commands and queries continue; `save` and `close` wait for it. After an exception, the node keeps its
        log, and tries again at the next snapshot."""

    def close(self) -> None:  # noqa: B027
        """Closes the files, and drops the changes since the last `save`. One call follows each `open`, also
        one that has raised."""

    def _raft_check(self) -> None:  # noqa: B027
        """Raises ConfigError if no node could create the initial state."""

    def _raft_changing(self, _version: int) -> contextlib.AbstractContextManager[object]:
        """Surrounds each command of this version, and the switch to it."""
        return contextlib.nullcontext()

    def _raft_is_held(self) -> bool:
        """Whether commands wait for the current thread."""
        return False

    def _raft_problem(self) -> str:
        """Why the node must stop, even if a command has caught the exception."""
        return ""

    def _raft_digest(self) -> int:
        """A number of 64 bits, by which a simulation compares states."""
        return 0


class OnDiskHost(MachineHost):
    """An `OnDisk` as the native module uses it. The object gets the node's mark together with this host's log
    index and version, so that they are saved with the state."""

    is_on_disk = True
    machine: OnDisk

    def __init__(self, machine: OnDisk, on: str | None = None) -> None:
        for name in machine._raft_node_only_methods:
            if hasattr(getattr(type(machine), name, None), "_raft_parameters"):
                raise ConfigError(
                    f"{type(machine).__name__}.{name} cannot be @replicated, because the node calls it to "
                    "manage the files: give your method another name"
                )
        super().__init__(machine, on)
        for kind, convert in machine._raft_conversions:
            self.protocol.codec.write_as(kind, convert)

    def check_no_deadlock(self) -> None:
        """Refuses to wait for the object while it waits for the current thread."""
        if self.machine._raft_is_held():
            raise RuntimeError(
                f"{self.name} waits for the end of `with ….db:`, so this call would never return: make it "
                "before or after the block. To read and write in one step, use one @replicated method"
            )

    def open(self, folder: str | Path) -> str | None:
        """Opens a state, and returns the node's mark."""
        with self._calling("open", folder):
            saved = self.machine.open(Path(folder))
            mark, index, running = ("", "0", "1") if saved is None else saved.split()
            self.index, self.running = int(index), int(running)
        self._notify_waiters()
        return mark or None

    def save(self, mark: str) -> None:
        """Commits the state."""
        try:
            with self._calling("save"):
                self.machine.save(f"{mark} {self.index} {self.running}")
        finally:
            self._check_files()

    def copy(self, folder: str | Path) -> None:
        """Copies the saved state. Another thread calls this."""
        with self._calling("copy"):
            self.machine.copy(Path(folder))

    def close(self) -> None:
        """Closes the state."""
        with self._calling("close"):
            self.machine.close()

    def digest(self) -> int:
        """Hashes the state, in a simulation."""
        return self.machine._raft_digest()

    @contextlib.contextmanager
    def _calling(self, name: str, folder: str | Path = "") -> Iterator[None]:
        try:
            with context.entered("snapshot", self):
                yield
        except Exception as error:
            raise MachineFailure(
                f"{self.name}.{name}({folder}) raised {type(error).__name__}: {error}"
            ) from error

    def snapshot(self) -> bytes:
        """Returns nothing: the state is not in the object."""
        return b""

    def reset(self) -> None:
        """Prepares another start of the node, which opens the state again."""
        self.failure = ""
        self._applied = 0

    def _apply(self, data: bytes, is_due: bool) -> bytes:
        try:
            return super()._apply(data, is_due)
        finally:
            self._check_files()

    def _run(self, command: Any, _is_due: bool) -> Any:
        with self.machine._raft_changing(self.running):
            result = self._dispatcher.apply(command)
        if (
            self.machine._raft_origin
            and isinstance(self._dispatcher, MethodDispatcher)
            and command.get("wait") is True
        ):
            # The caller does not see this, but nodes compare it.
            result["tables"] = self.machine._raft_origin
        return result

    def run_version(self, version: int) -> None:
        """Switches to each version in turn, because each may convert the state of the one before."""
        while self.running < version:
            self.running += 1
            try:
                with context.entered("apply", self), self.machine._raft_changing(self.running):
                    if has_method(self.machine, "run_version"):
                        self.machine.run_version(self.running)  # type: ignore[attr-defined]
            except BaseException as error:
                raise self._stop(f"run_version({self.running})", error, "every") from error
            finally:
                self._check_files()

    def _check_files(self) -> None:
        if problem := self.machine._raft_problem():
            self.failure = f"{self.name} cannot go on: {problem}"
            raise MachineFailure(self.failure) from None


def create_host(machine: object, on: str | None = None) -> MachineHost:
    """Returns the host for a state machine of either kind."""
    if isinstance(machine, OnDisk):
        machine._raft_check()
        return OnDiskHost(machine, on)
    for name, part in parts_of(machine).items():
        if isinstance(part, OnDisk):
            raise ConfigError(
                f"{name!r} keeps its state on disk, so it cannot be in a dictionary for state_machine: give "
                "the object alone, or in shared"
            )
    return MachineHost(machine, on)
