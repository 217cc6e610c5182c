"""`client export` and `client import`, and backups through pipes."""

import json
import random
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pexpect
import pytest
from raft_harness import TIMEOUT, eventually, server_binary
from raft_harness.cli import raft_server
from raft_harness.cli_fixtures import Cli
from raft_harness.seeds import seed
from raft_py import Lock, RaftClient

RECORDS = [
    {"key": "a", "value": "é"},
    {"key": "b", "value": None},
    {"key_base64": "/w==", "value": {"$base64": "AA=="}},
]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.full
def test_files_as_editors_save_them(client_cli: Cli, tmp_path: Path, encoding: str) -> None:
    for text in (json.dumps(RECORDS, indent=2, ensure_ascii=False), "\n\n".join(map(json.dumps, RECORDS))):
        (tmp_path / "keys.json").write_bytes(text.replace("\n", "\r\n").encode(encoding))
        assert client_cli.ok("import", tmp_path / "keys.json") == "imported 3 keys\n"
        assert client_cli.json("export") == RECORDS
        assert len({row["revision"] for row in client_cli.json("get", "--all")["items"]}) == 1


def test_json_that_looks_like_bytes_is_refused_or_kept(client_cli: Cli) -> None:
    valid = '{"$base64":"aGk="}'
    assert "stands for bytes" in client_cli.run("set", "k", valid, "--json").one_line_error()
    headers = {"content-type": "application/json"}
    assert client_cli.node.http.request("PUT", "/api/raw/k", valid.encode(), headers).status == 400

    client_cli.ok("set", "k", '{"$base64":"not Base64"}', "--json")
    exported = client_cli.ok("export")
    assert json.loads(exported) == [{"key": "k", "value": {"$base64": "not Base64"}, "type": "json"}]
    client_cli.ok("delete", "k")
    client_cli.ok("import", "-", stdin=exported)
    assert client_cli.ok("export") == exported


def test_ttls_consuls_format_and_an_empty_export(client_cli: Cli) -> None:
    assert client_cli.ok("import", "-", stdin=client_cli.ok("export")) == "imported 0 keys\n"
    client_cli.ok(
        "import", "-", stdin='{"key":"c","flags":0,"value":"aGk="} {"key":"t","value":1,"ttl_ms":6e5}'
    )
    assert client_cli.ok("get", "c") == "hi"
    client_cli.ok("import", "-", stdin='{"key":"folder/","flags":0,"value":null}')
    assert client_cli.ok("get", "folder/") == ""
    (record,) = client_cli.json("export", "t")
    assert 400_000 < record["ttl_ms"] <= 600_000


def test_if_absent_and_a_dry_run_leave_existing_keys_alone(client_cli: Cli) -> None:
    client_cli.ok("set", "a", "newer", "--ttl", "600")
    before, records = client_cli.json("get", "--all"), json.dumps(RECORDS)
    done = client_cli.run("import", "-", "--dry-run", stdin=records)
    assert (done.code, done.out) == (0, "would import 3 keys: 1 changed, 2 new, 0 unchanged\n")
    assert "would remove the existing lease of 1 key" in done.err
    planned = client_cli.ok("import", "-", "--dry-run", "--if-absent", stdin=records)
    assert planned == "would import 2 keys, and skip 1 that exists\n"
    assert client_cli.json("get", "--all") == before

    imported = client_cli.ok("import", "-", "--if-absent", stdin=records)
    assert imported == "imported 2 keys, skipped 1 that exists\n"
    assert client_cli.json("get", "--all")["items"][0] == before["items"][0]
    assert client_cli.json("export")[1:] == RECORDS[1:]
    again = json.loads(client_cli.ok("import", "-", "--if-absent", "-o", "json", stdin=records))
    assert (again["count"], again["skipped"]) == (0, 3)


@pytest.mark.full
def test_if_absent_never_overwrites_a_concurrent_write(client_cli: Cli) -> None:
    keys = [f"k/{n:04}" for n in range(4000)]
    records = json.dumps([{"key": key, "value": "old"} for key in keys])
    written = set()
    with ThreadPoolExecutor() as pool, RaftClient([client_cli.node.address], timeout=TIMEOUT) as python:
        running = pool.submit(client_cli.ok, "import", "-", "--if-absent", "-o", "json", stdin=records)
        for key in random.Random(seed()).sample(keys, len(keys)):
            python[key] = "new"
            written.add(key)
            if running.done():
                break
    rows = client_cli.json("get", "--all")["items"]
    assert {row["key"]: row["value"] for row in rows} == {k: "new" if k in written else "old" for k in keys}
    first = sum(row["version"] == 1 for row in rows if row["key"] in written)
    assert json.loads(running.result())["skipped"] == first


