"""Several processes start the same node: they wait for each other or share it, and release locks at exit."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Process, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import command, environment, run, solo
from raft_harness.tiers import full
from raft_harness.tls import Certificates
from raft_harness.web_servers import hosting_process, kill_group
from raft_py import (
    ConfigError,
    DataDirectoryError,
    ListenError,
    Lock,
    NotRunningError,
    RaftClient,
    RaftNode,
    Tls,
)
from raft_py.batteries import ReplCounter

DATABASE = """
from raft_py.database import Database
class ReplCounter(Database):
    tables = "CREATE TABLE hits (id INTEGER PRIMARY KEY)"
    @replicated
    def inc(self):
        return self.db.execute("INSERT INTO hits DEFAULT VALUES").lastrowid
"""
IN_MEMORY = "from raft_py.batteries import ReplCounter"


class Host:
    """The processes that start one node."""

    def __init__(self, directory: Path, cleanup: ExitStack) -> None:
        self.directory, self.cleanup, self.spawned = directory, cleanup, 0
        (port,) = free_ports(1)
        self.address = f"127.0.0.1:{port}"
        self.settings = {
            "node_id": "a",
            "port": port,
            "peers": {"a": self.address},
            "request_timeout": TIMEOUT,
        }
        self.settings["data_dir"] = str(directory / "a")

    def node(self, **more) -> tuple[RaftNode, ReplCounter]:
        hits = ReplCounter()
        node = RaftNode(**{**self.settings, **more}, shared={"hits": hits})
        self.cleanup.callback(node.stop)
        return node, hits

    def spawn(self, then: str = "sys.stdin.read()", counter: str = IN_MEMORY, **more) -> Process:
        """Starts a process that counts one hit. By default it exits when its stdin is closed."""
        start = f"node = RaftNode(**{self.settings | more}, shared={{'hits': hits}}).start()"
        program = "\n".join([counter, "hits = ReplCounter()", start, "print('hit', hits.inc())", then])
        self.spawned += 1
        log = self.directory / f"log{self.spawned}"
        process = Process(command(program), log, env=environment(), stdin=subprocess.PIPE)
        self.cleanup.callback(lambda: print(process.output()))
        self.cleanup.callback(kill_group, process)
        return process


def wait_for_output(process: Process, text: str = "hit ") -> Process:
    eventually(lambda: text in process.output(), f"it prints {text!r}")
    return process


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    with ExitStack() as cleanup:
        yield Host(tmp_path, cleanup)


def test_a_late_start_names_the_directorys_owner(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also on a host that is too busy for the last attempt to fail within the grace period."""
    monkeypatch.setattr("raft_py._node.local_node._GRACE_SECONDS", 1e-6)
    wait_for_output(host.spawn())
    with pytest.raises(ListenError, match="workers=True"):
        host.node()[0].start(timeout=0.2)


def test_start_waits_for_its_predecessor(host: Host, caplog: pytest.LogCaptureFixture) -> None:
    old = wait_for_output(host.spawn())
    node, hits = host.node()
    with pytest.raises(ListenError, match="workers=True"):
        node.start(timeout=0.2)
    with ThreadPoolExecutor() as pool:

        def begin_waiting():
            caplog.clear()
            starting = pool.submit(node.start)
            eventually(lambda: "waiting up to 25 s" in caplog.text, "it logs why it waits")
            return starting

        starting = begin_waiting()
        node.stop()
        assert isinstance(starting.exception(), NotRunningError)
        starting = begin_waiting()
        old.child.communicate()
        starting.result()
    assert hits.inc() == 2


@pytest.mark.parametrize("how", [full("exit"), "kill with TLS and tokens"])
def test_a_takeover_keeps_locks_leases_and_watches(host: Host, how: str, tmp_path: Path) -> None:
    if how != "exit":
        certs = Certificates.make(tmp_path / "certs", "a").directory
        (tmp_path / "token").write_text(f"\n{'a' * 32}\r\n{'b' * 32}\n", encoding="utf-16")
        tls = Tls(f"{certs}/ca.crt", f"{certs}/a.crt", f"{certs}/a.key", client_auth=True)
        host.settings |= {"tls": tls, "token_file": str(tmp_path / "token")}
    first = wait_for_output(host.spawn(workers=True))
    node, hits = host.node(workers=True)
    with (
        node,
        Lock(node, "lock", ttl=TIMEOUT) as lock,
        node.lease(TIMEOUT) as lease,
        node.watch("k") as watch,
    ):
        node.set("k1", hits.inc(), lease=lease)
        assert (node.is_running, node.is_hosting) == (True, False)
        first.child.communicate() if how == "exit" else first.kill()
        node.set("k2", hits.inc())
        eventually(lambda: node.is_hosting, "it takes over")
        assert [watch.next(TIMEOUT).value, watch.next(TIMEOUT).value, node["k1"]] == [2, 3, 2]
        assert lock.is_held
        assert node.txn([lock.guard], [])
        assert node.status()["node_id"] == "a"
    assert first.output() == "hit 1\n"
    with pytest.raises(NotRunningError, match="start"):
        hits.get()
    with node:
        assert hits.get() == 3


@pytest.mark.full
def test_workers_start_and_exit_at_the_same_time(host: Host) -> None:
    workers = [host.spawn("", workers=True) for _ in range(4)]
    assert [worker.wait(90) for worker in workers] == [0] * 4
    assert sorted(worker.output() for worker in workers) == [f"hit {n}\n" for n in range(1, 5)]


