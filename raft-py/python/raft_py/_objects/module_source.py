"""Finds the statements of a source file that define a global name, and the names that they use."""

from __future__ import annotations

import ast
import functools
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from types import CodeType

Reference = tuple[str, ...]
"""A global name with the attributes after it, such as `("pricing", "rate")`."""

_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)


class ModuleSource:
    """The parsed source of a module."""

    def __init__(self, text: bytes) -> None:
        tree = ast.parse(text)
        self.codes = set(code_objects(compile(tree, "<source>", "exec", dont_inherit=True)))
        self.definitions: dict[str, list[ast.stmt]] = defaultdict(list)
        """The top-level statements that assign or change each name, except imports."""
        self.imports: dict[str, list[tuple[str, str]]] = defaultdict(list)
        """The module of each imported name, and its name there, which is empty for a whole module."""
        classes = {statement.name for statement in tree.body if isinstance(statement, ast.ClassDef)}
        for statement in tree.body:
            nodes = list(_top_level_nodes(statement))
            names = {name for node in nodes for name in _changed_names(node)}
            for name in names | (_constructed(statement) & classes):
                self.definitions[name].append(statement)
            for node in nodes:
                self._note_import(node)
        self._note_registrations(tree.body, has_class_registry=b"__subclasses__" in text)

    @staticmethod
    def read(file: Path) -> ModuleSource | None:
        """Returns None unless the file has valid source."""
        try:
            return _parse(file.read_bytes()) if file.suffix not in (".pyc", ".so", ".pyd") else None
        except (OSError, SyntaxError, ValueError, RecursionError):
            return None

    def _note_registrations(self, statements: list[ast.stmt], *, has_class_registry: bool) -> None:
        """Adds a definition to the globals that its decorator, or the `__init_subclass__` of its base class,
        changes. If the module uses `__subclasses__`, a class also belongs to its bases."""
        changed_by: dict[str, set[str]] = {}
        for statement in (it for it in statements if isinstance(it, _DEFINITIONS)):
            used = [it.func if isinstance(it, ast.Call) else it for it in statement.decorator_list]
            bases = statement.bases if isinstance(statement, ast.ClassDef) else []
            names = {name for it in used + bases for name in changed_by.get(getattr(it, "id", ""), ())}
            names |= {it.id for it in bases if isinstance(it, ast.Name) and has_class_registry}
            for name in names & self.definitions.keys():
                self.definitions[name].append(statement)
            if isinstance(statement, ast.ClassDef):
                hooks = [it for it in statement.body if getattr(it, "name", "") == "__init_subclass__"]
                changed_by[statement.name] = names.union(*map(_changed_globals, hooks))
            else:
                changed_by[statement.name] = _changed_globals(statement)

    def _note_import(self, node: ast.AST) -> None:
        if isinstance(node, ast.Import):
            for alias in node.names:
                package = alias.name.partition(".")[0]
                self.imports[alias.asname or package].append((alias.name if alias.asname else package, ""))
        elif isinstance(node, ast.ImportFrom):
            for alias in node.names:
                module = "." * node.level + (node.module or "")
                self.imports[alias.asname or alias.name].append((module, alias.name))

    def class_statement(self, qualified_name: str) -> ast.ClassDef | None:
        """Returns the statement of a class, if there is exactly one with its name."""
        path = qualified_name.split(".")
        nodes = (node for statement in self.definitions.get(path[0], ()) for node in ast.walk(statement))
        found = [node for node in nodes if isinstance(node, ast.ClassDef) and node.name == path[-1]]
        return found[0] if len(found) == 1 else None


_parse = functools.lru_cache(maxsize=8)(ModuleSource)


