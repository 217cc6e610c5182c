"""Fingerprints a state machine's code. Only replicas with the same code can be compared: during a rolling
upgrade their states may legitimately differ, for example by a new field."""

from __future__ import annotations

import functools
import itertools
import os
import sys
import uuid
from collections.abc import Iterable
from hashlib import blake2b
from pathlib import Path
from types import FunctionType
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

_PROCESS = uuid.uuid4().hex
# A class or function that is defined again, as in a notebook, gets another number.
_numbers: WeakKeyDictionary[Any, int] = WeakKeyDictionary()
_next = itertools.count()


class CodeFingerprint(NamedTuple):
    """The code of one node's state machine."""

    process: str
    """The process in which it runs."""
    defined: str
    """A hash of the identities of its classes and functions in that process."""
    files: str
    """A hash of the files that the process has loaded, or "" if the code is in no file."""

    def is_same_process(self, other: CodeFingerprint) -> bool:
        """Whether both run in one process. Then they also have the same settings."""
        return self.process == other.process

    def is_same(self, other: CodeFingerprint) -> bool:
        """Whether both certainly have the same code."""
        if self.is_same_process(other):
            return self.defined == other.defined
        return self.files == other.files != ""


def fingerprint_of(owners: Iterable[type]) -> CodeFingerprint:
    """Returns the code of a state machine with these classes."""
    modules = {base.__module__ for owner in owners for base in owner.__mro__ if base is not object}
    found: list[Any] = [*owners]
    for name in sorted(modules):
        values = list(vars(sys.modules.get(name, object)).values())
        found += [value for value in values if isinstance(value, (type, FunctionType))]
    numbers = [_numbers.setdefault(value, next(_next)) for value in found]
    # A forked child has the same _PROCESS.
    return CodeFingerprint(f"{_PROCESS} {os.getpid()}", _hash(repr(numbers).encode()), _files(modules))


def _files(modules: set[str]) -> str:
    """Hashes all loaded source files: an imported value does not tell where it is from. The standard library
    and compiled extensions are left out, because they differ between builds of Python."""
    spaces = {name: getattr(module, "__dict__", {}) for name, module in sorted(sys.modules.items())}
    files = {name: space["__file__"] for name, space in spaces.items() if type(space.get("__file__")) is str}
    if not files.keys() >= modules:
        return ""
    try:
        code = [
            (name, _file(name, file)) for name, file in files.items() if name in modules or _is_portable(file)
        ]
    except Exception:  # Loaders can raise anything.
        return ""
    return _hash(repr(code).encode())


def is_library_file(file: str) -> bool:
    """Whether a file belongs to the standard library or to an installed package."""
    return _is_installed(Path(file)) or Path(file).is_relative_to(Path(os.__file__).parent)


def _is_installed(path: Path) -> bool:
    return bool({"site-packages", "dist-packages"} & set(path.parts))


@functools.cache
def _is_portable(file: str) -> bool:
    path = Path(file)
    is_standard = is_library_file(file) and not _is_installed(path)
    return path.suffix in (".py", ".pyc") and not is_standard and path.stem != "sitecustomize"


@functools.cache
def _file(module: str, name: str) -> str:
    file = Path(name)
    if not file.is_file():  # It is in an archive.
        code: bytes = sys.modules[module].__spec__.loader.get_data(name)  # type: ignore[union-attr]
    else:
        code = file.read_bytes()
    return _hash(code.replace(b"\r\n", b"\n"))  # Git changes the line endings on Windows.


def _hash(data: bytes) -> str:
    return blake2b(data, digest_size=8).hexdigest()
