"""A command of a `Database` that hangs or kills its process is rejected, and others succeed."""

import contextlib
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.object_cluster import ObjectCluster
from raft_harness.ports import free_ports
from raft_harness.python_binding import run, solo
from raft_py import BadRequestError, ConfigError, latest, replicated
from raft_py.database import Database

ENDLESS = "WITH RECURSIVE n(a) AS (SELECT 1 UNION ALL SELECT a FROM n) SELECT count(*) FROM n"
RELEASE = threading.Event()


class Reports(Database):
    tables = "CREATE TABLE t (a)"
    command_timeout = 1

    @replicated
    def add(self, how: str) -> None:
        self.db.execute("INSERT INTO t VALUES (?)", (how,))
        if how == "read":
            self.db.execute(ENDLESS)
        if how == "write":
            self.db.execute(f"INSERT INTO t {ENDLESS}")
        while how == "loop":
            with contextlib.suppress(Exception), self.db:
                self.db.execute("UPDATE t SET a = 'changed'")
                time.sleep(0.001)
        if how == "block":
            RELEASE.wait(2 * TIMEOUT)

    def rows(self) -> list[str]:
        return [a for (a,) in self.db.execute("SELECT a FROM t")]


@pytest.mark.parametrize("how", ["write", "loop", pytest.param("read", marks=pytest.mark.full)])
@pytest.mark.full
def test_an_endless_command_fails_alone(tmp_path: Path, how: str) -> None:
    with ObjectCluster(tmp_path, 1) as cluster, ThreadPoolExecutor(7) as pool:
        cluster.deploy(0, it=Reports)
        calls = [pool.submit(cluster.objects[0]["it"].add, kind) for kind in ["ok"] * 3 + [how] + ["ok"] * 3]
        with pytest.raises(BadRequestError, match="command_timeout"):
            calls.pop(3).result()
        assert [call.result() for call in calls] == [None] * 6
        assert cluster.objects[0]["it"].rows() == ["ok"] * 6
        cluster.deploy(0, it=Reports)
        assert latest(cluster.objects[0]["it"]).rows() == ["ok"] * 6


class Places(Reports):
    tables = f"{Reports.tables}; CREATE VIRTUAL TABLE boxes USING rtree(id, low, high)"

    @replicated
    def add_box(self, number: int, how: str) -> list[int]:
        self.db.execute("INSERT INTO boxes VALUES (?, 0, 1)", (number,))
        while how == "sleep":
            time.sleep(0.01)
        if how == "read":
            self.db.execute(ENDLESS)
        return [box for (box,) in self.db.execute("SELECT id FROM boxes ORDER BY id")]


@pytest.mark.parametrize("how", ["read", pytest.param("sleep", marks=pytest.mark.full)])
def test_a_timeout_after_a_write_to_an_r_tree_does_not_halt(tmp_path: Path, how: str) -> None:
    with solo(data_dir=tmp_path, shared={"it": (places := Places())}):
        places.add_box(1, "ok")
        with pytest.raises(BadRequestError, match="command_timeout"):
            places.add_box(2, how)
        assert places.add_box(3, "ok") == [1, 3]


@pytest.mark.full
def test_a_command_that_cannot_be_interrupted_blocks_only_one_replica(tmp_path: Path) -> None:
    with ObjectCluster(tmp_path, 3) as cluster:
        cluster.restart_all(it=Reports)
        for n in range(3):
            cluster.objects[n]["it"].add("ok")
        n = next(n for n, node in cluster.nodes.items() if node.status()["state"] == "follower")
        try:
            with pytest.raises(BadRequestError, match="command_timeout"):
                cluster.objects[n]["it"].add("block")
            cluster.objects[n]["it"].add("ok")
            assert sum("machine_hung" in cluster.problems(n) for n in range(3)) == 1
        finally:
            RELEASE.set()
        assert [latest(objects["it"]).rows() for objects in cluster.objects.values()] == [["ok"] * 4] * 3


@pytest.mark.full
def test_a_migration_has_no_timeout(tmp_path: Path) -> None:
    members = {"version": 2, "command_timeout": 0.01, "run_version": lambda *_: time.sleep(0.8)}
    with ObjectCluster(tmp_path, 1) as cluster:
        node = cluster.deploy(0, it=type("Reports", (Reports,), members))
        eventually(lambda: node.status()["objects"][0]["version"] == 2, "it is migrated")


@pytest.mark.parametrize("timeout", [0, -1, "30", float("nan")])
def test_an_invalid_timeout_is_refused(timeout: Any) -> None:
    with pytest.raises(ConfigError, match="command_timeout"):
        solo(state_machine=type("Reports", (Reports,), {"command_timeout": timeout})())


PROGRAM = """
from raft_py.database import Database
class Rows(Database):
    tables, version = "CREATE TABLE t (a)", {version}
    def run_version(self, version):
        os.kill(os.getpid(), 9)
    @replicated
    def add(self, name):
        self.db.execute("INSERT INTO t VALUES (?)", (name,))
        if name == {dies_in!r}:
            os.kill(os.getpid(), 9)
rows = Rows()
node = RaftNode("n", {port}, single=True, data_dir={folder!r}, shared=dict(it=rows), request_timeout=30)
with node:
    rows.add({adds!r})
    print(*[a for (a,) in rows.db.execute("SELECT a FROM t")])
    print(node.explain(), file=sys.stderr)
"""


@pytest.mark.parametrize(
    ("crashes", "version", "rows"),
    [("aa", 1, "z"), ("ab", 1, "a b z"), pytest.param("--", 2, "z", marks=pytest.mark.full)],
    ids=["twice in one command", "once in each command", "in a migration"],
)
@pytest.mark.full
def test_only_a_repeated_crash_rejects_a_command(
    tmp_path: Path, crashes: str, version: int, rows: str
) -> None:
    settings = {"port": free_ports(1)[0], "folder": str(tmp_path), "version": version}
    for attempt, name in enumerate(crashes):
        adds = "-" if name in crashes[:attempt] else name
        dies_in = name.strip("-")  # Crashes in a migration count only while the class stays the same.
        assert run(PROGRAM.format(adds=adds, dies_in=dies_in, **settings)).returncode == -signal.SIGKILL
    done = run(PROGRAM.format(adds="z", dies_in="", **settings))
    # A command that waited during a crash may or may not have reached the log.
    assert done.stdout.replace("- ", "").strip() == rows, done.stderr
    assert version == 1 or "died twice" in done.stderr
