"""`changes`, on a node and through proxies."""

import asyncio
import gc
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta
from decimal import Decimal

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.node_metrics import ROOT_TOKEN, metric
from raft_harness.python_binding import run, solo
from raft_harness.skip_report import require_packages
from raft_harness.tiers import full
from raft_py import (
    BadRequestError,
    ConfigError,
    NotRunningError,
    OtherStateMachineError,
    RaftClient,
    RaftError,
    RaftNode,
    UnauthorizedError,
    call_async,
    changes,
    replicated,
)
from raft_py._node.client_backend import ClientBackend
from raft_py._objects import change_poller
from raft_py.batteries import ReplCounter
from raft_py.database import Database
from raft_py.testing import open_database


class SqlCounter(Database):
    tables = "CREATE TABLE counter (value INTEGER); INSERT INTO counter VALUES (0)"

    @replicated
    def add(self, amount):
        self.db.execute("UPDATE counter SET value = value + ?", (amount,))

    def get(self):
        return self.db.execute("SELECT value FROM counter").fetchone()[0]


def connect(node, it, **options):
    return RaftClient([node.address], shared={"it": it}, **{"timeout": TIMEOUT, **options})


@pytest.fixture(params=["node", "proxy", full("Database"), full("Database proxy")])
def followed(request, tmp_path):
    """An object, and a function that ends its node or client."""
    kind = SqlCounter if "Database" in request.param else ReplCounter
    with solo(shared={"it": (it := kind())}, data_dir=tmp_path) as node:
        it.add(0)
        if "proxy" not in request.param:
            yield it, node.stop
            return
        with connect(node, proxy := kind()) as client:
            yield proxy, client.close


@pytest.fixture
def _only_notifications(monkeypatch):
    """A loop also looks by itself at intervals, which would hide a lost notification."""
    monkeypatch.setattr("raft_py._kv.changes.RENEWAL_SECONDS", 2 * TIMEOUT)
    monkeypatch.setattr("raft_py._kv.changes._MAX_BLOCKING_SECONDS", 2 * TIMEOUT)
    monkeypatch.setattr(change_poller, "_LINGER_SECONDS", 3 * TIMEOUT)


def follow(it, seen):
    for _ in changes(it):
        seen.append(it.get())


def await_value(it, value):
    return any(it.get() == value for _ in iter(changes(it, timeout=TIMEOUT).__next__, False))


def until_quiet(loop):
    while next(loop):
        pass


@pytest.mark.usefixtures("_only_notifications")
def test_threads_see_each_final_state_and_end_with_a_stop(followed):
    it, stop = followed
    seen = [[] for _ in range(5)]
    with ThreadPoolExecutor(len(seen)) as pool:
        loops = [pool.submit(follow, it, own) for own in seen]
        try:
            for value in range(1, 4):
                it.add(1)
                eventually(lambda value=value: all(value in own for own in seen), "all have seen it")
        finally:
            stop()
        assert all(isinstance(loop.exception(TIMEOUT), NotRunningError) for loop in loops)


@pytest.mark.usefixtures("_only_notifications")
def test_tasks_see_a_change_and_lose_none_to_a_cancellation(followed):
    it, _ = followed

    async def wait_for_one():
        async for _ in changes(it):
            if await call_async(it.get):
                return

    async def main():
        loop = changes(it, timeout=0.2)
        while await loop.__anext__():
            pass
        tasks = [asyncio.create_task(wait_for_one()) for _ in range(20)]
        cancelled = asyncio.ensure_future(loop.__anext__())
        await asyncio.sleep(0.05)
        cancelled.cancel()
        await call_async(it.add, 1)
        await asyncio.wait_for(asyncio.gather(*tasks), TIMEOUT)
        assert await loop.__anext__()

    asyncio.run(main())


def test_only_a_change_of_the_object_is_reported():
    with solo(shared={"it": (it := ReplCounter()), "other": (other := ReplCounter())}) as node:
        it.add(1)
        loop = changes(it, timeout=0)
        assert next(loop) is True
        other.add(1)
        node.set("key", 1)
        assert next(loop) is False
        it.add(1)
        it.add(1)
        assert [next(loop), next(loop)] == [True, False]


