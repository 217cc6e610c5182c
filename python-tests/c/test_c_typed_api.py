"""The C functions that need no JSON. Most checks are in raft-ffi/tests/typed.c."""

import ctypes
import os
import subprocess
from pathlib import Path

import pytest
from raft_harness import MakeCluster, eventually
from raft_harness.c_toolchain import prefix, run
from raft_harness.doc_runner import blocks
from raft_harness.libraft import SINCE_NOW, STATUS, Library, key_range
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY


@pytest.mark.parametrize(
    "flags", [[], pytest.param(["-fsanitize=address"], marks=pytest.mark.full)], ids=["plain", "asan"]
)
def test_remote_and_embedded_clients_need_no_json(flags: list[str], tmp_path: Path) -> None:
    source = REPOSITORY / "raft-ffi/tests/typed.c"
    executable = prefix().compile(source, tmp_path / "typed", "cc", "-std=c11", "-g", "-pthread", *flags)
    for mode, port in zip(("node", "remote"), free_ports(2), strict=True):
        assert run(executable, mode, f"127.0.0.1:{port}", cwd=tmp_path) == "done\n"


@pytest.mark.full
def test_a_lease_outlasts_its_ttl_and_its_client_until_it_is_revoked(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).start()[0]
    node.set_eventually("k", 1)
    raft = Library(prefix().library)
    client = raft.client(node.port)
    lease = raft.made("raft_client_lease", client, 4000, 30_000)
    raft.raft_client_free(client)
    assert raft.raft_lease_wait_lost(lease, 5000) == STATUS["RAFT_TIMEOUT"]
    client = raft.client(node.port)
    raft.ok("raft_client_lease_revoke", client, raft.raft_lease_id(lease), 30_000, None)
    raft.ok("raft_lease_wait_lost", lease, 30_000)
    assert not raft.raft_lease_is_held(lease)
    raft.raft_lease_free(lease)
    raft.raft_client_free(client)


@pytest.mark.full
def test_a_watch_distinguishes_a_hung_node_from_a_lack_of_changes(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).start()[0]
    node.set_eventually("k", 1)
    raft, result = Library(prefix().library), ctypes.c_void_p()
    client = raft.client(node.port)
    watch = raft.made("raft_client_watch_range", client, key_range(key=b"k"), SINCE_NOW, 0)

    def next_status(timeout_ms: int) -> int:
        status: int = raft.raft_watch_next_changes(watch, timeout_ms, ctypes.addressof(result))
        raft.raft_result_free(result)
        return status

    assert next_status(50) == STATUS["RAFT_TIMEOUT"]
    node.pause()
    try:
        assert next_status(0) == STATUS["RAFT_UNREACHABLE"]
    finally:
        node.resume()
    node.set_eventually("k", 2)
    eventually(lambda: next_status(1000) == STATUS["RAFT_OK"], "the watch resumes")
    raft.raft_watch_free(watch)
    raft.raft_client_free(client)


WATCHER = """
#include <stdio.h>
#include <unistd.h>
#include <raft.h>

int main(void)
{
    raft_client_config *config;
    raft_client *client;
    setbuf(stdout, NULL);
    if (raft_client_config_new(&config) || raft_client_open(config, &client))
        return 1;
    %s
    return 1;
}
"""


@pytest.mark.full
def test_the_watch_loop_of_the_manual_continues_after_a_restart(make_cluster, tmp_path):
    shown = blocks(REPOSITORY / "docs/libraries/c.md")
    (loop,) = [block.text for block in shown if block.text.startswith("raft_range workers")]
    (tmp_path / "watcher.c").write_text(WATCHER % loop)
    executable = prefix().compile(tmp_path / "watcher.c", tmp_path / "watcher", "cc", "-std=c11")
    node = make_cluster(1).start()[0]
    node.set_eventually("workers/a", 1)
    environment = {**os.environ, "RAFT_ENDPOINTS": node.address}
    with subprocess.Popen([executable], env=environment, stdout=subprocess.PIPE, text=True) as watcher:
        try:
            assert watcher.stdout.readline() == "workers/a: 1\n"
            node.kill()
            node.start().set_eventually("workers/b", 2)
            assert "workers/b: 2\n" in watcher.stdout
        finally:
            watcher.kill()