@pytest.mark.parametrize("counter", [IN_MEMORY, DATABASE], ids=["memory", "database"])
@pytest.mark.full
def test_forked_workers_take_over(host: Host, counter: str) -> None:
    program = "if not (os.fork() and os.fork()): os.write(1, b'hit %d ' % hits.inc())\ntime.sleep(170)"
    parent = host.spawn(program, counter, workers=True)
    wait_for_output(parent, "hit 3")
    with RaftClient([host.address], timeout=TIMEOUT) as client:
        for expected in (4, 5):
            os.kill(hosting_process(host.directory / "a"), signal.SIGKILL)
            assert client.propose({"call": "inc"}, on="hits") == expected
    assert "Traceback" not in parent.output()


@pytest.mark.full
def test_the_node_returns_after_a_fork_could_not_stop_it_in_time(host: Host) -> None:
    slow_command = """
    @replicated
    def block(self):
        blocks.set()
        has_forked.wait()
blocks, has_forked = threading.Event(), threading.Event()
"""
    program = """
threading.Thread(target=hits.block, daemon=True).start()
blocks.wait()
if os.fork() == 0:
    os._exit(0)
has_forked.set()
print('hit', hits.inc())
"""
    parent = host.spawn(program, DATABASE + slow_command, workers=True)
    assert parent.wait(90) == 0
    assert "hit 2" in parent.output()


@pytest.mark.full
def test_a_gevent_worker_takes_over_during_a_call(host: Host) -> None:
    first = wait_for_output(host.spawn(workers=True))
    patch = f"from gevent import monkey; monkey.patch_all(ssl=False)\n{IN_MEMORY}"
    second = host.spawn(f"os.kill({first.pid}, 9); print('hit', hits.inc())", patch, workers=True)
    assert (second.wait(60), second.output()) == (0, "hit 2\nhit 3\n")


@pytest.mark.full
def test_a_gevent_worker_exits_while_another_thread_holds_the_takeover_lock(host: Host) -> None:
    program = """
import gevent
from raft_py import _threads
def take_over():
    with node._backend._lock.here:
        holding.append(True)
        _threads.sleep(0.5)
holding = []
_threads.start_thread(take_over)
while not holding:
    gevent.sleep(0.01)
"""
    patch = f"from gevent import monkey; monkey.patch_all(ssl=False)\n{IN_MEMORY}"
    worker = host.spawn(program, patch, workers=True)
    assert (worker.wait(TIMEOUT), worker.output()) == (0, "hit 1\n")


@pytest.mark.full
def test_a_failed_takeover_is_logged_and_retried(host: Host, caplog: pytest.LogCaptureFixture) -> None:
    first, (second, hits) = host.node(workers=True)[0].start(), host.node(workers=True)
    second.start()
    with second._backend._lock.here:
        first.stop()
        other = RaftNode("a", first.port, peers=first.peers, ephemeral=True).start()
    with other:
        eventually(lambda: "cannot take over a" in caplog.text, "it warns")
    assert hits.inc() == 1


@pytest.mark.full
def test_a_deleted_directory_is_no_reason_to_stop_the_hosting_process(host: Host) -> None:
    wait_for_output(host.spawn(workers=True))
    with pytest.raises(ListenError, match="with the data directory"):
        host.node(data_dir=host.directory / "other/a")[0].start()
    shutil.rmtree(host.directory / "a", ignore_errors=True)  # The node may be adding a file.
    with pytest.raises(ListenError, match=r"directory was deleted\. Do not stop it yet"):
        host.node(workers=True)[0].start()


@pytest.mark.full
def test_a_wrong_configuration_is_refused(host: Host) -> None:
    with pytest.raises(ConfigError, match="ephemeral"):
        solo(workers=True)
    node = host.node(workers=True)[0].start()
    with pytest.raises(DataDirectoryError, match="in use by this very process"):
        solo(workers=True, data_dir=node.data_dir).start(timeout=0.2)
    # As in a container that shares the volume, nothing listens on this process's port.
    done = run(f"""
        try:
            solo(workers=True, data_dir={str(node.data_dir)!r}).start(timeout=0.2)
        except DataDirectoryError as error:
            print(error)
    """)
    assert "Containers cannot share a node" in done.stdout
    assert "a directory of its own" not in done.stdout
    with pytest.raises(ListenError):
        host.node(workers=True, data_dir=host.directory / "other")[0].start()


@pytest.mark.full
def test_a_clean_exit_releases_what_a_process_holds_or_waits_for(host: Host) -> None:
    node = host.node(workers=True)[0].start()
    done = run(f"""
        import asyncio
        client, awaited = (kind([{node.address!r}], timeout=30) for kind in (RaftClient, AsyncRaftClient))
        worker = RaftNode(**{host.settings}, workers=True).start()
        def lead(election):
            while election.is_leader:
                time.sleep(0.001)
        for store in (client, client, worker):
            threading.Thread(target=Election(store, "held/a", ttl=300).run, args=[lead], daemon=True).start()
        lock = AsyncLock(awaited, "held/b", ttl=300)
        asyncio.run(lock.acquire())
        while len(client.keys("held/")) < 4:
            time.sleep(0.01)
        if os.fork() == 0:
            sys.exit()
        os.wait()
        print(len(client.keys("held/")))
    """)
    assert (done.stdout, done.stderr, node.keys("held/")) == ("4\n", "", [])
