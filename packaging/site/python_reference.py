"""Converts the signatures and docstrings of `raft_py` into the Python reference, as Markdown blocks.

It imports the package, because the blocking methods are created at run time and static tools miss them.
"""

import ast
import functools
import importlib
import inspect
import itertools
import re
import sys
import textwrap
from collections.abc import Iterator
from typing import Any

from raft_py import RaftClient, RaftError

MODULES = ["raft_py", "raft_py.batteries", "raft_py.database", "raft_py.deterministic", "raft_py.testing"]
LISTED_FIRST = ["RaftClient", "AsyncRaftClient", "AsyncStore", "RaftNode"]
INTRODUCTION = """\
The public classes, methods and functions of `raft_py`. For examples, see the
[Python guide](../libraries/python.md), or call `help` on a class. Unless noted, the methods of a class
such as `AsyncLock` are as those of `Lock`."""
PRIVATE_NAME = re.compile(r"\b_\w")
PROTOCOLS = {
    "__enter__": "with",
    "__aenter__": "async with",
    "__iter__": "for",
    "__aiter__": "async for",
    "__len__": "len()",
    "__contains__": "in",
    "__getitem__": "x[key]",
    "__setitem__": "x[key] = value",
    "__delitem__": "del x[key]",
}


def docstring(text: str | None) -> Iterator[str]:
    """Converts a Google-style docstring. It omits doctests, because the guides have the same examples."""
    for paragraph in inspect.cleandoc(text or "").split("\n\n"):
        title, _, body = paragraph.partition("\n")
        if paragraph.startswith(">>>"):
            continue
        if re.fullmatch(r"[A-Z]\w+:", title):
            yield f"**{title}**"
            yield re.sub(r"^([\w*][\w*, .]*): ", r"- `\1`: ", textwrap.dedent(body), flags=re.MULTILINE)
        else:
            yield paragraph


def signature(name: str, function: Any) -> str:
    found = inspect.signature(function)
    parameters = [parameter for parameter in found.parameters.values() if parameter.name != "self"]
    parts: list[str] = []
    for parameter in parameters:
        if parameter.kind is parameter.KEYWORD_ONLY and not any(part.startswith("*") for part in parts):
            parts.append("*")
        part = str(parameter.replace(annotation=parameter.empty, default=parameter.empty))
        if isinstance(parameter.annotation, str):
            part += f": {parameter.annotation}"
        if parameter.default is not parameter.empty:
            # The repr of a sentinel contains its address.
            part += " = " + re.sub(r"^(<.*>|Ellipsis)$", "...", repr(parameter.default))
        parts.append(part)
    has_result = isinstance(found.return_annotation, str) and function.__name__ != "__init__"
    result = f" -> {found.return_annotation}" if has_result else ""
    name = f"async {name}" if inspect.iscoroutinefunction(function) else name
    text = f"{name}({', '.join(parts)}){result}"
    if len(text) > 100:
        text = "\n".join([f"{name}(", *(f"    {part}," for part in parts), f"){result}"])
    return f"```py\n{text}\n```"


@functools.cache
def statements(module: str) -> list[ast.stmt]:
    return ast.parse(inspect.getsource(sys.modules[module])).body


def assignments(body: list[ast.stmt]) -> Iterator[tuple[str, str, str]]:
    """Yields the name, source and docstring of each public attribute. Python discards these docstrings."""
    for statement, following in itertools.pairwise([*body, None]):
        match statement:
            case ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]):
                match following:
                    case ast.Expr(value=ast.Constant(value=str(text))):
                        description = " ".join(text.split())
                    case _:
                        description = ""
                if not PRIVATE_NAME.search(source := ast.unparse(statement)):
                    yield name, source, description


def attributes(module: str, name: str) -> Iterator[tuple[str, str, str]]:
    """Yields a class's attributes. It follows private bases in the source, since a TypedDict hides them."""
    for statement in statements(module):
        if isinstance(statement, ast.ClassDef) and statement.name == name:
            for base in map(ast.unparse, statement.bases):
                if base.startswith("_"):
                    yield from attributes(module, base)
            yield from assignments(statement.body)


def class_blocks(cls: type, exported: list[Any]) -> Iterator[str]:
    bases = [base for base in cls.__bases__ if base in exported or issubclass(base, (Exception, dict, tuple))]
    # The introduction says that every error is a RaftError, and a dictionary has a list of its keys.
    if bases not in ([], [RaftError], [dict]):
        yield "Subclass of " + ", ".join(f"`{base.__name__}`" for base in bases) + "."
    yield from docstring(cls.__doc__)
    if cls.__name__ == "AsyncStore":
        yield "It is as [`AsyncRaftClient`](#asyncraftclient), without `close`, `endpoints` and `async with`."
        return
    # Members of unexported bases are listed here, because they have no section of their own. Those of
    # `AsyncStore` are listed under its subclass, where readers look for them.
    inherited = (base for base in cls.__mro__[1:] if base not in exported or base.__name__ == "AsyncStore")
    owners = [cls, *inherited]
    owners = [owner for owner in reversed(owners) if owner.__module__.startswith("raft_py")]
    members = {name: member for owner in owners for name, member in vars(owner).items()}
    constructor = members.get("__init__")
    # Users cannot call a constructor that takes private types.
    if inspect.isfunction(constructor) and not PRIVATE_NAME.search(str(constructor.__annotations__)):
        yield signature(cls.__name__, constructor)
        original = first_owner(cls, "__init__", exported)
        is_repeated = original is not cls and constructor.__doc__
        yield from docstring(f"As {link(original)}." if is_repeated else constructor.__doc__)
    if protocols := [f"`{syntax}`" for name, syntax in PROTOCOLS.items() if members.get(name)]:
        yield f"Supports {', '.join(protocols)}."
    fields = {
        name: f"- `{source}`" + (f": {description}" if description else "")
        for owner in owners
        for name, source, description in attributes(owner.__module__, owner.__name__)
        if not callable(members.get(name)) and not isinstance(members.get(name), property)
    }
    if fields and "Attributes:" not in (cls.__doc__ or ""):
        yield from [
            "**Dictionary keys:**" if issubclass(cls, dict) else "**Attributes:**",
            "\n".join(fields.values()),
        ]
    yield from all_member_blocks(cls, members, exported)


