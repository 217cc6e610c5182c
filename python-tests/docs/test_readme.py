"""README.md: its commands print the output that it shows, and it links to every page.

test_readme_python.py runs its Python, and test_docs_adapters.py its settings.
"""

import os
import re
import tomllib
from pathlib import Path

import pytest
from raft_harness.c_toolchain import require_tools
from raft_harness.doc_runner import PAGES, check, sessions
from raft_harness.namespaces import unavailable_reason
from raft_harness.process import REPOSITORY

README = REPOSITORY / "README.md"
SESSIONS = {session.title: session for session in sessions(README)}
REASON = unavailable_reason()


@pytest.mark.skipif(REASON is not None, reason=str(REASON))
def test_the_run_command(tmp_path: Path) -> None:
    """The commands that a new user pastes: a cluster with its dashboard, and a first write."""
    require_tools("curl")
    session = SESSIONS["Clients, dashboard and playground"]
    session.parts.append(("!", "curl localhost:8080 | grep '<title>Raft cluster</title>'"))
    check(session, tmp_path)


@pytest.mark.skipif(REASON is not None, reason=str(REASON))
def test_two_of_three_replicas_continue(tmp_path: Path) -> None:
    require_tools("curl")
    check(SESSIONS["Replicate an object, and kill a process"], tmp_path)


def test_it_begins_with_the_settings_and_the_commands_to_run_and_test() -> None:
    first_screen = README.read_text().splitlines()[:35]
    assert any("`cargo run --release -- cluster`" in line for line in first_screen)
    assert any(line.startswith("python manage.py shell") for line in first_screen)
    assert 'SESSION_ENGINE = "raft_py.django"' in first_screen
    assert any("`./test`" in line for line in first_screen)
    assert os.access(REPOSITORY / "test", os.X_OK)
    manifest = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())
    (default,) = manifest["workspace"]["default-members"]
    assert Path(default).name == "raft-server", "or cargo run asks which"


def test_it_links_to_every_page() -> None:
    text = README.read_text()
    assert not [page for page in PAGES if f"]({page.relative_to(REPOSITORY)})" not in text]


def test_its_figures_are_those_of_the_benchmarks() -> None:
    figures = README.read_text().partition("## Performance")[2].partition("\n## ")[0]
    found = re.findall(r"\d[\d,]*(?:\.\d+)?(?:×| ms)|\d+,\d{3}", figures)
    measured = (REPOSITORY / "testing/bench/README.md").read_text()
    assert len(found) >= 8
    assert not [figure for figure in found if figure not in measured]