@pytest.mark.full
def test_if_absent_stays_within_the_limits_of_a_node(make_cluster) -> None:
    arguments = ["--ephemeral", "--max-value-bytes=1024", "--max-store-mib=1"]
    cli = Cli(make_cluster(1, arguments=arguments).start()[0])
    # Conditions double the size of these requests.
    small = [{"key": f"{n:0500}", "value": 1} for n in range(1200)]
    cli.ok("import", "-", "--if-absent", stdin=json.dumps(small))
    large = json.dumps([record | {"value": "x" * 1000} for record in small])
    assert "--max-store-mib" in cli.run("import", "-", "--dry-run", stdin=large).one_line_error()
    assert cli.ok("import", "-", "--if-absent", stdin=large) == "imported 0 keys, skipped 1200 that exist\n"
    assert cli.json("export") == small


@pytest.mark.full
def test_importing_a_backup_names_the_command_that_reads_it(client_cli: Cli, tmp_path: Path) -> None:
    assert raft_server("backup", "--endpoints", client_cli.node.address, "-o", tmp_path / "backup").code == 0
    assert (
        "client export --from-backup FILE" in client_cli.run("import", tmp_path / "backup").one_line_error()
    )


@pytest.mark.full
def test_a_bad_record_is_named_and_nothing_changes(client_cli: Cli) -> None:
    for record, cause in [
        ('{"key":"b"}', 'record 2 (key "b") in line 2: missing field `value`'),
        ('{"key":"b","value":1,"ttl":5}', "unknown field `ttl`"),
        ('{"key":"b","value":1,"ttl_ms":-1}', "`ttl_ms` is -1"),
        ('{"key":"b","value":1,"lease":"x"}', '`lease` is "x"'),
        ('{"key":"b","value":{"$base64":"!"}}', "not valid Base64"),
        ('{"key":"b","value":{"$base64":"aGk="},"type":"json"}', "stands for bytes"),
        ('{"key":"b","value":1,"type":"text"}', '`type` is "text"'),
        ('{"key":"b","flags":0,"value":5}', "a string in Base64"),
        ('{"key":"","value":1}', "0 bytes"),
        ('{"key":"a","value":2}', "the same key as record 1"),
        ('{"key":"b","value":', "line 2"),
        ("7", "record 2 in line 2"),
        ('{"colour":"blue"}', 'a record such as {"key":"a","value":1}'),
    ]:
        assert (
            cause
            in client_cli.run("import", "-", stdin=f'[{{"key":"a","value":1}},\n{record}]').one_line_error()
        )
    assert "empty" in client_cli.run("import", "-").one_line_error()
    assert client_cli.ok("keys") == ""


