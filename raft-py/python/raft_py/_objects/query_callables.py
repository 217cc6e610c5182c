"""Binds the functions that an object stores to a query's copy, so that they do not lead to the original."""

from __future__ import annotations

import contextlib
import functools
import sys
from collections.abc import Callable
from types import BuiltinMethodType, CellType, FunctionType, MethodType, MethodWrapperType
from typing import Any

CALLABLES = frozenset({FunctionType, MethodType, BuiltinMethodType, MethodWrapperType, functools.partial})


def captured_values(function: Any) -> list[Any]:
    """Returns what a callable is bound to. A function of a module counts as a global, and has none."""
    if type(function) is functools.partial:
        return [function.func, *function.args, *function.keywords.values()]
    if type(function) is not FunctionType:
        return [function.__self__]
    if getattr(sys.modules.get(function.__module__), "__dict__", {}).get(function.__name__) is function:
        return []
    found = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # It is not set.
            found.append(cell.cell_contents)
    return found


def rebind(function: Any, copy: Callable[[Any], Any], remember: Callable[[Any, Any], Any]) -> Any:
    """Returns a callable that is bound to copies. `remember` gets a closure before it can find itself."""
    if type(function) is functools.partial:
        named = {name: copy(value) for name, value in function.keywords.items()}
        return functools.partial(copy(function.func), *map(copy, function.args), **named)
    if type(function) is MethodType:
        return MethodType(function.__func__, copy(function.__self__))
    if type(function) is not FunctionType:
        return getattr(copy(function.__self__), function.__name__)
    cells = tuple(CellType() for _ in function.__closure__ or ())
    bound = FunctionType(function.__code__, function.__globals__, function.__name__, None, cells)
    remember(function, bound)
    for name in functools.WRAPPER_ASSIGNMENTS:
        setattr(bound, name, getattr(function, name))
    vars(bound).update(vars(function))
    bound.__defaults__ = tuple(map(copy, function.__defaults__ or ())) or None
    bound.__kwdefaults__ = {name: copy(it) for name, it in (function.__kwdefaults__ or {}).items()} or None
    for cell, original in zip(cells, function.__closure__ or ()):
        with contextlib.suppress(ValueError):
            cell.cell_contents = copy(original.cell_contents)
    return bound
