"""The documentation site builds without warnings, its search works, and its references are current."""

import json
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect
from raft_harness import Process, eventually
from raft_harness.cli import CommandResult, run
from raft_harness.doc_runner import PAGES
from raft_harness.incident_diagram import assert_accessible
from raft_harness.ports import free_ports, is_free
from raft_harness.process import REPOSITORY, server_binary

DOCS = REPOSITORY / "docs"
QUERIES = {
    "How do I add a node?": "membership/",
    "disaster recovery": "backup-and-recovery/",
    "--max-keys": "settings/",
    "promote_member": "reference/python/",
    "fenc": "locks/",
    "which ports to open in a firewall": "troubleshooting/",
}
pytestmark = [pytest.mark.full, pytest.mark.deadline(600)]  # The first build installs MkDocs.


def generate_reference(*arguments: str | Path) -> CommandResult:
    script = REPOSITORY / "packaging/site/generate_reference.py"
    environment = {"RAFT_SERVER_BIN": str(server_binary())}
    return run([sys.executable, script, *arguments], REPOSITORY, environment, timeout=100)


def test_the_references_are_current() -> None:
    done = generate_reference("--check")
    assert done.code == 0, done.err


def test_a_stale_reference_is_reported(tmp_path: Path) -> None:
    shutil.copytree(DOCS / "reference", tmp_path, dirs_exist_ok=True)
    with (tmp_path / "settings.md").open("a") as page:
        page.write("## removed-setting\n")
    done = generate_reference("--check", "--output", tmp_path)
    assert done.code == 1
    assert "-## removed-setting" in done.err


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Strict mode fails on a broken link or anchor, and on a page that is missing from the navigation."""
    directory = tmp_path_factory.mktemp("site")
    done = run([REPOSITORY / "packaging/site/mkdocs", "build", "--strict", "-d", directory], timeout=500)
    assert done.code == 0, done.err
    return directory


@pytest.fixture
def site_url(site: Path, tmp_path: Path) -> Iterator[str]:
    (port,) = free_ports(1)
    command = [sys.executable, "-m", "http.server", "--bind", "127.0.0.1", "-d", str(site), str(port)]
    server = Process(command, tmp_path / "server.log")
    try:
        eventually(lambda: not is_free(port), "the site is served")
        yield f"http://127.0.0.1:{port}/"
    finally:
        server.kill()


def test_search_handles_questions_flags_and_prefixes(browser: Browser, site_url: str) -> None:
    with browser.new_page() as page:
        page.goto(site_url)
        box = page.get_by_role("textbox", name="Search")
        for query, expected in QUERIES.items():
            box.fill(query)
            box.press("End")  # The theme searches on key events.
            top_three = page.locator(".md-search-result__item:nth-child(-n+3)")
            expect(top_three.locator(f'a[href*="/{expected}"]').first).to_be_visible(timeout=60_000)


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_the_home_page_is_accessible(browser: Browser, site_url: str, scheme) -> None:
    with browser.new_page(color_scheme=scheme) as page:
        page.goto(site_url)
        expect(page.locator(".md-code__button").first).to_be_attached()
        page.wait_for_function("document.getAnimations().length === 0")
        assert_accessible(page)


def test_every_page_is_rendered_and_indexed(site: Path) -> None:
    sections = json.loads((site / "search/search_index.json").read_text())["docs"]
    expected = {f"{page.relative_to(DOCS).with_suffix('')}/" for page in PAGES}
    assert expected | {"", "repository/CHANGELOG/"} <= {section["location"] for section in sections}
    for section in sections:
        if section["location"].partition("#")[0] in expected:
            unrendered = [markup for markup in ("```", "| --- |", "!-- test") if markup in section["text"]]
            assert not unrendered, section["location"]
