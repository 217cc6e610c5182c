"""Finds the objects of a state machine, and their `@replicated` methods."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from raft_py._objects.replicated import MethodSignature


def parts_of(machine: object) -> Mapping[str, Any]:
    """Returns the objects of a state machine by name. One that is alone has the name ""."""
    if isinstance(machine, Mapping) and not is_replicated(machine):
        return machine
    return {"": machine}


def signature_of(member: object) -> MethodSignature | None:
    """Returns the signature of a `@replicated` method, and None for any other member of a class."""
    return getattr(member, "_raft_parameters", None)


def is_replicated(machine: object) -> bool:
    """Whether a class has `@replicated` methods."""
    return newest_method_version(machine) > 0


def newest_method_version(machine: object) -> int:
    """Returns the version of a class's newest `@replicated` method or parameter, or 0 if it has none."""
    return max((method._raft_parameters.newest_version for _, method in _methods(machine)), default=0)


def timer_calls(machine: object) -> list[dict[str, Any]]:
    """Returns the command for each method with `at`. A `@replicated` override replaces its base's timer."""
    calls = []
    for on, part in parts_of(machine).items():
        methods: dict[str, Any] = {}
        for name, method in _methods(part):
            methods.setdefault(name, method)
        for name, method in methods.items():
            if method._raft_parameters.timer is not None and name == method.__name__:
                calls.append({"call": name, "due": True, **({"on": on} if on else {})})
    return calls


def find_misnamed_method(machine: object) -> tuple[str, str] | None:
    """Returns an attribute whose `@replicated` method has another name, and that name. Calls have the name of
    the method, so nodes would not find it."""
    methods = list(_methods(machine))
    known = {attribute for attribute, _ in methods}
    return next(((name, method.__name__) for name, method in methods if method.__name__ not in known), None)


def _methods(machine: object) -> Iterator[tuple[str, Any]]:
    """Returns the `@replicated` methods of a class and its bases, with the names of their attributes."""
    kind = machine if isinstance(machine, type) else type(machine)
    members = (member for base in kind.__mro__ for member in vars(base).items())
    return ((name, member) for name, member in members if signature_of(member))


def unknown_method_message(name: str) -> str:
    # Nodes with older code and nodes of 0.12.0 return this result too, so the text must not change.
    return f"there is no method {name}"
