"""`client export`, `import` and `ttl` with keys whose TTL is replaced or removed meanwhile."""

import json
import math
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import pytest
from raft_harness import TIMEOUT
from raft_harness.cli import client_command, run
from raft_harness.cli_fixtures import Cli
from raft_harness.process import clean_environment
from raft_harness.proxy import ThrottlingProxy
from raft_py import RaftClient

HOUR = 3600


@pytest.fixture
def store(client_cli: Cli) -> Iterator[RaftClient]:
    with RaftClient([client_cli.node.address], timeout=TIMEOUT) as client:
        yield client


def export_during(cli: Cli, change: Callable[[], None]) -> tuple[dict[str, Any], str]:
    """Makes a change after the export has begun. Returns the records below `z/`, and the warnings."""
    cli.ok("import", "-", stdin=json.dumps([{"key": f"k/{n}", "value": "x" * 500} for n in range(1100)]))
    pipe = subprocess.PIPE
    command = [*cli.command, "export"]
    with subprocess.Popen(command, stdout=pipe, stderr=pipe, bufsize=0, env=clean_environment()) as running:
        assert running.stdout is not None
        start = running.stdout.read(1)  # The first page does not fit into the pipe.
        change()
        rest, warnings = running.communicate(timeout=TIMEOUT)
    assert running.returncode == 0, warnings
    records = json.loads(start + rest)[1100:]
    return {record.get("key") or record["key_base64"]: record for record in records}, warnings.decode()


def test_a_key_that_is_set_again_is_exported_with_its_current_ttl(client_cli: Cli, store: RaftClient) -> None:
    # These have more leases than are read individually.
    sessions = [f"z/session{n:02}" for n in range(20)]
    for key in [*sessions, "z/deleted", "z/recreated", "z/persisted", "z/replaced"]:
        store.set(key, "old", ttl=HOUR)

    def change() -> None:
        for key in sessions:
            store.set(key, "new", ttl=2 * HOUR)
        store.delete("z/deleted")
        store.delete("z/recreated")
        store.set("z/recreated", "old", ttl=HOUR)
        store.set("z/persisted", "old")
        store.set("z/replaced", "new")

    records, warnings = export_during(client_cli, change)
    assert list(records) == ["z/persisted", *sessions]
    assert records["z/persisted"] == {"key": "z/persisted", "value": "old"}
    for key in sessions:
        assert records[key]["value"] == "old"
        assert records[key]["ttl_ms"] > HOUR * 1000
    assert records[sessions[0]]["lease"] == str(client_cli.json("ttl", sessions[0])["lease"])
    assert "left out 1 key whose TTL is unknown" in warnings


@pytest.mark.full
def test_a_binary_key_that_moves_to_another_lease_is_exported(client_cli: Cli) -> None:
    old, new = (client_cli.json("lease", "grant", "1h")["lease"] for _ in range(2))
    key = "/w=="

    def attach(lease: int) -> None:
        client_cli.node.http.post("/v3/kv/put", {"key": key, "value": "", "lease": lease}).ok()

    def change() -> None:
        attach(new)
        client_cli.ok("lease", "revoke", str(old))

    attach(old)
    records, warnings = export_during(client_cli, change)
    assert (records[key]["lease"], warnings) == (str(new), "")


@pytest.mark.full
def test_deleted_keys_need_no_request_each(client_cli: Cli) -> None:
    def requests() -> float:
        return client_cli.node.http.metric_sum("raft_http_requests_total")

    records = [{"key": f"k/{n}", "value": n, "ttl_ms": HOUR * 1000} for n in range(1100)]
    client_cli.ok("import", "-", stdin=json.dumps(records))
    revision = client_cli.json("delete", "--all")["revision"]
    before = requests()
    assert "left out 1100 keys" in client_cli.run("export", "--revision", str(revision - 1)).err
    assert 0 < requests() - before < 50


@pytest.mark.full
def test_a_key_that_is_set_all_the_time_is_always_found(client_cli: Cli, store: RaftClient) -> None:
    stop = threading.Event()

    def keep_setting() -> None:
        while not stop.is_set():
            store.set("busy", 1, ttl=HOUR)

    store.set("busy", 1, ttl=HOUR)
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(keep_setting)
        try:
            ttls = client_cli.ok(stdin="ttl busy\n" * 10)
            exports = client_cli.ok(stdin="export\n" * 10)
        finally:
            stop.set()
    writer.result()
    assert ttls.count("s\n") == 10
    assert exports.count('"ttl_ms"') == 10


@pytest.mark.full
def test_an_import_succeeds_while_its_keys_are_set_again(client_cli: Cli, store: RaftClient) -> None:
    sessions = [f"session{n:02}" for n in range(60)]
    for key in sessions:
        store.set(key, "old", ttl=HOUR)
    edited = [record | {"value": "edited"} for record in client_cli.json("export")]

    def set_one_first(request: bytes) -> bytes:
        if sessions:
            store.set(sessions.pop(), "new", ttl=HOUR)
        return request

    with (
        ThrottlingProxy(client_cli.node.port, math.inf) as proxy,
        mock.patch.object(proxy, "_changed", set_one_first),
    ):
        done = run([*client_command(f"127.0.0.1:{proxy.port}"), "import", "-"], stdin=json.dumps(edited))
    assert done.code == 0, done.err
    imported = list(store.items("session"))
    assert [item.value for item in imported] == ["edited"] * 60
    assert len({item.revision for item in imported}) == 1
