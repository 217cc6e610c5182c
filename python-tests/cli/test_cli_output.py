"""The CLI's JSON has one line, and its errors are short."""

import json
import subprocess
from pathlib import Path

import pytest
from raft_harness.cli import raft_server, run_client
from raft_harness.cli_fixtures import Cli
from raft_harness.ports import free_ports
from raft_harness.process import clean_environment
from raft_harness.python_binding import solo

INDENTED = '{\r\n  "a": [\n1,\r"two\\nlines"]\n}'
ON_ONE_LINE = '{    "a": [ 1, "two\\nlines"] }'


def test_a_json_result_is_one_line(client_cli: Cli) -> None:
    client_cli.ok("set", "k", INDENTED, "--json")
    read = '{"then":[{"get":{"key":"k"}}]}'
    for command in (["get", "k"], ["get", "k", "--details"], ["get", "--all"], ["txn", read]):
        (line,) = client_cli.ok(*command, "--output", "json").splitlines()
        assert ON_ONE_LINE in line
    assert client_cli.ok("get", "k", "--raw") == INDENTED
    assert INDENTED in client_cli.ok("export")


@pytest.mark.parametrize(
    "options", [["--output", "json"], ["--", "sh", "-c", 'printf "%s\n" "$RAFT_CHANGE"']]
)
def test_a_watch_prints_one_line_for_a_revision(client_cli: Cli, options: list[str]) -> None:
    revision = client_cli.json("set", "k", INDENTED, "--json")["revision"]
    command = [*client_cli.command, "watch", "k", "--since", str(revision - 1), *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=clean_environment()) as watch:
        assert watch.stdout is not None
        line = watch.stdout.readline()
        watch.terminate()
    assert json.loads(line)["changes"][0]["set"]["value"] == json.loads(INDENTED)


@pytest.mark.parametrize(
    ("command", "text", "start", "end"),
    [
        ([], "HUGE", "line 1: ", "(see: help)"),
        (["import", "-"], '{"key":"k","value":1,"HUGE":1}', "unknown field", "each key needs a record"),
        (["import", "-"], '{"key":"k","value":1,"lease":"HUGE"}', "`lease` is", "must be a lease ID"),
    ],
)
def test_an_error_shortens_a_huge_input(
    client_cli: Cli, command: list[str], text: str, start: str, end: str
) -> None:
    error = client_cli.run(*command, stdin=text.replace("HUGE", "€" * 20_000)).one_line_error()
    assert len(error.encode()) < 4100
    assert start in error[:200]
    assert end in error[-200:]


@pytest.mark.parametrize(
    "arguments",
    [
        "solo PORT --single --config huge",
        "solo PORT --single --token-file huge",
        "client get k --endpoints 127.0.0.1:PORT --token-file huge",
        "client get k --endpoints 127.0.0.1:PORT --tls-ca huge",
    ],
)
def test_a_huge_file_in_a_setting_is_refused(arguments: str, tmp_path: Path) -> None:
    with (tmp_path / "huge").open("wb") as file:
        file.truncate((16 << 20) + 1)
    (port,) = free_ports(1)
    done = raft_server(*arguments.replace("PORT", str(port)).split(), directory=tmp_path)
    assert "huge" in done.one_line_error()
    assert "more than 16 MiB" in done.err


@pytest.mark.parametrize(
    ("limit", "reason"), [({"max_keys": 1}, "store_full"), ({"max_value_bytes": 10}, None)]
)
def test_a_refused_import_has_a_code_and_a_reason(tmp_path: Path, limit, reason) -> None:
    file = tmp_path / "keys.json"
    file.write_text(json.dumps([{"key": key, "value": "x" * 20} for key in "ab"]))
    with solo(**limit) as node:
        refused = run_client(node.address, "-o", "json", "import", str(file))
    error = json.loads(refused.err)
    assert (refused.code, error["code"], error["reason"]) == (2, "too_large", reason)
