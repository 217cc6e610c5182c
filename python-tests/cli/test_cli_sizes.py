"""`client du`, `keys --count` and `--limit`, and `delete` with several keys or `--dry-run`."""

import json

import pytest
from raft_harness.cli import CommandResult
from raft_harness.cli_fixtures import Cli


def fill(cli: Cli, keys: list[str]) -> None:
    cli.ok("import", "-", stdin=json.dumps([{"key": key, "value": 1} for key in keys]))


def test_du_shows_the_tree_of_the_dashboard(client_cli: Cli) -> None:
    fill(client_cli, ["a/1", "a/b/2", "a/b/3", "c", "d\n&/4"])
    client_cli.ok("import", "-", stdin='{"key_base64":"/w==","value":1}')
    assert client_cli.ok("du").splitlines() == [
        "BYTES  KEYS  NAME",
        "16     3     a/",
        "2      1     c",
        '6      1     "d\\n&/"',
        '2      1     {"$base64":"/w=="}',
        "26     6     (total)",
    ]
    (folder,) = client_cli.node.http.get("/api/dashboard/contents?folders=true&prefix=a/").ok()["folders"]
    entries = [{"key": "a/1", "keys": 1, "bytes": 4}, folder]
    assert client_cli.json("du", "a/") == {"entries": entries, "keys": 3, "bytes": 16}
    assert client_cli.json("du", "d\n&/")["keys"] == 1
    assert client_cli.json("du", "none") == {"entries": [], "keys": 0, "bytes": 0}


@pytest.mark.full
def test_du_reads_all_pages(client_cli: Cli) -> None:
    folders = [f"{n:04}{'&' * 4000}/" for n in range(2200)]
    fill(client_cli, [folder + name for folder in folders for name in "ab"])
    assert client_cli.node.http.get("/api/dashboard/sizes").ok()["more"]
    assert [(it["prefix"], it["keys"]) for it in client_cli.json("du")["entries"]] == [
        (it, 2) for it in folders
    ]


def test_keys_are_counted_and_limited(client_cli: Cli) -> None:
    names = [f"k/{n:04}" for n in range(1100)]
    fill(client_cli, [*names, "other"])
    revision = client_cli.json("delete", "other")["revision"]
    assert client_cli.ok("keys", "k/", "--count") == "1100\n"
    assert client_cli.json("keys", "--count", "--revision", str(revision - 1))["count"] == 1101
    for limit in (1, 1000, 1001, 10**12):
        assert client_cli.ok("keys", "--limit", str(limit)).split() == names[:limit]
        listed = client_cli.json("keys", "--values", "--limit", str(limit))
        assert [item["key"] for item in listed["items"]] == names[:limit]
    assert client_cli.run("keys", "--limit", "0").code == 2


def test_several_keys_are_deleted_at_once(client_cli: Cli) -> None:
    fill(client_cli, list("abcdef"))
    assert client_cli.ok("delete", "a", "b", "a").startswith("count 2, revision ")
    assert client_cli.json("delete", "--base64", "Yw==", "ZA==")["count"] == 2
    for arguments in (["e", "f", "--prefix"], ["--prefix", "e", "f"], ["--all", "e", "f"]):
        assert client_cli.run("delete", *arguments).code == 2
    partly = client_cli.run("delete", "a", "e", "b")
    assert partly.code == 1
    assert partly.out.startswith("count 1, ")
    assert 'key "a" not found; 2 keys in all were not found' in partly.err
    assert client_cli.ok("keys") == "f\n"


def test_a_dry_run_lists_the_keys_and_deletes_nothing(client_cli: Cli) -> None:
    fill(client_cli, ["a/1", "a/2", "b"])
    done = client_cli.run("delete", "--prefix", "a/", "--dry-run")
    assert done == CommandResult(0, "a/1\na/2\n", "raft-server: would delete 2 keys\n")
    everything = client_cli.run("delete", "--all", "--dry-run", "--output", "json")
    assert json.loads(everything.out) == {"keys": ["a/1", "a/2", "b"]}
    for keys in (["b"], ["b", "a/1"]):
        assert "needs --prefix" in client_cli.run("delete", *keys, "--dry-run").one_line_error()
    assert client_cli.ok("keys") == "a/1\na/2\nb\n"
