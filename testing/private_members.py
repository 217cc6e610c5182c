"""Fails if a subpackage of `raft_py` uses a private name that only another one defines.

usage: private_members.py PACKAGE_DIRECTORY

A subclass may use what it inherits. Names that start with `_raft_` are markers on users' classes.
"""

import ast
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

NAMED_TUPLE_METHODS = ("_asdict", "_fields", "_make", "_replace")
PUBLIC_MODULES = {
    "batteries.py": "_objects",
    "deterministic.py": "_objects",
    "celery.py": "_adapters",
    "django.py": "_adapters",
    "limits.py": "_adapters",
    "recipes.py": "_recipes",
    "database.py": "_sql",
    "testing.py": "_node",
}


def is_private(name: str) -> bool:
    return name.startswith("_") and not name.startswith(("__", "_raft_"))


def defined_members(tree: ast.AST) -> Iterator[str]:
    for node in ast.walk(tree):
        match node:
            case (
                ast.FunctionDef(name=name)
                | ast.AsyncFunctionDef(name=name)
                | ast.ClassDef(name=name)
                | ast.Name(id=name, ctx=ast.Store())
                | ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store())
            ):
                yield name


def used_members(tree: ast.AST) -> Iterator[tuple[int, str]]:
    for node in ast.walk(tree):
        match node:
            case ast.Attribute(value=ast.Name(id="self" | "cls") | ast.Call(func=ast.Name(id="super"))):
                pass
            case ast.ImportFrom(names=names):
                yield from ((node.lineno, alias.name) for alias in names)
            case (
                ast.Attribute(attr=name)
                | ast.Call(func=ast.Name(id="getattr" | "hasattr"), args=[_, ast.Constant(str(name)), *_])
            ):
                yield node.lineno, name


def violations(package: Path) -> Iterator[str]:
    modules = []
    shared = {*NAMED_TUPLE_METHODS, *(module.stem for module in package.iterdir())}
    owners: dict[str, set[str]] = defaultdict(set)
    for file in sorted(package.rglob("*.py")):
        top = file.relative_to(package).parts[0]
        layer, tree = PUBLIC_MODULES.get(top, top), ast.parse(file.read_text(encoding="utf-8"))
        modules.append((file, layer, tree))
        for name in defined_members(tree):
            owners[name].add(layer)
    for file, layer, tree in modules:
        for line, name in used_members(tree):
            if is_private(name) and name not in shared and owners[name] and layer not in owners[name]:
                yield f"{file}:{line}: {name} is private to {', '.join(sorted(owners[name]))}"


if __name__ == "__main__":
    sys.exit("\n".join(violations(Path(sys.argv[1]))) or None)
