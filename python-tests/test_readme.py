"""README.md: its commands print what it shows, its programs do what it says, and its links lead somewhere.

Its Python is run by test_readme_python.py.
"""

import os
import re
import tomllib
from pathlib import Path

import pytest
from raft_harness.c_door import need
from raft_harness.namespaces import why_not
from raft_harness.pages import PAGES, Session, Step, differences, run, sessions, told
from raft_harness.process import REPOSITORY

README = REPOSITORY / "README.md"
REASON = why_not()
isolated = pytest.mark.skipif(REASON is not None, reason=str(REASON))
# What a reader does between the lines: installs the library, and compiles what is shown.
FROM_C = [
    'raft-ffi/install --prefix "$HOME/.local" >/dev/null',
    'export PKG_CONFIG_PATH="$HOME/.local/lib/pkgconfig" LD_LIBRARY_PATH="$HOME/.local/lib"',
    "cc first_write.c $(pkg-config --cflags --libs raft) -o first_write && ./first_write",
]
FROM_RUST = ["cargo run -p raft-node --example first_write"]


def _add(session: Session, command: str) -> None:
    session.parts.append(("$", command))
    session.steps.append(Step(command, 1))


@isolated
def test_the_first_screen(tmp_path: Path) -> None:
    """A cluster with its dashboard, and a first write from each language: what a stranger pastes."""
    need("curl", "cc", "pkg-config")
    (session,) = sessions(README)
    session.parts = [part for part in session.parts if part[1] != "./test"]
    shown = len(session.steps)
    wrote = "raft-server client get name; raft-server client delete name >/dev/null"
    page = "curl -s localhost:8080 | grep -o '<title>.*</title>'"
    for command in (wrote, *FROM_C, wrote, *FROM_RUST, wrote, page):
        _add(session, command)
    printed = run(session, tmp_path)
    found = differences(Session("", [], session.steps[:shown]), printed[:shown])
    assert not found, told(found)
    said = [line for lines in printed[shown:] for line in lines]
    assert said == ["Raft", "Raft", "Raft", "<title>Raft cluster</title>"]


def test_the_first_two_commands() -> None:
    blocks = re.findall(r"^```(\w*)\n(.*?)^```", README.read_text(), re.MULTILINE | re.DOTALL)
    assert blocks[:2] == [("sh", "cargo run --release -- cluster\n"), ("sh", "./test\n")]
    assert os.access(REPOSITORY / "test", os.X_OK)
    manifest = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())
    assert manifest["workspace"]["default-members"] == ["raft-server"], "or cargo run asks which"


@pytest.mark.parametrize(
    ("page", "example"),
    [("README.md", "first_write"), ("docs/rust.md", "embedded"), ("docs/rust.md", "bank")],
)
def test_the_rust_that_is_shown_is_what_runs(page: str, example: str) -> None:
    source = (REPOSITORY / f"raft-node/examples/{example}.rs").read_text()
    assert f"```rust\n{source}```" in (REPOSITORY / page).read_text()


def test_it_is_short_and_names_every_page() -> None:
    text = README.read_text()
    assert len(text.split()) <= 1000
    assert not [page for page in PAGES if f"]({page.relative_to(REPOSITORY)})" not in text]


def test_its_figures_are_those_of_the_benchmarks() -> None:
    figures = README.read_text().partition("## Headline figures")[2].partition("\n## ")[0]
    found = re.findall(r"\d[\d,]*(?:\.\d+)?(?:×| ms)|\d+,\d{3}", figures)
    measured = (REPOSITORY / "bench/README.md").read_text()
    assert len(found) >= 8
    assert not [figure for figure in found if figure not in measured]


def _anchors(page: Path) -> set[str]:
    titles = re.findall(r"^#+ (.*)$", page.read_text(), re.MULTILINE)
    named = set(re.findall(r'<a id="([\w-]+)">', page.read_text()))
    return named | {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def test_links_lead_somewhere() -> None:
    pages = [*REPOSITORY.glob("*.md"), *PAGES, REPOSITORY / "bench/README.md"]
    for page in pages:
        for link in re.findall(r"\]\(([^)\s]+)\)", page.read_text()):
            if "://" in link:
                continue
            name, _, anchor = link.partition("#")
            target = page.parent / name if name else page
            assert target.exists(), f"{page.name}: {link}"
            assert not anchor or anchor in _anchors(target), f"{page.name}: {link}"
