"""docs/guides/containers.md shows the files of examples/containers. python-tests/containers runs them."""

from raft_harness.doc_runner import blocks
from raft_harness.process import REPOSITORY

EXAMPLE = REPOSITORY / "examples/containers"
BLOCKS = blocks(REPOSITORY / "docs/guides/containers.md")


def test_the_guide_quotes_the_example() -> None:
    files = {"dockerfile": "Dockerfile", "yaml": "compose.yaml", "python": "mysite/settings.py"}
    for language, name in files.items():
        shown = [line for block in BLOCKS if block.language == language for line in block.lines]
        lines = {line.partition("  #")[0].strip() for line in (EXAMPLE / name).read_text().splitlines()}
        assert shown
        assert {line.strip() for line in shown if not line.startswith("#")} <= lines
