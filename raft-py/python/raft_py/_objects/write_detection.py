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

from raft_py._objects.replicated import signature_of


def is_known_to_write(kind: type, name: str) -> bool:
    """Whether a method is `@replicated`, overrides such a method, or calls one, also indirectly."""
    pending, seen = [name], {name}
    while pending:
        current = pending.pop()
        for base in kind.__mro__:
            member = vars(base).get(current)
            if signature_of(member) is not None:
                return True
            if callable(member) and isinstance(function := inspect.unwrap(member), FunctionType):
                used = {_mangled(base, found) for found in _members_used(function)} - seen
                seen |= used
                pending += used
    return False


def _members_used(function: FunctionType) -> Iterator[str]:
    """Returns the members of `self` that a function names, or none if its source code is not available."""
    code = function.__code__
    try:
        source = inspect.getsource(code)
        tree = ast.parse(f"if True:\n{source}" if source[:1].isspace() else source)
    except (OSError, SyntaxError, ValueError, tokenize.TokenError):
        return
    definition = next(
        (node for node in ast.walk(tree) if isinstance(node, (ast.FunctionDef, ast.Lambda))), None
    )
    # The file may have been replaced since it was imported.
    if definition is None or getattr(definition, "name", "<lambda>") != code.co_name or not code.co_argcount:
        return
    for node in ast.walk(definition):
        if not isinstance(node, (ast.Attribute, ast.Subscript)) or not _is_self(
            node.value, code.co_varnames[0]
        ):
            continue
        if isinstance(node, ast.Attribute):
            yield node.attr
        elif not isinstance(node.ctx, ast.Load):
            yield "__setitem__" if isinstance(node.ctx, ast.Store) else "__delitem__"


def _is_self(node: ast.expr, receiver: str) -> bool:
    if isinstance(node, ast.Call):
        node, receiver = node.func, "super"
    return isinstance(node, ast.Name) and node.id == receiver


def _mangled(owner: type, name: str) -> str:
    is_private = name.startswith("__") and not name.endswith("__")
    return f"_{owner.__name__.lstrip('_')}{name}" if is_private else name
