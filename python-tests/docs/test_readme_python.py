"""Runs the Python examples of the README and docs verbatim.

Each runs in its own network namespace on the default ports, next to the nodes of the default cluster that it
does not start itself.

RAFT_README_PYTHON selects another interpreter, such as that of a fresh environment after `pip install .`.
Blocks that begin with a file name belong to the commands of their page.
"""

import os
import re
import sys
from pathlib import Path

import pytest
from raft_harness.doc_runner import PAGES, SESSIONS, Session, Step, blocks, matches, run
from raft_harness.namespaces import unavailable_reason
from raft_harness.process import REPOSITORY

PYTHON = os.environ.get("RAFT_README_PYTHON", sys.executable)
# Expected output is written as `# → …` after the line that prints it. `…` matches any text.
SHOWN = re.compile(r"#\s*→ (.*)$", re.MULTILINE)
PROGRAMS = [
    pytest.param(block.text, block.before, id=f"{page.relative_to(REPOSITORY)}-{number}")
    for page in [REPOSITORY / "README.md", *PAGES, *SESSIONS]
    for number, block in enumerate(block for block in blocks(page) if block.is_program)
]

REASON = unavailable_reason()
pytestmark = pytest.mark.skipif(REASON is not None, reason=str(REASON))


def _nodes_beside(program: str) -> str:
    """The commands that start those nodes of the default cluster which the program needs."""
    if "peers=" in program:
        return ""
    own = set(re.findall(r"RaftNode\(\"node_(\d)\"", program))
    if own:
        return "".join(f"node {number}\n" for number in "012" if number not in own)
    return "cluster\n" if "Client(" in program else ""


def _check(program: str, directory: Path, before: str = "") -> None:
    command = f'{PYTHON} -u block.py; echo "exit code $?"'
    parts = [("block.py", program), ("!", f"{_nodes_beside(program)}{before}:"), ("$", command)]
    (printed,) = run(Session("a program", parts, [Step(command, 1)]), directory)
    assert printed[-1] == "exit code 0", "\n".join([program, *printed])
    later = iter(printed)
    for line in SHOWN.findall(program):
        found = any(matches([line], [one]) for one in later)
        assert found, "\n".join([f"{line!r} was not printed, or not in this order:", *printed])


@pytest.mark.parametrize(("program", "before"), PROGRAMS)
def test_a_block_runs_and_prints_what_it_says(program: str, before: str, tmp_path: Path) -> None:
    _check(program, tmp_path, before)


NODE = """
from raft_py import RaftNode
node = RaftNode("node_0", 12000).start()
node.set("name", "Raft Cluster")
print(node.get("name"))  # → Raft Cluster
node.stop()
"""
CLIENT = """
from raft_py import RaftClient
with RaftClient() as client:
    client.set("n", 1)
    print(client.get("n"))  # → 1
"""


@pytest.mark.parametrize("block", [NODE, CLIENT], ids=["node", "client"])
def test_the_shortest_programs_run(block: str, tmp_path: Path) -> None:
    _check(block, tmp_path)


def test_what_is_not_printed_is_found(tmp_path: Path) -> None:
    wrong = CLIENT.replace("# → 1", "# → 2")
    with pytest.raises(AssertionError, match="was not printed"):
        _check(wrong, tmp_path)
