"""README.md: its commands print the output that it shows. No test depends on its headings or their order.

test_docs_adapters.py runs its Django project, and test_fresh_machine.py its builds.
"""

import os
import re
from pathlib import Path

import pytest
from raft_harness.c_toolchain import require_tools
from raft_harness.doc_runner import Session, block_with, check, sessions
from raft_harness.namespaces import unavailable_reason
from raft_harness.process import REPOSITORY

README = REPOSITORY / "README.md"
REASON = unavailable_reason()
needs_namespaces = pytest.mark.skipif(REASON is not None, reason=str(REASON))

OTHERS_KEEP_SELLING = """
for terminal in ../terminal1 ../terminal2; do
  lines=$(($(wc -l <$terminal) + 2))
  eventually sh -c "tail -n +$lines $terminal | grep -q sold"
done
test -z "$(grep -h sold ../terminal? | sort | uniq -d)"
"""


def session_with(text: str) -> Session:
    """The commands of the section that has this text in a block."""
    title = block_with(README, text).title
    (session,) = [session for session in sessions(README) if session.title == title]
    return session


@needs_namespaces
def test_the_run_command_starts_a_cluster_that_survives_its_leader(tmp_path: Path) -> None:
    require_tools("curl")
    session = session_with("cargo run --release -- cluster")
    session.parts.append(("!", "curl localhost:8080 | grep '<title>Raft cluster</title>'"))
    session.parts.append(("!", 'eventually grep -q "leads now" ../terminal0'))
    check(session, tmp_path)


@needs_namespaces
def test_a_server_c_and_python_form_one_cluster(tmp_path: Path) -> None:
    require_tools("curl", "cc")
    check(session_with("#include <raft.h>"), tmp_path)


@needs_namespaces
def test_two_of_three_replicas_continue(tmp_path: Path) -> None:
    require_tools("curl")
    session = session_with("class Tickets")
    session.parts.append(("!", OTHERS_KEEP_SELLING))
    check(session, tmp_path)


def test_the_test_command_is_executable() -> None:
    assert os.access(REPOSITORY / "test", os.X_OK)


def test_its_figures_are_those_of_the_benchmarks() -> None:
    found = re.findall(r"\d[\d,.]*(?:×| ms| µs| bytes|/s)", README.read_text())
    measured = (REPOSITORY / "testing/bench/README.md").read_text()
    assert found
    assert not [figure for figure in found if figure not in measured]