def test_bad_arguments_are_refused():
    with pytest.raises(ConfigError, match="no node or client has this ReplCounter"):
        changes(ReplCounter())
    node = solo(state_machine=(it := ReplCounter()))
    for timeout in (-1, float("nan")):
        with pytest.raises(BadRequestError, match="timeout is"):
            changes(it, timeout=timeout)
    with pytest.raises(TypeError, match="timeout is a timedelta: it must be a number of seconds"):
        changes(it, timeout=timedelta(seconds=1))
    with pytest.raises(NotRunningError, match="call start"):
        next(changes(it, timeout=Decimal(1)))
    assert not node.is_running


@pytest.mark.full
def test_a_command_cannot_wait_for_changes():
    class Waiting:
        errors = RuntimeError

        @replicated
        def wait(self):
            next(changes(self))

    with solo(state_machine=(it := Waiting())), pytest.raises(RuntimeError, match="cannot call changes"):
        it.wait()


@pytest.mark.full
def test_a_database_without_a_node_reports_its_commands():
    with open_database(SqlCounter()) as it:
        until_quiet(loop := changes(it, timeout=0))
        it.add(1)
        assert next(loop)


@pytest.mark.full
@pytest.mark.parametrize("kind", [ReplCounter, SqlCounter])
def test_a_migration_is_reported(raft_cluster, tmp_path, kind):
    class Migrated(kind):
        version = 2

        def run_version(self, _version):
            self.add(100)

    cluster = raft_cluster(shared={"it": kind}, data_dir=tmp_path, request_timeout=TIMEOUT)
    for position in (0, 1):
        cluster.restart(position, shared={"it": Migrated})
    it = cluster.shared[0]["it"]
    until_quiet(loop := changes(it, timeout=0.2))
    cluster.restart(2, shared={"it": Migrated})
    assert next(loop)
    assert it.get() == 100


