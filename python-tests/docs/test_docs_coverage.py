"""The manual covers every name in the built product: its help, /openapi.json, raft.h and the module.

Each command, route and error appears on a page. Each command and function also appears in a code block, on a
page or in python-tests/sessions.
"""

import re
from collections.abc import Iterator
from typing import Any

import pytest
import raft_py
from raft_harness import Cluster, c_header
from raft_harness.cli import raft_server
from raft_harness.doc_runner import PAGES, SESSIONS, blocks
from raft_harness.process import REPOSITORY

# The generated references list every name, so they would satisfy these checks trivially.
GUIDES = [page for page in PAGES if page.parent.name != "reference"]


def _code() -> str:
    """The content of the code blocks, and the C programs that they compile."""
    text = "".join(block.text for page in [*GUIDES, *SESSIONS] for block in blocks(page))
    programs = sorted(set(re.findall(r"examples/c/\w+\.c", text)))
    return "\n".join([text, *((REPOSITORY / program).read_text() for program in programs)])


MANUAL = "\n".join(page.read_text() for page in GUIDES)
CODE = _code()


def _helps(*command: str) -> Iterator[tuple[tuple[str, ...], str]]:
    """A command and all its subcommands, each with its help."""
    said = raft_server(*command, "--help").out
    yield command, said
    listed = said.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"^  ([a-z-]+)  ", listed, re.MULTILINE):
        if name != "help":
            yield from _helps(*command, name)


@pytest.fixture(scope="module")
def helps() -> dict[tuple[str, ...], str]:
    found = dict(_helps())
    assert ("client", "members", "add") in found
    return found


@pytest.fixture(scope="module")
def openapi(tmp_path_factory: pytest.TempPathFactory) -> Any:
    with Cluster(tmp_path_factory.mktemp("openapi"), 1) as cluster:
        return cluster.start()[0].http.get("/openapi.json").ok()


def test_every_command_is_named_and_run(helps: dict[tuple[str, ...], str]) -> None:
    assert not [command for command in helps if command and not re.search(rf"\b{command[-1]}\b", MANUAL)]
    assert not [command for command in helps if " ".join(["raft-server", *command]) not in CODE]


def test_every_option_is_there(helps: dict[tuple[str, ...], str]) -> None:
    options = set(re.findall(r"^ +(?:-\w, )?--([a-z-]+)", "\n".join(helps.values()), re.MULTILINE))
    assert len(options) > 50
    assert not {option for option in options if f"--{option}" not in MANUAL and option not in CODE}


def test_every_route_is_there(openapi: Any) -> None:
    assert "/api/set" in openapi["paths"]
    assert not [path for path in openapi["paths"] if path.partition("{")[0] not in MANUAL]


def test_every_error_is_explained(openapi: Any) -> None:
    described = [
        response["description"]
        for path in openapi["paths"].values()
        for operation in path.values()
        for response in operation["responses"].values()
        if "application/problem+json" in response.get("content", {})
    ]
    codes = {code for text in described for code in re.findall(r"`([a-z_]+)`", text)}
    assert len(codes) > 15
    explained = (REPOSITORY / "docs/reference/errors.md").read_text()
    assert not {code for code in codes if f"`{code}`" not in explained}


def test_every_field_of_the_status_is_shown(openapi: Any) -> None:
    fields = openapi["components"]["schemas"]["Status"]["required"]
    assert "commit_index" in fields
    assert not [name for name in fields if f'"{name}":' not in CODE]


def test_every_name_of_the_python_package_is_there() -> None:
    # Calls return these, and annotations name them.
    types = "Consistency Explanation AsyncItems Item Items Member Peer Reason Role Snapshot Status Token"
    unnamed = {*types.split(), "Tokens", "Value", "__version__"}
    assert not [name for name in raft_py.__all__ if name not in MANUAL + CODE and name not in unnamed]
    for kind in (raft_py.RaftNode, raft_py.RaftClient):
        public = [name for name in dir(kind) if not name.startswith("_")]
        assert not [name for name in public if not re.search(rf"\.{name}\b", CODE)]


def test_every_function_of_the_header_is_shown() -> None:
    assert not [function.name for function in c_header.functions() if f"{function.name}(" not in CODE]


def test_the_cli_reference_has_every_command_and_option(helps: dict[tuple[str, ...], str]) -> None:
    page = (REPOSITORY / "docs/reference/cli.md").read_text()
    sections = dict(re.findall(r"^#+ (raft-server[^\n]*)(.*?)(?=^#+ |\Z)", page, re.MULTILINE | re.DOTALL))
    for command, text in helps.items():
        with_parents = [command[:length] for length in range(1, len(command))] + [command]
        documented = "".join(sections[" ".join(["raft-server", *path])] for path in with_parents)
        options = set(re.findall(r"^ {2,6}(?:-\w, )?(--[a-z-]+)", text, re.MULTILINE))
        assert not [option for option in options - {"--help", "--version"} if option not in documented]


def test_the_settings_reference_has_every_default(helps: dict[tuple[str, ...], str]) -> None:
    page = (REPOSITORY / "docs/reference/settings.md").read_text()
    defaults = re.findall(r"\[default:\s+(\w+)\]\s+\[env:\s+(\w+)\]", helps[()])
    assert len(defaults) > 20
    assert not [variable for default, variable in defaults if f"| `{variable}` | {default} |" not in page]


def test_the_python_reference_has_every_name() -> None:
    page = (REPOSITORY / "docs/reference/python.md").read_text()
    names = set(raft_py.__all__) - {"__version__"}
    for kind in (raft_py.RaftNode, raft_py.RaftClient, raft_py.AsyncRaftClient):
        names |= {f"{kind.__name__}.{name}" for name in dir(kind) if not name.startswith("_")}
    assert not names - set(re.findall(r"^#+ (.+)$", page, re.MULTILINE))
