"""Keeps a program from reading the initial state of an object, while its data is only on the node's disk."""

from __future__ import annotations

import contextlib
import inspect
import types
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from raft_py._objects.execution_context import context
from raft_py._objects.replicated_members import parts_of

if TYPE_CHECKING:
    from raft_py._objects.machine_host import MachineHost

_MARK = "_raft_unrestored"


def guard_until_restored(host: MachineHost, await_restore: Callable[[], None]) -> None:
    """Makes each read of an attribute call `await_restore`, until that returns or the host has its state.

    As for a proxy, this replaces the object's class with a subclass. The end of the wait puts the class back,
    so later reads cost nothing.
    """
    for part in parts_of(host.machine).values():
        with contextlib.suppress(TypeError):  # The class allows no subclass.
            _guard(part, host, await_restore)


def lift_guard(part: Any) -> None:
    """Puts back the class of an object that an earlier node has never restored."""
    if _MARK in vars(type(part)):
        object.__setattr__(part, "__class__", part.__class__)


def _guard(part: Any, host: MachineHost, await_restore: Callable[[], None]) -> None:
    kind: Any = part.__class__

    def get(self: Any, name: str) -> Any:
        if name == "__class__":
            return kind
        if host.has_stored_state:
            object.__setattr__(self, "__class__", kind)
        elif not context.mode and _is_state(self, name):
            await_restore()
            object.__setattr__(self, "__class__", kind)
        return kind.__getattribute__(self, name)

    members = {
        "__slots__": (),
        "__module__": kind.__module__,
        "__qualname__": kind.__qualname__,
        "__getattribute__": get,
        _MARK: True,
    }
    subclass = types.new_class(kind.__name__, (kind,), exec_body=lambda space: space.update(members))
    object.__setattr__(part, "__class__", subclass)


def _is_state(part: object, name: str) -> bool:
    """Looking up a method must not wait: `call_async` does that in an event loop."""
    member = inspect.getattr_static(type(part), name, None)
    return name == "__dict__" or not (name.startswith("__") or inspect.isroutine(member))
