"""Follows pages of the manual as a new user does: in order, and in one directory.

The other tests give each section an empty directory, so they miss conflicts between examples.
"""

import pytest
from raft_harness.c_toolchain import require_tools
from raft_harness.doc_runner import Session, Step, blocks, check, check_program, sessions
from raft_harness.namespaces import unavailable_reason
from raft_harness.process import REPOSITORY

GUIDES = [
    "getting-started/quick-start",
    "getting-started/data-model",
    "guides/local-clusters",
    "guides/cli",
    "libraries/python",
    "libraries/python-objects",
    "libraries/c",
    "libraries/state-machines",
]
# The README comes again, because a reader returns to its examples.
PAGES = ["README.md", *(f"docs/{name}.md" for name in GUIDES), "README.md"]
REASON = unavailable_reason()


def without_hidden_steps(session):
    """Keeps only the comments that wait for output, or stand for a step that the page asks for."""
    parts = []
    for kind, text in session.parts:
        if kind == "!" and text.strip() == "cluster":
            parts.append(("", "raft-server cluster"))
        elif kind != "!" or text.strip().startswith(("eventually ", "raft-ffi/install")):
            parts.append((kind, text))
    return Session(session.title, parts, session.steps)


@pytest.mark.full
@pytest.mark.deadline(600)
@pytest.mark.skipif(REASON is not None, reason=str(REASON))
def test_the_first_pages_work_in_one_directory(tmp_path):
    require_tools("curl", "cc", "pkg-config")
    for page in (REPOSITORY / name for name in PAGES):
        pending = {session.title: session for session in sessions(page)}
        for block in blocks(page):
            if block.is_program:
                check_program(block.text, tmp_path)
            elif session := pending.pop(block.title, None):
                check(without_hidden_steps(session), tmp_path)
    assert {"node_0", "north", "five"} <= {path.name for path in (tmp_path / "home/raft-data").iterdir()}


@pytest.mark.full
@pytest.mark.skipif(REASON is not None, reason=str(REASON))
def test_the_security_page_ends_with_both_tls_and_tokens(tmp_path):
    require_tools("curl", "openssl")
    tls, tokens = map(without_hidden_steps, sessions(REPOSITORY / "docs/operations/security.md"))
    stop = "for pid in $(grep -h . raft-data/*/lock); do kill $pid; eventually has_exited $pid; done"
    status = "curl -s -o /dev/null -w '%{http_code}\\n' --cacert raft-certs/ca.crt"
    checks = [Step(f"{status} https://localhost:1200{n}/api/get/name", 0, ["401"]) for n in range(3)]
    checks.append(Step("raft-server client get name --token-file token", 0, ["Raft"]))
    parts = [*tls.parts, ("!", stop), *tokens.parts, *(("$", step.command) for step in checks)]
    check(Session("Security", parts, [*tls.steps, *tokens.steps, *checks]), tmp_path)