def all_member_blocks(cls: type, members: dict[str, Any], exported: list[Any]) -> Iterator[str]:
    public = sorted(name for name in members if not name.startswith("_"))
    if shared := [name for name in public if is_client_method(cls, name)]:
        kind = "coroutines" if cls.__name__.startswith("Async") else "methods"
        links = ",\n".join(f"[`{name}`](#raftclient{name})" for name in shared)
        yield f"These {kind} have the same parameters and results as in `RaftClient`:\n{links}."
    originals = {name: first_owner(cls, name, exported) for name in public if name not in shared}
    # The clients and the node have a section for each member, so that links can lead to it.
    listed = [name for name in originals if isinstance(members[name], property)]
    listed = [] if cls.__name__ in LISTED_FIRST else listed
    for original in dict.fromkeys(originals[name] for name in listed):
        yield "**Properties:**" if original is cls else f"**Properties, as in {link(original)}:**"
        yield "\n".join(property_item(cls, name, original) for name in listed if originals[name] is original)
    for name, original in originals.items():
        if name not in listed:
            yield from member_blocks(cls, name, original)


def property_item(cls: type, name: str, original: type) -> str:
    item = f"- `{declaration(cls, name)}`"
    description = " ".join((inspect.getdoc(getattr(cls, name)) or "").split())
    return f"{item}: {description}" if original is cls else item


def link(cls: type) -> str:
    return f"[`{cls.__name__}`](#{cls.__name__.lower()})"


def first_owner(cls: type, name: str, exported: list[Any]) -> type:
    """The class whose section describes this member, which several may inherit from a private base."""
    if cls.__name__ in LISTED_FIRST:
        return cls
    member = inspect.getattr_static(cls, name)
    classes = filter(inspect.isclass, exported)
    sharing = [it for it in classes if inspect.getattr_static(it, name, None) is member]
    return min(sharing, key=lambda it: (it.__name__.startswith("Async"), len(it.__name__), it.__name__))


def is_client_method(cls: type, name: str) -> bool:
    """Whether the entry of a node's or async client's method would repeat that of `RaftClient`."""
    if cls.__name__ not in LISTED_FIRST or cls is RaftClient or not callable(getattr(RaftClient, name, None)):
        return False
    own, original = getattr(cls, name), getattr(RaftClient, name)
    return (
        inspect.iscoroutinefunction(own) == cls.__name__.startswith("Async")
        and inspect.signature(own) == inspect.signature(original)
        and inspect.getdoc(own) == inspect.getdoc(original)
    )


def declaration(cls: type, name: str) -> str:
    """The name and type of a property."""
    annotation = getattr(getattr(cls, name).fget, "__annotations__", {}).get("return", "Any")
    return f"{name}: {annotation}"


def member_blocks(cls: type, name: str, original: type) -> Iterator[str]:
    member = getattr(cls, name)
    if not isinstance(member, property) and not callable(member):
        return
    yield f"#### {cls.__name__}.{name}"
    yield f"```py\n{declaration(cls, name)}\n```" if isinstance(member, property) else signature(name, member)
    text = inspect.getdoc(member) if original is cls else f"As `{original.__name__}.{name}`."
    # The introduction says that an async class is as its blocking one.
    if not cls.__name__.startswith("Async") or text != f"As `{cls.__name__.removeprefix('Async')}.{name}`.":
        yield from docstring(text)


def with_setting_links(block: str, settings: set[str]) -> Iterator[str]:
    """Replaces those of `RaftNode`'s arguments that the settings reference describes with links to it."""
    items = re.findall(r"^(- `(\w+)`: .*(?:\n .*)*)", block, re.MULTILINE)
    linked = [name for _, name in items if name.replace("_", "-") in settings]
    if not linked:
        yield block
        return
    yield "\n".join(item for item, name in items if name not in linked)
    links = ",\n".join(f"[`{name}`](settings.md#{name.replace('_', '-')})" for name in linked)
    yield f"The other arguments are these settings:\n{links}."


def page(settings: set[str]) -> Iterator[str]:
    yield from ["# Python API reference", INTRODUCTION]
    modules = list(map(importlib.import_module, MODULES))
    aliases = {name: (source, text) for name, source, text in assignments(statements("raft_py._types"))}
    for module in modules:
        yield from [f"## {module.__name__}", *docstring(module.__doc__)]
        exported = {name: getattr(module, name) for name in module.__all__ if not name.startswith("_")}
        first = [name for name in LISTED_FIRST if name in exported]
        rest = sorted(exported.keys() - first, key=lambda name: (name.endswith("Error"), name.lower()))
        for name in first + rest:
            item = exported[name]
            yield f"### {name}"
            if name in aliases:
                source, text = aliases[name]
                yield from [f"```py\n{source}\n```", text]
            elif name == "RaftNode":
                for block in class_blocks(item, list(exported.values())):
                    yield from with_setting_links(block, settings)
            elif inspect.isclass(item):
                yield from class_blocks(item, list(exported.values()))
            else:
                yield from [signature(name, item), *docstring(item.__doc__)]
