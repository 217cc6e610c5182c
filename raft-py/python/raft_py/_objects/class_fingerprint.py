"""Fingerprints replicated classes, with the program's functions, classes and constants that they refer to.

The fingerprint is a hash of syntax trees, so it does not depend on the process, the path, the version of
Python, comments, or the rest of a module. Code without a source file, as in a notebook, or whose file was
edited after its import, is hashed as it is loaded instead: its bytecode, and the values of its constants.

Libraries, and modules that are imported inside a function, are left out.
"""

from __future__ import annotations

import ast
import contextlib
import datetime
import functools
import numbers
import os
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from hashlib import blake2b
from importlib.util import resolve_name
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any

from raft_py._objects.class_registry import is_encodable_class
from raft_py._objects.module_source import ModuleSource, Reference, canonical_text, code_objects, references

_Namespace = dict[str, Any]
_CONSTANT_TYPES = (type(None), str, bytes, numbers.Number, datetime.date, datetime.timedelta, Enum)
_CACHED_FUNCTION = type(functools.cache(len))


def fingerprint_classes(owners: Iterable[type]) -> int:
    """Returns 64 bits that are equal for equal source."""
    texts = _CodeCollector(tuple(owners)).collect()
    return int.from_bytes(blake2b("\n".join(sorted(texts)).encode(), digest_size=8).digest(), "big")


class _CodeCollector:
    """Visits all code that the classes can reach."""

    def __init__(self, owners: tuple[type, ...]) -> None:
        self._owners = owners
        # The program itself may be installed like a library.
        self._packages = {owner.__module__.partition(".")[0] for owner in owners}
        self._texts = {owner.__name__ for owner in owners}
        self._pending: deque[Callable[[], None]] = deque()
        self._visited: dict[tuple[int, object], object] = {}
        self._sources: dict[str, ModuleSource | None] = {}

    def collect(self) -> set[str]:
        for base in {base for owner in self._owners for base in owner.__mro__}:
            if self._is_own(base.__module__):
                self._add_class(base)
                # Commands can contain these, although no method names them.
                for value in list(_namespace_of(base).values()):
                    if _is_class(value) and is_encodable_class(value):
                        self._add_class(value)
        while self._pending:
            self._pending.popleft()()
        return self._texts

    def _is_own(self, module: object) -> bool:
        """Whether a module belongs to the program."""
        package = str(module).partition(".")[0]
        if package == "raft_py" or package in sys.builtin_module_names:
            return False
        file = getattr(sys.modules.get(str(module)), "__dict__", {}).get("__file__")
        if not isinstance(file, str) or not _is_library_file(Path(file)):
            return True
        standard = Path(os.__file__).parent / package
        return package in self._packages and not (standard.is_dir() or standard.with_suffix(".py").exists())

    def _is_new(self, value: object, detail: object = None) -> bool:
        is_new = (id(value), detail) not in self._visited
        self._visited[id(value), detail] = value  # No other object can get its id.
        return is_new

    def _source_of(self, space: _Namespace) -> ModuleSource | None:
        file = space.get("__file__")
        if not isinstance(file, str):
            return None
        if file not in self._sources:
            self._sources[file] = ModuleSource.read(Path(file))
        return self._sources[file]

    def _add_class(self, kind: type) -> None:
        if not (self._is_own(kind.__module__) and self._is_new(kind)):
            return
        space = _namespace_of(kind)
        source = self._source_of(space)
        statement = source and source.class_statement(kind.__qualname__)
        if source and statement and _is_compiled_from(kind, source, space):
            self._add_statement(space, statement)
            if space.get(kind.__qualname__) is kind:
                self._follow(space, [(kind.__qualname__,)])
            return
        self._texts.add(f"{kind.__name__}({[base.__name__ for base in kind.__bases__]})")
        for base in kind.__bases__:
            self._add_class(base)
        for name, member in list(vars(kind).items()):
            # From Python 3.14 on, the function for the annotations refers to the class's line number.
            if not name.startswith("__") or (type(member) is FunctionType and name != "__annotate_func__"):
                self._add_value(f"{kind.__name__}.{name}", member)

    def _add_statement(self, space: _Namespace, statement: ast.stmt) -> None:
        if self._is_new(statement, id(space)):
            self._texts.add(canonical_text(statement))
            self._follow(space, references(statement))

    def _follow(self, space: _Namespace, found: Iterable[Reference]) -> None:
        new = [reference for reference in found if self._is_new(space, reference)]
        self._pending.extend(functools.partial(self._add_global, space, reference) for reference in new)

    def _add_global(self, space: _Namespace, reference: Reference) -> None:
        name = reference[0]
        value = space.get(reference[0])
        if type(value) is ModuleType and reference[1:] and self._is_own(value.__name__):
            self._follow(vars(value), [reference[1:]])
        source = self._source_of(space)
        if source is None or not _is_compiled_from(value, source, space):
            if name in space and not name.startswith("__"):
                self._add_value(name, value)
            return
        for statement in source.definitions.get(name, ()):
            self._add_statement(space, statement)
        for module, original in source.imports.get(name) or source.imports.get("*", []):
            if original != "*":
                self._texts.add(f"{name} = {module} {original}")
            with contextlib.suppress(ImportError, KeyError):
                imported = sys.modules[resolve_name(module, space.get("__package__"))]
                if original and self._is_own(imported.__name__):
                    self._follow(vars(imported), [(name if original == "*" else original,)])

    def _add_value(self, label: str, value: Any) -> None:
        """Adds something that has no source. This avoids `isinstance`, which evaluates lazy objects."""
        kind = type(value)
        if issubclass(kind, _CONSTANT_TYPES):
            self._texts.add(f"{label} = {_constant_text(value)}")
        elif _is_class(value):
            self._add_class(value)
        elif kind in (set, frozenset):
            self._texts.add(f"{label} = {_constant_text(frozenset(value))}")
        elif kind in (tuple, list, dict) and self._is_new(value):
            for key, item in list(value.items() if kind is dict else enumerate(value)):
                self._add_value(f"{label}[{_constant_text(key)}]", item)
        else:
            for function in _functions_in(value):
                if self._is_own(function.__globals__.get("__name__")):
                    self._add_function(label, function)

    def _add_function(self, label: str, function: FunctionType) -> None:
        codes = list(code_objects(function.__code__))
        for code in codes:
            constants = _constant_text(code.co_consts)
            self._texts.add(f"{label} {code.co_code.hex()} {constants} {code.co_names} {code.co_varnames}")
        if not self._is_new(function):
            return
        self._add_value(f"{label} defaults", [function.__defaults__, function.__kwdefaults__])
        for name, cell in zip(function.__code__.co_freevars, function.__closure__ or ()):
            with contextlib.suppress(ValueError):  # It is empty.
                self._add_value(f"{label} {name}", cell.cell_contents)
        names = sorted({name for code in codes for name in code.co_names})
        space = function.__globals__
        modules = [name for name in names if type(space.get(name)) is ModuleType]
        self._follow(space, [(name,) for name in names])
        self._follow(space, [(module, name) for module in modules for name in names])


