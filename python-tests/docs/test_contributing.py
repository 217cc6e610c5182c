"""The files and functions that the pages for contributors refer to exist."""

import re

from raft_harness.process import REPOSITORY


def _rows(page: str) -> list[tuple[str, str]]:
    """The file and the text in the last two cells of each row that has them."""
    text = (REPOSITORY / page).read_text()
    return re.findall(r"^\| .*\| `([^`]+/[^`]+)` \| `([^`]+)` \|$", text, re.MULTILINE)


def test_the_steps_to_add_an_operation_match_the_code() -> None:
    steps = _rows("docs/internals/extending.md")
    in_node = [file for file, _ in steps if file.startswith(("raft-core/", "raft-node/src/server/", "docs/"))]
    assert 5 < len(in_node) <= 9, "an operation of the HTTP API touches at most nine files"
    assert {"raft-client", "raft-py", "raft-ffi", "raft-server"} <= {file.split("/")[0] for file, _ in steps}
    for file, wanted in steps:
        assert wanted in (REPOSITORY / file).read_text(), f"{file} has no {wanted}"


def test_the_path_of_a_write_matches_the_code() -> None:
    steps = _rows("ARCHITECTURE.md")
    assert len(steps) > 10
    for file, function in steps:
        assert re.search(rf"\bfn {function}\b", (REPOSITORY / file).read_text()), f"{file} has no {function}"


def test_every_named_file_exists() -> None:
    internals = [REPOSITORY / "docs/internals" / name for name in ("extending.md", "testing.md")]
    for document in [*REPOSITORY.glob("*.md"), *internals]:
        text = document.read_text()
        if document.name == "CHANGELOG.md":
            continue  # It names files of earlier releases.
        for path in re.findall(r"`((?:raft-\w+|python-tests|docs|testing|packaging)/[\w/.-]+)`", text):
            assert (REPOSITORY / path).exists(), f"{document.name} names {path}"
        for path in re.findall(r"`(_\w+/[\w/.]+)`", text):
            assert (REPOSITORY / "raft-py/python/raft_py" / path).exists(), f"{document.name} names {path}"