@pytest.mark.full
def test_loops_outlast_the_crash_of_all_nodes(raft_cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(change_poller, "_WAIT_SECONDS", 0.5)
    cluster = raft_cluster(shared={"it": ReplCounter}, data_dir=tmp_path, request_timeout=TIMEOUT)
    endpoints = [node.address for node in cluster]
    with RaftClient(endpoints, shared={"it": (proxy := ReplCounter())}, timeout=0.5):
        until_quiet(loop := changes(proxy, timeout=1))
        cluster.crash(0, 1, 2)
        time.sleep(3)  # Longer than a request retries by itself.
        until_quiet(loop)
        cluster.start()
        eventually(lambda: next(loop), "the end of the outage is reported")
        until_quiet(loop)
        cluster.shared[0]["it"].add(1)
        eventually(lambda: next(loop), "the command is reported")


@pytest.mark.full
def test_a_class_with_apply_can_be_followed_through_a_client():
    class Commands:
        def apply(self, command):
            return command

    with solo(shared={"it": Commands()}) as node, connect(node, proxy := Commands()):
        node.propose(1, on="it")
        until_quiet(loop := changes(proxy, timeout=0.5))
        node.propose(2, on="it")
        eventually(lambda: next(loop), "the command is reported")


@pytest.mark.full
def test_a_lasting_error_ends_the_loop(tmp_path):
    (token_file := tmp_path / "token").write_text(ROOT_TOKEN)
    token_file.chmod(0o600)
    with solo(shared={"other": ReplCounter()}, token_file=token_file) as node:
        for token, error in (("wrong" * 8, UnauthorizedError), (ROOT_TOKEN, OtherStateMachineError)):
            with connect(node, proxy := ReplCounter(), token=token), pytest.raises(error):
                until_quiet(changes(proxy, timeout=TIMEOUT))


@pytest.mark.full
def test_a_node_without_the_endpoint_is_read_once_a_second(monkeypatch):
    async def call(_client, _mode, name, *_):
        assert name == "wait_for_object"
        raise RaftError("this node runs 0.13.0", reason="level_too_low")

    with solo(shared={"it": ReplCounter()}) as node, connect(node, proxy := ReplCounter()):
        monkeypatch.setattr(ClientBackend, "call", call)
        loop = changes(proxy, timeout=TIMEOUT)
        began = time.monotonic()
        assert all(next(loop) for _ in range(5))
        assert time.monotonic() - began > 2.9


@pytest.mark.full
def test_a_hundred_idle_listeners_send_at_most_25_requests_a_second():
    seconds = 10
    with (
        solo(shared={"it": (it := ReplCounter())}) as node,
        ThreadPoolExecutor(200) as pool,
        ExitStack() as clients,
    ):
        it.add(0)
        loops = []
        for _ in range(100):
            clients.enter_context(connect(node, proxy := ReplCounter()))
            loops += [pool.submit(await_value, proxy, 1) for _ in range(2)]
        time.sleep(3)
        began = time.monotonic()
        before = metric(node, "raft_http_requests_total", "/api/")
        time.sleep(seconds)
        requests = metric(node, "raft_http_requests_total", "/api/") - before
        print(f"{requests:.0f} requests in {seconds} s")
        assert 0 < requests <= 25 * (time.monotonic() - began)
        it.add(1)
        assert all(loop.result(TIMEOUT) for loop in loops)


@pytest.mark.full
def test_the_request_ends_after_the_last_loop(monkeypatch):
    monkeypatch.setattr(change_poller, "_LINGER_SECONDS", 0.1)
    monkeypatch.setattr(change_poller, "_WAIT_SECONDS", 0.1)
    with solo(shared={"it": (it := ReplCounter())}) as node, connect(node, proxy := ReplCounter()):
        next(loop := changes(proxy, timeout=0))
        poller = type(proxy)._raft_proxy.poller
        eventually(lambda: poller._has_ended, "the thread has ended")
        next(loop)
        it.add(1)
        assert await_value(proxy, 1)


@pytest.mark.full
def test_a_loop_does_not_keep_a_replaced_node_alive():
    first = solo(state_machine=(it := ReplCounter())).start()
    port = first.port
    it.add(1)
    errors = []

    def wait():
        with pytest.raises(NotRunningError) as raised:
            follow(it, [])
        errors.append(raised.type)

    threading.Thread(target=wait, daemon=True).start()
    time.sleep(0.5)
    del first
    gc.collect()
    with RaftNode("solo", port, single=True, ephemeral=True):
        eventually(lambda: errors, "the loop has ended", 8)


GREENLETS = {
    "gevent": "import gevent as green, gevent.monkey; gevent.monkey.patch_all()",
    "eventlet": "import warnings; warnings.simplefilter('ignore')\n"
    "import eventlet as green; green.monkey_patch()",
}


@pytest.mark.parametrize("library", ["gevent", full("eventlet")])
def test_greenlets_yield_and_share_one_poll(library):
    require_packages(library)
    program = """
from raft_py._kv import greenlets
from raft_py.batteries import ReplCounter

it, proxy, seen = ReplCounter(), ReplCounter(), []
with solo(state_machine=it) as node, RaftClient([node.address], state_machine=proxy, timeout=TIMEOUT):
    it.add(0)
    for one in [it] * 100 + [proxy] * 3:
        green.spawn(lambda one: seen.append(any(one.get() for _ in changes(one))), one)
    green.sleep(0.5)
    print(len(seen), len(greenlets._thread_state.inbox._polls) <= 3)
    it.add(1)
    end = time.monotonic() + 8
    while len(seen) < 103 and time.monotonic() < end:
        green.sleep(0.01)
    print(len(seen))
"""
    done = run(GREENLETS[library] + program)
    assert (done.stdout.split(), done.stderr) == (["0", "True", "103"], "")


@pytest.mark.full
@pytest.mark.parametrize("workers", [False, True])
def test_loops_in_a_forked_child_and_at_the_exit(tmp_path, workers):
    program = f"""
import warnings; warnings.simplefilter("ignore")
from raft_py.batteries import ReplCounter

it = ReplCounter()
node = solo(state_machine=it, data_dir={str(tmp_path)!r}, workers={workers}).start()
it.add(1)
threading.Thread(target=lambda: all(changes(it)), daemon=True).start()
time.sleep(0.5)
if (child := os.fork()) == 0:
    try:
        loop = changes(it, timeout=0.5)
        while next(loop):
            pass
        it.add(1)
        print(any(loop))
    except ForkedError:
        print("ForkedError")
    os._exit(0)
os.waitpid(child, 0)
"""
    done = run(program)
    assert (done.returncode, done.stdout.strip(), done.stderr) == (
        0,
        "True" if workers else "ForkedError",
        "",
    )
