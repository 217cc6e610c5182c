"""Finds the undecorated methods whose source code calls a `@replicated` method of their own object.

Through a client, every other method is sent to a node as one query, and runs in the caller only if the node
refuses a write. This module only keeps the methods that are known to write from being tried on a node, which
would repeat what they do before the write, such as sending an email.
"""

from __future__ import annotations

import ast
import inspect
import tokenize
from collections.abc import Iterator
from types import FunctionType
from typing import Any

from raft_py._objects.replicated_members import signature_of


def is_known_to_write(kind: type, name: str) -> bool:
    """Whether a method is `@replicated`, overrides such a method, or calls one, also indirectly."""
    return any(signature_of(member) is not None for member in _reachable(kind, name))


def _reachable(kind: type, name: str) -> Iterator[Any]:
    """Returns a member of a class and those that it uses, also indirectly, and all that they override."""
    pending = [name]
    seen = {name}
    while pending:
        current = pending.pop()
        for base in kind.__mro__:
            member = vars(base).get(current)
            yield member
            used = {_mangled(base, found) for found in _members_used(member)} - seen
            seen |= used
            pending += used


def _parse(member: Any) -> tuple[list[ast.AST], str]:
    """Returns a method's syntax nodes, or none if its source code is not available, and its `self`."""
    if not callable(member) or not isinstance(function := inspect.unwrap(member), FunctionType):
        return [], ""
    code = function.__code__
    try:
        source = inspect.getsource(code)
        tree = ast.parse(f"if True:\n{source}" if source[:1].isspace() else source)
    except (OSError, SyntaxError, ValueError, tokenize.TokenError):
        return [], ""
    definition = next(
        (node for node in ast.walk(tree) if isinstance(node, (ast.FunctionDef, ast.Lambda))), None
    )
    # The file may have been replaced since it was imported.
    if definition is None or getattr(definition, "name", "<lambda>") != code.co_name or not code.co_argcount:
        return [], ""
    return list(ast.walk(definition)), code.co_varnames[0]


def _members_used(member: Any) -> Iterator[str]:
    """Returns the members of `self` that a method names."""
    nodes, receiver = _parse(member)
    for node in nodes:
        if not isinstance(node, (ast.Attribute, ast.Subscript)) or not _is_self(node.value, receiver):
            continue
        if isinstance(node, ast.Attribute):
            yield node.attr
        elif not isinstance(node.ctx, ast.Load):
            yield "__setitem__" if isinstance(node.ctx, ast.Store) else "__delitem__"


def _is_self(node: ast.expr, receiver: str) -> bool:
    if isinstance(node, ast.Call):
        node = node.func
        receiver = "super"
    return isinstance(node, ast.Name) and node.id == receiver


def _mangled(owner: type, name: str) -> str:
    is_private = name.startswith("__") and not name.endswith("__")
    return f"_{owner.__name__.lstrip('_')}{name}" if is_private else name
