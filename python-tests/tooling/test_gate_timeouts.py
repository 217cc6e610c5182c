"""The tests of the gate have no generous timeout of their own.

A timeout in a test without the marks `full` and `long` is either short and expected to expire, or is
`raft_harness.TIMEOUT`. This checks the numbers that such tests, and the helpers in their files, pass as one.
"""

import ast
from collections.abc import Iterator

from raft_harness.process import PYTHON_TESTS

# The gate waits for no timeout of this many seconds to expire.
GENEROUS_SECONDS = 5
KEYWORDS = {"timeout", "request_timeout"}
# The functions that tests give a timeout by position, and that position.
POSITIONS = {
    **dict.fromkeys(["acquire", "claim", "exception", "join", "next", "result", "settimeout", "wait"], 0),
    **dict.fromkeys(["create_connection", "wait_for"], 1),
    "eventually": 2,
}


def has_tier(expressions: list[ast.expr]) -> bool:
    """Whether these decorators or marks take all cases of a test out of the gate."""
    return any(ast.unparse(it) in ("pytest.mark.full", "pytest.mark.long") for it in expressions)


def gate_code(module: ast.Module) -> list[ast.stmt]:
    """The unmarked tests, and the module's definitions that they name."""
    definitions: dict[str, ast.stmt] = {}
    for statement in module.body:
        if isinstance(statement, ast.Assign):
            definitions[ast.unparse(statement.targets[0])] = statement
        elif isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            definitions[statement.name] = statement
    if "pytestmark" in definitions and has_tier(list(ast.walk(definitions["pytestmark"]))):
        return []
    found = [
        it for name, it in definitions.items() if name.startswith("test_") and not has_tier(it.decorator_list)
    ]
    for statement in found:
        # An argument names a fixture.
        names = {getattr(it, "id", None) or getattr(it, "arg", None) for it in ast.walk(statement)}
        found += [it for name, it in definitions.items() if name in names and it not in found]
    return found


def timeouts(call: ast.Call) -> Iterator[ast.expr]:
    yield from (keyword.value for keyword in call.keywords if keyword.arg in KEYWORDS)
    position = POSITIONS.get(ast.unparse(call.func).rpartition(".")[2])
    if position is not None:
        yield from call.args[position : position + 1]


def lines_with_generous_timeouts(source: str) -> list[int]:
    calls = [it for code in gate_code(ast.parse(source)) for it in ast.walk(code) if isinstance(it, ast.Call)]
    literals = [it for call in calls for it in timeouts(call) if isinstance(it, ast.Constant)]
    return sorted(
        it.lineno for it in literals if type(it.value) in (int, float) and it.value >= GENEROUS_SECONDS
    )


def test_a_generous_timeout_is_found_only_in_the_gate() -> None:
    source = """
def node(): return solo(request_timeout=30)
def unused(): return solo(request_timeout=30)
def test_short(node): node.get("k", timeout=0.1), event.wait(TIMEOUT), ",".join("ab")
def test_generous(): eventually(condition, "it holds", 20)
@pytest.mark.full
def test_variation(): process.wait(90), unused()
"""
    assert lines_with_generous_timeouts(source) == [2, 5]
    assert lines_with_generous_timeouts(f"pytestmark = [pytest.mark.long]{source}") == []


def test_the_gate_has_no_generous_timeout() -> None:
    found = [
        f"{path.relative_to(PYTHON_TESTS)}:{line}"
        for path in sorted(PYTHON_TESTS.glob("*/test_*.py"))
        if path.parent.name != "dashboard"  # A browser implies `full`.
        for line in lines_with_generous_timeouts(path.read_text())
    ]
    assert not found, (
        "use raft_harness.TIMEOUT, or mark the test `full` if it waits for the timeout to expire"
    )
