"""Workers whose node cannot start raise its error, and do not take each other for the node's host."""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from raft_harness import TIMEOUT, Process, eventually
from raft_harness.cli import raft_server
from raft_harness.held_counter import HeldCounter
from raft_harness.ports import free_ports
from raft_harness.python_binding import environment
from raft_harness.web_servers import kill_group
from raft_py import DataDirectoryError, FailedError, NotRunningError, RaftNode
from raft_py._node import shared_node
from raft_py._node.startup_replay import check_restore
from raft_py.batteries import ReplCounter

WORKER = """
import sys
from raft_py import RaftError, RaftNode
from raft_py.batteries import ReplCounter

node = RaftNode(**{settings}, shared={{name: ReplCounter() for name in {names}}}, workers=True)
print("loaded", flush=True)
sys.stdin.readline()
try:
    node.start()
    print("result: started", flush=True)
except RaftError as error:
    print("result:", error, flush=True)
sys.stdin.read()
"""


@pytest.fixture
def settings(tmp_path: Path) -> dict[str, Any]:
    (port,) = free_ports(1)
    peers, data_dir = {"a": f"127.0.0.1:{port}"}, str(tmp_path / "a")
    return {"node_id": "a", "port": port, "peers": peers, "data_dir": data_dir, "request_timeout": TIMEOUT}


@pytest.fixture
def cleanup() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def add_coupons(settings: dict[str, Any], is_compacted: bool) -> None:
    """Runs the later release. A restored directory has no log entries, like one whose log was compacted."""
    coupons, data_dir = ReplCounter(), Path(settings["data_dir"])
    backup = data_dir.with_name("backup")
    with RaftNode(**settings, shared={"visits": ReplCounter(), "coupons": coupons}) as node:
        coupons.inc()
        assert raft_server("backup", "--output", backup, "--endpoints", node.address).code == 0
    if is_compacted:
        data_dir.rename(data_dir.with_name("old"))
        assert raft_server("restore", backup, "a", settings["peers"]["a"], "--data-dir", data_dir).code == 0


def start_together(settings: dict[str, Any], names: list[str], cleanup: ExitStack) -> list[str]:
    """Starts four workers at the same moment, and returns what each says about its start."""
    command = [sys.executable, "-c", WORKER.format(settings=settings, names=names)]
    logs = [Path(settings["data_dir"]).with_name(f"worker{n}.log") for n in range(4)]
    workers = [Process(command, log, env=environment(), stdin=subprocess.PIPE) for log in logs]
    for worker in workers:
        cleanup.callback(kill_group, worker)
    eventually(lambda: all("loaded" in it.output() for it in workers), "all have loaded")
    for worker in workers:
        worker.child.stdin.write(b"\n")
        worker.child.stdin.flush()
    results = lambda: [it.output().partition("result: ")[2] for it in workers]  # noqa: E731
    eventually(lambda: all("\n" in it for it in results()), "all starts have ended")
    return [it.partition("\n")[0] for it in results()]


def test_a_worker_raises_if_only_the_snapshot_has_the_missing_object(settings: dict[str, Any]) -> None:
    add_coupons(settings, is_compacted=True)
    node = RaftNode(**settings, workers=True)
    for _ in range(2):
        with pytest.raises(FailedError, match=r"a cannot start: .* and this node does not: keep the object"):
            node.start()
    coupons = ReplCounter()
    with RaftNode(**settings, shared={"visits": ReplCounter(), "coupons": coupons}, workers=True):
        assert coupons.inc() == 2


@pytest.mark.full
def test_a_worker_raises_if_the_missing_object_follows_a_long_log(settings, monkeypatch) -> None:
    """A start keeps only the last 16 MiB of commands in memory, and replays the log before the snapshot."""
    monkeypatch.setattr(shared_node, "_RESTORE_SECONDS", TIMEOUT)  # The host may be busy.

    def release(*names):
        shared = {name: ReplCounter() for name in names}
        return RaftNode(**settings, shared=shared, workers=True), shared

    node, shared = release("visits")
    with node:
        shared["visits"].inc()
        for page in range(72):
            node.set(f"page/{page % 24}", os.urandom(256 << 10))
    node, shared = release("visits", "coupons")
    with node:
        shared["coupons"].inc()
    node, _ = release("visits")
    with pytest.raises(FailedError, match="coupons"):
        node.start()


