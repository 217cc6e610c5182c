"""Runs python-tests/sessions, which are tests in the manual's format, and tests the runner itself."""

from pathlib import Path

import pytest
from raft_harness.c_toolchain import require_tools
from raft_harness.doc_runner import SESSIONS, Session, blocks, check, matches, sessions
from raft_harness.namespaces import unavailable_reason

UNSHOWN = [
    pytest.param(session, id=f"{page.stem}: {session.title}")
    for page in SESSIONS
    for session in sessions(page)
]
REASON = unavailable_reason()
isolated = pytest.mark.skipif(REASON is not None, reason=str(REASON))


@isolated
@pytest.mark.parametrize("session", UNSHOWN)
@pytest.mark.full
def test_it_shows_what_is_printed(session: Session, tmp_path: Path) -> None:
    require_tools("curl", "cc", "pkg-config", "readelf", "ss", "openssl")
    check(session, tmp_path)


def _page(directory: Path, text: str) -> Path:
    (directory / "page.md").write_text(text)
    return directory / "page.md"


@isolated
@pytest.mark.parametrize(
    ("comment", "failure"),
    [
        ("<!-- test word=version -->", None),
        ("<!-- test\nword=edition\n-->", "is said to print"),
        ("<!-- test\nfalse\nword=version\n-->", "this failed in a comment of the page: false"),
    ],
)
@pytest.mark.full
def test_a_comment_runs_before_its_block(comment: str, failure: str | None, tmp_path: Path) -> None:
    block = "1. In a list:\n   ```console\n   $ echo $word 7\n   version 7\n   ```\n"
    (session,) = sessions(_page(tmp_path, f"{comment}\n{block}"))
    if failure is None:
        check(session, tmp_path)
    else:
        with pytest.raises(AssertionError, match=failure):
            check(session, tmp_path)


def test_a_comment_above_a_program_belongs_to_it(tmp_path: Path) -> None:
    (program,) = blocks(_page(tmp_path, "<!-- test led -->\n```python\nprint(1)\n```\n"))
    assert (program.before.strip(), program.text) == ("led", "print(1)\n")


def test_an_ellipsis_stands_for_any_text() -> None:
    printed = ["a 1 b", "c", "d"]
    for shown in (["a … b", "c", "d"], ["…"], ["a…", "…", "d"], ["…", "a 1 b", "…", "d", "…"]):
        assert matches(shown, printed), shown
    for shown in (["a … b", "c"], ["a . b", "c", "d"], ["a…", "d"], ["…", "e"], []):
        assert not matches(shown, printed), shown


def test_only_numbers_that_differ_from_run_to_run_match_others() -> None:
    for line in ("set, revision {}", '"term":{},', "in {} ms", "node_0  {}  up", "{} set lamp"):
        assert matches([line.format(7)], [line.format(12)]), line
    for line in ("{}", "exit code {}", '"value":{},', "node_{} leads", "{} bytes"):
        assert not matches([line.format(7)], [line.format(12)]), line
