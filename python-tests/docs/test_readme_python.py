"""Runs the Python examples of the README and docs verbatim.

Each runs in its own network namespace on the default ports, next to the nodes of the default cluster that it
does not start itself.

RAFT_README_PYTHON selects another interpreter, such as that of a fresh environment after `pip install .`.
Blocks that begin with a file name belong to the commands of their page.
"""

from pathlib import Path

import pytest
from raft_harness.doc_runner import PAGES, SESSIONS, blocks, check_program
from raft_harness.namespaces import unavailable_reason
from raft_harness.process import REPOSITORY

README = REPOSITORY / "README.md"
PROGRAMS = [
    pytest.param(
        block.text,
        block.before,
        id=f"{page.relative_to(REPOSITORY)}-{number}",
        marks=() if page == README else pytest.mark.full,
    )
    for page in [README, *PAGES, *SESSIONS]
    for number, block in enumerate(block for block in blocks(page) if block.is_program)
]

REASON = unavailable_reason()
pytestmark = pytest.mark.skipif(REASON is not None, reason=str(REASON))


@pytest.mark.parametrize(("program", "before"), PROGRAMS)
def test_a_block_runs_and_prints_what_it_says(program: str, before: str, tmp_path: Path) -> None:
    check_program(program, tmp_path, before)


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
@pytest.mark.full
def test_the_shortest_programs_run(block: str, tmp_path: Path) -> None:
    check_program(block, tmp_path)


@pytest.mark.full
def test_what_is_not_printed_is_found(tmp_path: Path) -> None:
    wrong = CLIENT.replace("# → 1", "# → 2")
    with pytest.raises(AssertionError, match="was not printed"):
        check_program(wrong, tmp_path)
