"""`client export` and `client import`, and backups through pipes."""

import json
import subprocess
import time
from pathlib import Path

import pexpect
import pytest
from raft_harness import eventually, server_binary
from raft_harness.cli import raft_server
from raft_harness.cli_fixtures import Cli

RECORDS = [
    {"key": "a", "value": "é"},
    {"key": "b", "value": None},
    {"key_base64": "/w==", "value": {"$base64": "AA=="}},
]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_as_editors_save_them(client_cli: Cli, tmp_path: Path, encoding: str) -> None:
    for text in (json.dumps(RECORDS, indent=2, ensure_ascii=False), "\n\n".join(map(json.dumps, RECORDS))):
        (tmp_path / "keys.json").write_bytes(text.replace("\n", "\r\n").encode(encoding))
        assert client_cli.ok("import", tmp_path / "keys.json") == "imported 3 keys\n"
        assert client_cli.json("export") == RECORDS
        assert len({row["revision"] for row in client_cli.json("get", "--all")["items"]}) == 1


def test_ttls_consuls_format_and_an_empty_export(client_cli: Cli) -> None:
    assert client_cli.ok("import", "-", stdin=client_cli.ok("export")) == "imported 0 keys\n"
    client_cli.ok(
        "import", "-", stdin='{"key":"c","flags":0,"value":"aGk="} {"key":"t","value":1,"ttl_ms":6e5}'
    )
    assert client_cli.ok("get", "c") == "hi"
    (record,) = client_cli.json("export", "t")
    assert 400_000 < record["ttl_ms"] <= 600_000


def test_a_bad_record_is_named_and_nothing_changes(client_cli: Cli) -> None:
    for record, cause in [
        ('{"key":"b"}', 'record 2 (key "b") in line 2: missing field `value`'),
        ('{"key":"b","value":1,"ttl":5}', "unknown field `ttl`"),
        ('{"key":"b","value":1,"ttl_ms":-1}', "`ttl_ms` is -1"),
        ('{"key":"b","value":{"$base64":"!"}}', "not valid Base64"),
        ('{"key":"","value":1}', "0 bytes"),
        ('{"key":"a","value":2}', "the same key as record 1"),
        ('{"key":"b","value":', "line 2"),
        ("7", "record 2 in line 2"),
    ]:
        assert (
            cause
            in client_cli.run("import", "-", stdin=f'[{{"key":"a","value":1}},\n{record}]').one_line_error()
        )
    assert "empty" in client_cli.run("import", "-").one_line_error()
    assert client_cli.ok("keys") == ""


@pytest.mark.full
def test_limits_are_checked_before_the_first_batch(make_cluster) -> None:
    cli = Cli(
        make_cluster(1, arguments=["--ephemeral", "--max-value-bytes=1024", "--max-keys=1200"]).start()[0]
    )
    records = [{"key": f"{n:04}", "value": "x" * 100} for n in range(1201)]
    assert "--max-keys by 1" in cli.run("import", "-", stdin=json.dumps(records)).one_line_error()
    del records[1100:]
    too_large = json.dumps([*records, {"key": "big", "value": "x" * 2000}])
    assert 'record 1101 (key "big")' in cli.run("import", "-", stdin=too_large).one_line_error()
    assert cli.ok("keys") == ""
    for _ in range(2):
        cli.ok("import", "-", stdin=json.dumps(records))
    assert cli.json("export") == records
    assert len(cli.json("get", "--all")["items"]) == len(cli.ok("keys").split()) == 1100


@pytest.mark.full
def test_a_slow_import_shows_progress_on_a_terminal(client_cli: Cli, tmp_path: Path) -> None:
    (tmp_path / "keys.json").write_text(json.dumps(RECORDS))
    program, *arguments = client_cli.command
    client_cli.node.http.close()
    client_cli.node.pause()
    try:
        terminal = pexpect.spawn(program, [*arguments, "import", str(tmp_path / "keys.json")])
        connection = f":{client_cli.node.port:04X} 01 "
        eventually(lambda: Path("/proc/net/tcp").read_text().count(connection), "the client has connected")
        time.sleep(0.3)  # Progress appears after 200 ms.
    finally:
        client_cli.node.resume()
    with terminal:
        assert b"validated 3 of 3 keys" in terminal.read()


def test_a_backup_is_verified_and_restored_from_stdin(client_cli: Cli, tmp_path: Path) -> None:
    def piped(data: bytes, *arguments: str) -> int:
        return subprocess.run([server_binary(), *arguments], input=data, cwd=tmp_path, check=False).returncode

    assert raft_server("backup", "--endpoints", client_cli.node.address, "-o", tmp_path / "backup").code == 0
    backup = (tmp_path / "backup").read_bytes()
    assert piped(backup, "backup", "--verify", "-") == 0
    assert piped(backup[:-1], "backup", "--verify", "-") == 1
    for data, address in [(backup[:-1], "127.0.0.1:1"), (backup, "0.0.0.0:1"), (backup, "[::]:1")]:
        assert piped(data, "restore", "-", "new", address) == 2
        assert not (tmp_path / "raft-data").exists()
    assert piped(backup, "restore", "-", "new", "127.0.0.1:1") == 0
    assert list((tmp_path / "raft-data/new").glob("snapshot-*"))
