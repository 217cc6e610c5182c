"""Runs the manual's examples and compares their output. raft_harness/doc_runner.py describes the format.

`python -m raft_harness.doc_runner ../docs/reference/http.md`, in python-tests, updates the output in a page.
"""

from pathlib import Path

import pytest
from raft_harness.c_toolchain import require_tools
from raft_harness.doc_runner import PAGES, Session, check, sessions
from raft_harness.namespaces import unavailable_reason

pytestmark = pytest.mark.full

SHOWN = [
    pytest.param(session, id=f"{page.stem}: {session.title}") for page in PAGES for session in sessions(page)
]
REASON = unavailable_reason()


@pytest.mark.skipif(REASON is not None, reason=str(REASON))
@pytest.mark.parametrize("session", SHOWN)
def test_it_shows_what_is_printed(session: Session, tmp_path: Path) -> None:
    require_tools("curl", "cc", "pkg-config")
    if any(step.command.startswith("etcdctl") for step in session.steps):
        require_tools("etcdctl")
    check(session, tmp_path)
