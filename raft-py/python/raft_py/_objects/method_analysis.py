"""Determines whether an undecorated method calls `@replicated` methods of its own object.

Through a client, such a method runs in the caller, and any other on a node. Bytecode decides this, because a
trial run would repeat side effects. A wrong result raises: a query cannot write, and a client has no state.
"""

from __future__ import annotations

import dis
import inspect
from collections.abc import Iterator
from types import CodeType

_ITEM_WRITES = {"STORE_SUBSCR": "__setitem__", "DELETE_SUBSCR": "__delitem__"}


def may_write(kind: type, name: str) -> bool:
    """Whether a method is `@replicated`, overrides such a method, or calls one, also indirectly."""
    pending, seen = [name], {name}
    while pending:
        current = pending.pop()
        for member in (vars(base).get(current) for base in kind.__mro__):
            if hasattr(member, "_raft_parameters"):
                return True
            code = getattr(inspect.unwrap(member), "__code__", None) if callable(member) else None
            if code is not None and code.co_argcount:
                used = set(_members_used(code, code.co_varnames[0])) - seen
                seen |= used
                pending += used
    return False


def _members_used(code: CodeType, receiver: str) -> Iterator[str]:
    """Returns the attributes that code may use on the variable `receiver`."""
    steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
    is_operand = follows_super = False
    for step, following in zip(steps, steps[1:]):
        is_lookup = following.opname in ("LOAD_ATTR", "LOAD_METHOD", "LOAD_SUPER_ATTR")
        follows_super |= (step.opname, step.argval) == ("LOAD_GLOBAL", "super")
        loaded: tuple[str, ...] = ()
        if "LOAD_FAST" in step.opname or step.opname == "LOAD_DEREF":
            # From Python 3.13 on, one instruction can load two variables.
            loaded = step.argval if isinstance(step.argval, tuple) else (step.argval,)
        if is_lookup and (follows_super or loaded[-1:] == (receiver,)):
            follows_super = False
            yield following.argval
        elif receiver in loaded:
            is_operand = True
    if is_operand:
        yield from (_ITEM_WRITES[step.opname] for step in steps if step.opname in _ITEM_WRITES)
    for nested in code.co_consts:
        if isinstance(nested, CodeType) and receiver in nested.co_freevars:
            yield from _members_used(nested, receiver)
