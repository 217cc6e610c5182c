"""Checks that a class can be replicated, and reads its name and version."""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping
from typing import Any

from raft_py._errors import ConfigError
from raft_py._objects.class_traits import traits_of
from raft_py._objects.machine_protocol import has_method, setting
from raft_py._objects.method_dispatcher import MethodDispatcher
from raft_py._objects.replicated import MUST_BE_SYNCHRONOUS, is_async_or_generator
from raft_py._objects.replicated_members import (
    find_misnamed_method,
    is_replicated,
    newest_method_version,
    signature_of,
)

OBJECT_NAME = re.compile(r"[A-Za-z0-9._-]{1,64}")


def create_dispatcher(parts: Mapping[str, Any]) -> Any:
    """Returns an object with `apply`: the state machine, or what calls its `@replicated` methods."""
    for part in parts.values():
        if isinstance(part, type):
            raise ConfigError(f"{part.__name__} is a class: give an object, {part.__name__}()")
        if not is_replicated(part) and (list(parts) != [""] or not has_method(part, "apply")):
            raise ConfigError(
                f"a {type(part).__name__} cannot be replicated: it needs a method apply(self, command), or "
                "@replicated before each method that changes it"
            )
        _check_hooks(part)
        if found := find_misnamed_method(part):
            attribute, name = found
            raise ConfigError(
                f"{type(part).__name__}.{attribute} is a @replicated function that calls itself {name!r}, so "
                f"nodes cannot find it: write it as `def {attribute}`, and use functools.wraps in decorators"
            )
    only = parts.get("")
    return MethodDispatcher(parts) if only is None or is_replicated(only) else only


def check_hook(part: object, name: str, *parameters: str) -> None:
    """Raises ConfigError unless the node can call a method with these parameters, if the class has it."""
    if not has_method(part, name):
        return
    method = getattr(part, name)
    where = f"{type(part).__name__}.{name}"
    if is_async_or_generator(method):
        raise ConfigError(f"{where} cannot be used: {MUST_BE_SYNCHRONOUS}")
    try:
        # A wrapper's own signature counts, and annotations may name classes that do not exist yet.
        inspect.signature(method, follow_wrapped=False).bind(*parameters)
    except TypeError:
        raise ConfigError(
            f"{where} clashes with the method {name}({', '.join(('self', *parameters))}), which the node "
            "calls: give your method another name"
        ) from None
    except (NameError, ValueError):
        pass


def _check_hooks(part: object) -> None:
    if not is_replicated(part):
        check_hook(part, "apply", "command")
        check_hook(part, "query", "question")
        if isinstance(getattr(type(part), "query_methods", None), (tuple, list, set, frozenset)):
            raise ConfigError(
                f"{type(part).__name__}.query_methods has no effect in a class with apply, where every query "
                "calls the method query: remove it"
            )
    if (setting(part, "version") or 1) > 1:
        check_hook(part, "run_version", "version")
    if traits_of(type(part)).is_on_disk:
        return  # Its state is on disk, so the node calls neither of the following.
    if signature_of(getattr(type(part), "snapshot", None)):
        raise ConfigError(
            f"{type(part).__name__}.snapshot cannot be @replicated, because the node calls it to save the "
            "state: give your method another name"
        )
    check_hook(part, "snapshot")
    check_hook(part, "restore", "state")


def name_and_version(parts: Mapping[str, Any], on: str | None) -> tuple[str, int]:
    """Returns the name and the version."""
    names = [name or setting(part, "name") or type(part).__name__ for name, part in parts.items()]
    name = on or "-".join(sorted(names))
    if not OBJECT_NAME.fullmatch(name):
        raise ConfigError(
            f"the state machine cannot be named {name!r}: give the class an attribute name, with up to 64 "
            "letters of A-Z a-z, digits, dots, underscores and hyphens"
        )
    version: int = max(setting(part, "version") or 1 for part in parts.values())
    since = max(map(newest_method_version, parts.values()))
    if since > version:
        raise ConfigError(
            f"{name} has a method with since={since}, or a parameter added in that version: give the class "
            f"version = {since}"
        )
    if version > 1 >= since and not any(has_method(part, "run_version") for part in parts.values()):
        raise ConfigError(
            f"{name} has version {version}, and no method run_version(self, version): the node calls it to "
            "say which behaviour all nodes of the cluster have now. If only methods are new, "
            f"@replicated(since={version}) is enough"
        )
    return name, version
