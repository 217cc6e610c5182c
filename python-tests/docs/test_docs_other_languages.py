"""Runs the Node.js example of the page on other languages, also with callbacks that throw."""

import shlex
from pathlib import Path

import pytest
from raft_harness.c_toolchain import prefix, require_tools
from raft_harness.cli import CommandResult, run
from raft_harness.doc_runner import blocks
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY

pytestmark = pytest.mark.full

BLOCKS = blocks(REPOSITORY / "docs/libraries/other-languages.md")
EXAMPLE = (REPOSITORY / "examples/javascript/counter.mjs").read_text()


@pytest.fixture(scope="module")
def node_modules(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The packages that the page installs."""
    require_tools("node", "npm")
    directory = tmp_path_factory.mktemp("npm")
    (install,) = [line for block in BLOCKS for line in block.lines if line.startswith("npm install")]
    done = run([*shlex.split(install), "--no-audit", "--prefix", directory], timeout=120)
    assert done.code == 0, done.err
    return directory / "node_modules"


class Counter:
    """Runs the example, or a variant of it, always with the same data directory."""

    def __init__(self, directory: Path, node_modules: Path) -> None:
        self.directory = directory
        (self.port,) = free_ports(1)
        (directory / "node_modules").symlink_to(node_modules)

    def add(self, amount: str, source: str = EXAMPLE) -> CommandResult:
        (self.directory / "counter.mjs").write_text(source)
        command = ["node", "counter.mjs", amount, str(self.port)]
        return run(command, self.directory, {"LD_LIBRARY_PATH": str(prefix().lib)})


@pytest.fixture
def counter(tmp_path: Path, node_modules: Path) -> Counter:
    return Counter(tmp_path, node_modules)


def replaced(source: str, old: str, new: str) -> str:
    assert source.count(old) == 1, old
    return source.replace(old, new)


def with_snapshot(source: str) -> str:
    """Makes the program request a snapshot before it stops, and print the HTTP status."""
    options = '{ method: "POST", headers: { "Content-Type": "application/json" }, body: "{}" }'
    request = "await fetch(`http://127.0.0.1:${port}/api/snapshot`, " + options + ")"
    return replaced(source, "} finally {\n", f"  console.log(({request}).status);\n}} finally {{\n")


def test_the_page_quotes_the_example() -> None:
    shown = [block.text for block in BLOCKS if block.language == "js"]
    assert shown
    assert not [text for text in shown if text not in EXAMPLE]


def test_the_total_survives_restarts_with_and_without_a_snapshot(counter: Counter) -> None:
    assert counter.add("5") == CommandResult(0, "5\n", "")
    assert counter.add("2", with_snapshot(EXAMPLE)) == CommandResult(0, "7\n200\n", "")
    assert counter.add("two") == CommandResult(0, "not an integer\n", "")
    assert counter.add("1") == CommandResult(0, "8\n", "")


def test_an_exception_in_snapshot_loses_no_command(counter: Counter) -> None:
    # The library also takes a snapshot of the initial state, which must succeed.
    throws = 'function save() {\n  if (total > 0n) throw new Error("cannot save");\n'
    done = counter.add("5", with_snapshot(replaced(EXAMPLE, "function save() {\n", throws)))
    assert counter.add("2").out == "7\n"
    assert done.out == "5\n409\n", done


def test_an_exception_in_apply_is_not_acknowledged(counter: Counter) -> None:
    done = counter.add("5", replaced(EXAMPLE, "total += BigInt(text);", 'throw new Error("cannot add");'))
    assert (done.code, done.out) == (1, ""), done
    assert "cannot add" in done.err
