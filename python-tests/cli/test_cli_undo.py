"""`client export` at a past revision, and from a backup."""

import json
import subprocess
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cli import CommandResult, raft_server
from raft_harness.cli_fixtures import Cli
from raft_harness.process import REPOSITORY, clean_environment

GOLDEN = REPOSITORY / "raft-core/tests/golden"
RECORDS = [
    {"key": "app/bytes", "value": {"$base64": "AA=="}},
    {"key": "app/json", "value": {"$base64": "!"}, "type": "json"},
    {"key_base64": "YXBwL/8=", "value": "é"},
]


def back_up(cli: Cli, file: Path) -> Path:
    assert raft_server("backup", "--endpoints", cli.node.address, "--output", file).code == 0
    return file


def export_backup(backup: Path, *prefix: str) -> CommandResult:
    """Exports with settings that no client could use."""
    env = {"RAFT_TOKEN_FILE": str(backup / "missing"), "RAFT_TLS_CA": str(backup / "missing")}
    return raft_server("client", "export", *prefix, "--from-backup", backup, env=env)


def test_deleted_keys_are_exported_from_the_history_and_from_a_backup(
    client_cli: Cli, tmp_path: Path
) -> None:
    client_cli.ok("import", "-", stdin=json.dumps([*RECORDS, {"key": "other", "value": 1}]))
    exported = client_cli.ok("export", "app/")
    backup = back_up(client_cli, tmp_path / "backup")
    revision = int(client_cli.ok("delete", "--prefix", "app/").split()[-1])
    assert json.loads(exported) == RECORDS
    assert client_cli.ok("export", "app/", "--revision", str(revision - 1)) == exported
    assert export_backup(backup, "app/") == CommandResult(0, exported, "")
    assert (
        client_cli.binary("export", "app/", "--from-backup", "-", stdin=backup.read_bytes())
        == exported.encode()
    )
    assert "; 4 keys; " in raft_server("backup", "--verify", backup).out


@pytest.mark.full
def test_only_a_backup_has_the_ttl_of_a_deleted_key(client_cli: Cli, tmp_path: Path) -> None:
    lease = str(client_cli.json("lease", "grant", "10m")["lease"])
    client_cli.ok("set", "leased", "1", "--lease", lease)
    client_cli.ok("set", "ttl", "1", "--ttl", "10m")

    def backed_up_ttl() -> int:
        leased, ttl = json.loads(export_backup(back_up(client_cli, tmp_path / "backup")).out)
        assert leased["lease"] == lease
        return int(ttl["ttl_ms"])

    eventually(lambda: 400_000 < backed_up_ttl() < 600_000, "the backup has the remaining TTL")
    revision = client_cli.json("delete", "--all")["revision"]
    done = client_cli.run("export", "--revision", str(revision - 1))
    assert [(record["key"], record["lease"]) for record in json.loads(done.out)] == [("leased", lease)]
    assert "left out 1 key whose TTL or lease has ended" in done.err
    assert done.code == 0


def test_an_undo_that_can_restore_nothing_fails(client_cli: Cli) -> None:
    client_cli.ok("set", "ttl", "1", "--ttl", "10m")
    before = str(client_cli.json("delete", "--all")["revision"] - 1)
    done = client_cli.run("export", "--revision", before)
    assert (done.code, json.loads(done.out)) == (1, [])
    assert "--from-backup" in done.err
    assert client_cli.json("export", "other/", "--revision", before) == []


@pytest.mark.full
def test_an_export_that_meets_a_compaction_fails(client_cli: Cli) -> None:
    records = [{"key": f"k/{n}", "value": "x" * 500} for n in range(2500)]
    client_cli.ok("import", "-", stdin=json.dumps(records))
    revision = client_cli.json("delete", "--all")["revision"]
    export = ["export", "--revision", str(revision - 1)]
    pipe = subprocess.PIPE
    command = [*client_cli.command, *export]
    with subprocess.Popen(command, stdout=pipe, stderr=pipe, bufsize=0, env=clean_environment()) as running:
        assert running.stdout is not None
        start = running.stdout.read(1)  # The first page does not fit into the pipe.
        client_cli.node.http.post("/v3/kv/compaction", {"revision": revision}).ok()
        rest, error = running.communicate(timeout=TIMEOUT)
    assert running.returncode == 2
    assert b"the export is incomplete" in error
    assert "not JSON" in client_cli.run("import", "-", stdin=(start + rest).decode()).one_line_error()
    assert "--from-backup" in client_cli.run(*export).one_line_error()


@pytest.mark.full
def test_a_corrupt_backup_exports_nothing(client_cli: Cli, tmp_path: Path) -> None:
    client_cli.ok("set", "key", "value")
    backup = back_up(client_cli, tmp_path / "backup")
    data = backup.read_bytes()
    for corrupt in (data[:-1], data[:-50] + bytes([data[-50] ^ 1]) + data[-49:], b"[]", b""):
        backup.write_bytes(corrupt)
        done = export_backup(backup)
        assert (done.code, done.out) == (1, "")
        assert str(backup) in done.err


@pytest.mark.full
def test_the_snapshots_of_every_release_are_exported() -> None:
    of_stores = list(GOLDEN.glob("data-directory*/*/compacted/snapshot-*"))
    with_objects = list(GOLDEN.glob("objects/*/*/snapshot"))
    assert of_stores
    assert with_objects
    for snapshot in of_stores + with_objects:
        done = export_backup(snapshot)
        assert done.code == 0, done
        keys = [record["key"] for record in json.loads(done.out)]
        assert f"; {len(keys)} key" in raft_server("backup", "--verify", snapshot).out
        if snapshot in with_objects:
            assert keys == ([] if snapshot.parent.name == "one-part" else ["key"])
        else:
            assert keys
