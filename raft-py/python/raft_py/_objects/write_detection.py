"""Finds the undecorated methods whose source code calls a `@replicated` method of their own object.

Through a client, every other method is sent to a node as one query, and runs in the caller only if the node
refuses a write. This module only keeps the methods that are known to write from being tried on a node, which
would repeat what they do before the write, such as sending an email.

It also finds the attributes that a query passes to code which may silently reject a view (`query_views.py`),
and the private ones that reads fill as caches.
"""

from __future__ import annotations

import ast
import builtins
import functools
import inspect
import tokenize
from collections.abc import Iterable, Iterator
from types import FunctionType
from typing import Any

from raft_py._objects.replicated import signature_of

_HOOKS_THAT_WRITE = ("__init__", "__post_init__", "__setstate__", "apply", "restore", "run_version")
_MUTATING_METHODS = ("add", "append", "clear", "move_to_end", "pop", "popitem", "setdefault", "update")


def is_known_to_write(kind: type, name: str) -> bool:
    """Whether a method is `@replicated`, overrides such a method, or calls one, also indirectly."""
    return any(signature_of(member) is not None for member in _reachable(kind, name))


@functools.cache
def attributes_with_fallback(kind: type, name: str) -> frozenset[str]:
    """Returns the attributes that a method, or one that it calls, passes to a function inside `try`, to one
    with a `default`, or to `type`. The wrong type then gives another result instead of an error."""
    found: set[str] = set()
    for member in _reachable(kind, name):
        nodes, receiver = _parse(member.fget if isinstance(member, property) else member)
        in_try = {it for node in nodes if isinstance(node, ast.Try) for it in _walk(node.body)}
        for call in (node for node in nodes if isinstance(node, ast.Call)):
            called = getattr(call.func, "id", "")
            has_fallback = call in in_try or any(keyword.arg == "default" for keyword in call.keywords)
            if called == "type" or (has_fallback and not hasattr(builtins, called)):
                found.update(_passed([*call.args, *call.keywords], receiver))
    return frozenset(found)


def private_caches(kind: type) -> frozenset[str]:
    """Returns the private attributes that a public method or property changes without being a command."""
    own = (base for base in kind.__mro__ if not base.__module__.startswith(("raft_py.", "builtins")))
    names = {name for base in own for name in vars(base) if name[:1] != "_" or name.endswith("__")}
    found: set[str] = set()
    for name in names.difference(_HOOKS_THAT_WRITE):
        if signature_of(getattr(kind, name, None)) is None and not is_known_to_write(kind, name):
            for member in _reachable(kind, name):
                found.update(_changed_attributes(member.fget if isinstance(member, property) else member))
    return frozenset(_mangled(base, name) for name in found if name[:1] == "_" for base in kind.__mro__)


def _changed_attributes(member: Any) -> Iterator[str]:
    """Returns `x` for `self.x = 1`, `self.x[0] = 1` and `self.x.update()`."""
    nodes, receiver = _parse(member)
    for node in nodes:
        is_stored = isinstance(getattr(node, "ctx", None), (ast.Store, ast.Del))
        if is_stored or (isinstance(node, ast.Attribute) and node.attr in _MUTATING_METHODS):
            target = node
            while isinstance(target, (ast.Attribute, ast.Subscript)):
                if isinstance(target, ast.Attribute) and _is_self(target.value, receiver):
                    yield target.attr
                target = target.value


def _walk(nodes: list[ast.stmt]) -> Iterator[ast.AST]:
    return (inner for node in nodes for inner in ast.walk(node))


def _passed(arguments: Iterable[ast.AST], receiver: str) -> Iterator[str]:
    for node in arguments:
        if isinstance(node, ast.Attribute) and _is_self(node.value, receiver):
            yield node.attr
        elif isinstance(node, (ast.keyword, ast.Dict, ast.List, ast.Tuple)):
            yield from _passed(ast.iter_child_nodes(node), receiver)


def _reachable(kind: type, name: str) -> Iterator[Any]:
    """Returns a member of a class and those that it uses, also indirectly, and all that they override."""
    pending, seen = [name], {name}
    while pending:
        current = pending.pop()
        for base in kind.__mro__:
            yield (member := vars(base).get(current))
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
        node, receiver = node.func, "super"
    return isinstance(node, ast.Name) and node.id == receiver


def _mangled(owner: type, name: str) -> str:
    is_private = name.startswith("__") and not name.endswith("__")
    return f"_{owner.__name__.lstrip('_')}{name}" if is_private else name