def code_objects(code: CodeType) -> Iterator[CodeType]:
    """Returns a code object, and those nested in it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from code_objects(constant)


def _top_level_nodes(statement: ast.stmt) -> Iterator[ast.AST]:
    """Walks a statement, without entering functions, classes and comprehensions."""
    pending: list[ast.AST] = [statement]
    while pending:
        node = pending.pop()
        yield node
        if not isinstance(node, (*_DEFINITIONS, ast.Lambda, ast.comprehension)):
            pending.extend(ast.iter_child_nodes(node))


def _changed_names(node: ast.AST) -> Iterator[str]:
    """Returns `x` for `x = 1`, `x[0] = 1`, `x.update()`, `def x` and `@x.register`."""
    targets: list[ast.AST] = []
    if isinstance(node, _DEFINITIONS):
        yield node.name
        calls = (it.func if isinstance(it, ast.Call) else it for it in node.decorator_list)
        targets += [call for call in calls if isinstance(call, ast.Attribute)]
    elif isinstance(getattr(node, "ctx", None), ast.Store):
        targets = [node]
    elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):
        targets = [node.value.func] if isinstance(node.value.func, ast.Attribute) else []
    for target in targets:
        root = target
        while isinstance(root, (ast.Attribute, ast.Subscript)):
            root = root.value
        if isinstance(root, ast.Name):
            yield root.id


def _changed_globals(function: ast.stmt) -> set[str]:
    changed = {name for node in ast.walk(function) for name in _changed_names(node)}
    return changed & {reference[0] for reference in references(function)}


def _constructed(statement: ast.stmt) -> set[str]:
    """Returns `Shop` for `shop = Shop(rate=2)`, because the arguments configure the class."""
    call = statement.value if isinstance(statement, (ast.Assign, ast.AnnAssign)) else None
    if isinstance(call, ast.Call) and isinstance(call.func, ast.Name) and (call.args or call.keywords):
        return {call.func.id}
    return set()


def references(root: ast.AST) -> set[Reference]:
    """Returns the global names that a statement may read."""
    found: set[Reference] = set()
    pending = [root]
    while pending:
        node = pending.pop()
        attributes = []
        while isinstance(node, ast.Attribute):
            attributes.append(node.attr)
            node = node.value
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load):
            found.add((node.id, *reversed(attributes)))
        elif isinstance(node, _FUNCTIONS):
            body: list[ast.AST] = [*node.body] if isinstance(node.body, list) else [node.body]
            local = _local_names(node.args, body)
            found |= {it for part in body for it in references(part) if it[0] not in local}
            pending += [child for child in ast.iter_child_nodes(node) if child not in body]
        else:
            pending.extend(ast.iter_child_nodes(node))
    return found


def _local_names(parameters: ast.arguments, body: list[ast.AST]) -> set[str]:
    nodes = [node for part in body if isinstance(part, ast.stmt) for node in _top_level_nodes(part)]
    names = {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    names |= {node.arg for node in ast.iter_child_nodes(parameters) if isinstance(node, ast.arg)}
    return names - {name for node in nodes if isinstance(node, ast.Global) for name in node.names}


def canonical_text(statement: ast.stmt) -> str:
    """Describes a statement without its docstrings. Unlike `ast.dump`, this is the same in every version of
    Python: it omits the fields that are empty, as new ones are for older syntax."""
    words: list[str] = []
    pending: list[object] = [statement]
    while pending:
        item = pending.pop()
        if isinstance(item, ast.Constant):
            words.append(hex(item.value) if type(item.value) is int else ascii(item.value))
        elif isinstance(item, ast.AST):
            fields = {name: _significant(item, value) for name, value in sorted(ast.iter_fields(item))}
            fields = {name: value for name, value in fields.items() if value}
            words.append(f"{type(item).__name__}({','.join(fields)})")
            pending.extend(fields.values())
        elif isinstance(item, list):
            words.append(f"[{len(item)}]")
            pending.extend(item)
        else:
            words.append(ascii(item))
    return " ".join(words)


def _significant(parent: ast.AST, value: object) -> object:
    if not isinstance(value, list):
        return value
    if isinstance(parent, ast.JoinedStr):  # Some versions add empty strings to an f-string.
        return [part for part in value if not (isinstance(part, ast.Constant) and part.value == "")]
    return [it for it in value if not (isinstance(it, ast.Expr) and isinstance(it.value, ast.Constant))]