@pytest.mark.parametrize("caller", ["thread", pytest.param("signal", marks=pytest.mark.full)])
def test_a_stop_ends_a_start_that_waits_for_the_restore(settings, monkeypatch, cleanup, caller) -> None:
    monkeypatch.setattr(shared_node, "_RESTORE_SECONDS", TIMEOUT)
    with RaftNode(**settings, shared={"held": (held := HeldCounter())}) as node:
        held.add()
        node.snapshot()
    node = RaftNode(**settings, shared={"held": HeldCounter()}, workers=True)
    cleanup.callback(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, lambda *_: node.stop()))

    def stop():
        HeldCounter.is_restoring.wait(TIMEOUT)
        eventually(lambda: node.is_hosting, "the start waits")
        if caller == "signal":
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        else:
            node.stop()

    with HeldCounter.held(until=lambda: not node._backend.node.is_open), ThreadPoolExecutor() as pool:
        stopped = pool.submit(stop)
        with pytest.raises(NotRunningError, match=r"stop\(\) was called during the start"):
            node.start()
        stopped.result()
    assert not node.is_running


@pytest.mark.full
def test_a_joining_worker_has_no_restore_to_wait_for(settings, monkeypatch) -> None:
    """Its read would wait for the cluster."""
    reads = []

    def check_counting(node, timeout):
        counting = SimpleNamespace(
            is_starting=node.is_starting, status=node.status, get=lambda *it: reads.append(it)
        )
        check_restore(counting, timeout)
        reads.append("checked")

    monkeypatch.setattr(shared_node, "check_restore", check_counting)
    joining = {**settings, "peers": None, "join": [f"127.0.0.1:{free_ports(1)[0]}"]}
    with RaftNode(**joining, shared={"visits": ReplCounter()}, workers=True):
        assert reads == ["checked"]


def test_only_a_start_with_other_code_waits_for_the_restore(settings, monkeypatch) -> None:
    waits = []
    monkeypatch.setattr(shared_node, "check_restore", lambda *_: waits.append(names))
    for names in ["a"], ["a"], ["a", "b"], ["a", "b"]:
        with RaftNode(**settings, shared={name: ReplCounter() for name in names}, workers=True):
            pass
    assert waits == [["a"], ["a", "b"]]


@pytest.mark.full
@pytest.mark.parametrize("is_compacted", [False, True])
def test_a_rollback_past_an_added_object(settings, cleanup, is_compacted: bool) -> None:
    add_coupons(settings, is_compacted)
    assert any(
        "coupons, and this node does not" in it for it in start_together(settings, ["visits"], cleanup)
    )


@pytest.mark.full
def test_a_restored_directory_with_the_usual_peers(settings, cleanup) -> None:
    add_coupons(settings, is_compacted=True)
    settings["peers"]["b"] = f"127.0.0.1:{free_ports(1)[0]}"
    assert start_together(settings, ["visits", "coupons"], cleanup) == ["started"] * 4


@pytest.mark.full
def test_workers_start_together_on_a_new_directory(settings, cleanup) -> None:
    assert start_together(settings, ["visits"], cleanup) == ["started"] * 4


@pytest.mark.full
def test_only_a_locked_directory_is_marked_as_in_use(settings, tmp_path: Path) -> None:
    other = {**settings, "port": free_ports(1)[0], "peers": None, "single": True}
    with RaftNode(**settings) as node, pytest.raises(DataDirectoryError) as locked:
        RaftNode(**other).start(timeout=1)
    assert locked.value.reason == "directory_in_use", node
    (file := tmp_path / "x is in use by y").touch()
    with pytest.raises(DataDirectoryError, match="is a file") as unusable:
        RaftNode(**{**other, "data_dir": file}, workers=True).start()
    assert unusable.value.reason is None