def _is_library_file(path: Path) -> bool:
    """Whether a file belongs to the standard library or to an installed package."""
    is_installed = bool({"site-packages", "dist-packages"} & set(path.parts))
    return is_installed or path.is_relative_to(Path(os.__file__).parent)


def _is_class(value: object) -> bool:
    return issubclass(type(value), type)


def _namespace_of(kind: type) -> _Namespace:
    return getattr(sys.modules.get(kind.__module__), "__dict__", {})


def _functions_in(value: Any) -> Iterator[FunctionType]:
    """Returns a function, or those of a descriptor, with those that their decorators wrap."""
    kind = type(value)
    inner = []
    if kind is FunctionType:
        yield value
    if kind in (FunctionType, _CACHED_FUNCTION):
        inner = [vars(value).get("__wrapped__")]
    elif kind in (staticmethod, classmethod):
        inner = [value.__func__]
    elif kind in (functools.cached_property, functools.partial):
        inner = [value.func]
    elif kind is property:
        inner = [value.fget, value.fset, value.fdel]
    for part in inner:
        yield from _functions_in(part)


def _is_compiled_from(value: Any, source: ModuleSource, space: _Namespace) -> bool:
    """Whether the file still has the code of a function or class."""
    members = list(vars(value).values()) if _is_class(value) else [value]
    codes = [function.__code__ for member in members for function in _functions_in(member)]
    return all(code in source.codes for code in codes if code.co_filename == space["__file__"])


def _constant_text(value: Any) -> str:
    kind = type(value)
    if kind is tuple:
        return f"({','.join(map(_constant_text, value))})"
    if kind is frozenset:
        return f"{{{','.join(sorted(map(_constant_text, value)))}}}"
    if kind is CodeType:
        return str(value.co_name)
    if kind is int:
        return hex(value)  # Python limits the length of decimal numbers.
    return ascii(value) if issubclass(kind, (*_CONSTANT_TYPES, slice)) else kind.__name__