@pytest.mark.parametrize("rounds", [3, pytest.param(60, marks=pytest.mark.long)])
@pytest.mark.full
def test_importing_an_edited_export_changes_only_the_edited_keys(client_cli: Cli, rounds: int) -> None:
    rng, http = random.Random(seed()), client_cli.node.http

    def rows() -> dict[str, dict[str, object]]:
        return {row["key"]: row for row in http.get("/api/keys").ok()["items"]}

    def random_value() -> object:
        number = rng.randrange(10**9)
        return rng.choice([number, f"é{number}", {"n": [number, None]}, {"$base64": f"{number:012}"}])

    with RaftClient([client_cli.node.address]) as python, ExitStack() as stack:
        locks = [stack.enter_context(Lock(python, f"locks/{n}", 600)) for n in range(3)]
        leases = [http.post("/api/leases", {"ttl_ms": 600_000}).ok()["lease"] for _ in range(3)]
        for _ in range(rounds):
            for n in rng.sample(range(60), 30):
                expiry = rng.choice([{}, {"ttl_ms": 600_000}, {"lease": rng.choice(leases)}])
                http.post("/api/set", {"key": f"k/{n}", "value": random_value(), **expiry}).ok()
            before, records = rows(), client_cli.json("export")
            edited = {}
            for record in rng.sample(records, rng.choice([0, 1, len(records) // 2])):
                edited[record["key"]] = record["value"] = random_value()
            rng.shuffle(records)
            done = client_cli.run("import", "-", "-o", "json", stdin=json.dumps(records))
            assert json.loads(done.out)["unchanged"] == len(records) - len(edited), done
            leased = sum("ttl_ms" in record for record in records)
            assert f"kept the existing lease of {leased} keys" in done.err
            assert (f"{len(edited)} changed, 0 new" in done.err) == bool(edited)
            assert not re.search("(removed|replaced) the existing lease", done.err)
            after = rows()
            for key, value in edited.items():
                row = after[key]
                before[key] |= {"value": value, "revision": row["revision"], "version": row["version"]}
            assert after == before
            assert all(lock.is_held for lock in locks)
        assert client_cli.run("lock", "locks/0", "--try", "--", "true").code == 1


@pytest.mark.parametrize(
    "expiry", [{}, {"ttl_ms": 300_000}, {"ttl_ms": 900_000}, {"ttl_ms": 300_000, "lease": "1"}]
)
def test_a_record_that_does_not_name_the_lease_replaces_it(
    client_cli: Cli, expiry: dict[str, object]
) -> None:
    lease = client_cli.json("set", "k", "v", "--ttl", "600")["lease"]
    done = client_cli.run("import", "-", stdin=json.dumps({"key": "k", "value": "v", **expiry}))
    assert (done.code, done.out) == (0, "imported 1 key\n")
    verb = "replaced" if expiry else "removed"
    assert f'{verb} the existing lease of 1 key, starting with record 1 (key "k")' in done.err
    now = client_cli.json("ttl", "k")
    assert (now["lease"] != lease, now["ttl_ms"]) == (True, expiry.get("ttl_ms"))


def test_a_held_lock_is_left_alone_and_a_released_one_is_not_recreated(client_cli: Cli) -> None:
    with RaftClient([client_cli.node.address], timeout=TIMEOUT) as python, Lock(python, "job", 600):
        before, (record,) = client_cli.json("get", "--all")["items"], client_cli.json("export")
        as_in_release_6 = {name: value for name, value in record.items() if name != "lease"}
        assert client_cli.run("import", "-", stdin=json.dumps(as_in_release_6)).code == 0
        assert client_cli.json("get", "--all")["items"] == before
        client_cli.run("import", "-", stdin=json.dumps({**as_in_release_6, "value": "edited"}))
        (edited,) = client_cli.json("export")
        assert (edited["value"], edited["lease"]) == ("edited", record["lease"])
    assert "skipped 1 key" in client_cli.run("import", "-", stdin=json.dumps(record)).err
    restored = client_cli.run("import", "-", "--if-absent", stdin=json.dumps(record))
    assert restored.out.startswith("imported 0 keys")
    assert client_cli.ok("keys") == ""


@pytest.mark.full
def test_saving_an_export_in_another_layout_changes_nothing(client_cli: Cli) -> None:
    for key, value in {"object": '{"city":"Zürich","ports":[1,2]}', "text": '"é"', "number": "1.0"}.items():
        client_cli.ok("set", key, value, "--json")
    before, saved = client_cli.json("get", "--all")["items"], json.dumps(client_cli.json("export"), indent=2)
    client_cli.ok("import", "-", stdin=saved)
    assert client_cli.json("get", "--all")["items"] == before
    assert (
        "1 changed, 0 new, 2 unchanged" in client_cli.run("import", "-", stdin=saved.replace("1.0", "1")).err
    )
    assert client_cli.ok("get", "number") == "1\n"


@pytest.mark.full
def test_changed_types_and_changed_values_of_leased_keys_are_named(client_cli: Cli) -> None:
    client_cli.ok("set", "leader", "b", "--ttl", "600")
    client_cli.ok("set", "port", "80", "--json")
    records = client_cli.ok("export").replace('"b"', '"a"').replace(":80}", ':"81"}')
    warnings = client_cli.run("import", "-", stdin=records).err
    assert 'changed the value of 1 key, starting with record 1 (key "leader")' in warnings
    assert 'changed the type of 1 key, starting with record 2 (key "port")' in warnings
    assert "warning" not in client_cli.run("import", "-", stdin=records.replace('"81"', '"82"')).err


@pytest.mark.full
def test_a_token_cannot_edit_a_key_whose_lease_has_other_prefixes(make_cluster, tmp_path: Path) -> None:
    (tmp_path / "root").write_text("r" * 64)
    (tmp_path / "root").chmod(0o600)
    node = make_cluster(1, arguments=["--ephemeral", f"--token-file={tmp_path / 'root'}"])[0]
    root, app = Cli(node.start(), tmp_path / "root"), Cli(node, tmp_path / "app")
    (tmp_path / "app").write_text(root.run("tokens", "add", "app", "--role", "write", "--prefix", "a/").out)
    (tmp_path / "app").chmod(0o600)
    root.ok("lease", "grant", "1h", "--id", "5")
    for key in ("a/shared", "b/shared"):
        root.ok("set", key, "v", "--lease", "5")
    records = [{"key": "a/shared", "value": "edited", "ttl_ms": 1000, "lease": "5"}]
    error = app.run("import", "-", stdin=json.dumps(records)).one_line_error()
    assert ("lease 5" in error, "again" in error) == (True, False)
    records[-1]["value"] = "v"
    assert app.run("import", "-", stdin=json.dumps(records)).code == 0


@pytest.mark.full
def test_requests_grow_with_pages_and_not_with_keys(make_cluster) -> None:
    node = make_cluster(1, arguments=["--ephemeral", "--max-keys=410"]).start()[0]

    def requests() -> float:
        return sum(count for name, count in node.metrics().items() if "http_requests_total" in name)

    cli, before = Cli(node), requests()
    records = json.dumps([{"key": f"a/{n}", "value": n, "ttl_ms": 600_000} for n in range(400)])
    cli.ok("import", "-", stdin=records)
    assert cli.run("import", "-", stdin=cli.ok("export")).out == "imported 400 keys\n"
    assert "--max-keys by 390" in cli.run("import", "-", stdin=records.replace("a/", "b/")).one_line_error()
    assert requests() - before < 100
    quota = node.http.get("/api/quota").ok()
    assert (quota["keys"], quota["max_keys"], quota["max_bytes"]) == (400, 410, None)


@pytest.mark.full
def test_an_oversized_record_is_refused_before_it_is_read(client_cli: Cli) -> None:
    command = [*client_cli.command, "import", "-"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as process:
        assert process.stdin is not None
        process.stdin.write(b'{"key":"a","value":1}\n{"key":"b","value":"')
        written = 0
        with suppress(BrokenPipeError):
            while written < 100 << 20:
                written += process.stdin.write(b"x" * (1 << 16))
        assert b"record 2 in line 2 is too large" in process.communicate(timeout=TIMEOUT)[1]
    assert written < 16 << 20
    assert client_cli.ok("keys") == ""


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32", "cp1252"])
@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (["import", "-"], '{"key":"a","value":1}\n{"key":"b","value":"é"}\n'),
        (["txn", "-"], '{"then":[{"set":{"key":"a","value":"é"}}]}'),
        ([], "set a é\n"),
    ],
)
@pytest.mark.full
def test_another_encoding_is_refused(client_cli: Cli, arguments: list[str], text: str, encoding: str) -> None:
    if encoding != "cp1252":
        # Then it is valid UTF-8, too.
        text = text.replace("é", "e")
    command = [*client_cli.command, *arguments]
    done = subprocess.run(command, input=text.encode(encoding), capture_output=True, check=False)
    assert done.returncode == 2
    assert b"encode it as UTF-8" in done.stderr
    assert client_cli.ok("keys") == ""


@pytest.mark.parametrize(
    ("arguments", "unit", "cause"),
    [
        (["txn", "-"], b"\0", "stdin has more than"),
        ([], b"\0", "line 1 has more than"),
        (["import", "-"], b"\0", "zero byte"),
        (["import", "-"], "\ufeffy\n".encode("utf-16-le"), "not JSON"),
        (["import", "-"], b"\n", "without a record"),
        (["import", "-"], b'{"key":"a","value":1}\n', "the same key"),
    ],
)
@pytest.mark.full
def test_endless_input_is_refused(client_cli: Cli, arguments: list[str], unit: bytes, cause: str) -> None:
    command = [*client_cli.command, *arguments]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as process:
        assert process.stdin is not None
        written = 0
        with suppress(BrokenPipeError):
            while written < 100 << 20:
                written += process.stdin.write(unit * (1 << 16))
        assert cause in process.communicate(timeout=TIMEOUT)[1].decode()
    assert (process.returncode, written < 70 << 20) == (2, True)


@pytest.mark.full
def test_current_values_that_exceed_one_response_are_compared(client_cli: Cli) -> None:
    for n in range(10):
        client_cli.ok("set", f"k{n}", "-", "--ttl", "600", stdin="x" * 1_000_000)
    records = [record | {"value": n} for n, record in enumerate(client_cli.json("export"))]
    assert (
        "kept the existing lease of 10 keys" in client_cli.run("import", "-", stdin=json.dumps(records)).err
    )
    assert [record["value"] for record in client_cli.json("export")] == list(range(10))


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
