"""The locks and elections of all interfaces exclude each other, and report a loss.

The CLI is Rust's async lock, and C is its blocking one. raft-node tests the pairs within Rust.
"""

import asyncio
import os
import secrets
import signal
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import cache, partial
from types import SimpleNamespace

import pytest
from raft_harness import TIMEOUT, Http, eventually
from raft_harness.c_toolchain import prefix, require_tools
from raft_harness.etcd_api import ChunkedResponse, b64
from raft_harness.libraft import Library
from raft_harness.process import clean_environment, server_binary
from raft_harness.python_binding import run, solo
from raft_py import AsyncElection, AsyncLock, AsyncRaftClient, Barrier, Election, Lock, RaftClient

CLUSTER_ARGUMENTS = ("--election-timeout-min", "1000", "--election-timeout-max", "2000")
TTL = 300


@contextmanager
def python(node, name, elect):
    with RaftClient(node.address.split(",")) as client:
        turn = (Election if elect else Lock)(client, name, TTL)
        assert turn.campaign("v", TIMEOUT) if elect else turn.acquire(TIMEOUT)
        yield
        turn.resign() if elect else turn.release()


@contextmanager
def python_async(node, name, elect):
    client = AsyncRaftClient(node.address.split(","))
    turn = (AsyncElection if elect else AsyncLock)(client, name, TTL)
    try:
        assert asyncio.run(turn.campaign("v", TIMEOUT) if elect else turn.acquire(TIMEOUT))
        yield
        asyncio.run(turn.resign() if elect else turn.release())
    finally:
        asyncio.run(client.close())


@cache
def libraft():
    return Library(prefix().library)


@contextmanager
def c(node, name, elect):
    raft = libraft()
    config = raft.made("raft_client_config_new")
    raft.ok("raft_client_config_set_endpoints", config, node.address.encode())
    client = raft.made("raft_client_open", config)
    raft.raft_client_config_free(config)
    function, *value = ("raft_client_campaign", b"v") if elect else ("raft_client_lock",)
    lock = raft.made(function, client, name.encode(), *value, 1000 * TTL, 1000 * TIMEOUT)
    raft.raft_client_free(client)
    try:
        yield
        raft.ok("raft_lock_release", lock, 0)
    finally:
        raft.raft_lock_free(lock)


@contextmanager
def command(*arguments):
    """Runs a command that prints a line once it holds the lock."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(arguments, text=True, env=clean_environment(), **pipes) as process:
        watchdog = threading.Timer(2 * TIMEOUT, process.kill)
        watchdog.start()
        try:
            assert process.stdout.readline(), process.stderr.read()
            yield process
        finally:
            process.send_signal(signal.SIGINT)
            process.wait()
            watchdog.cancel()


def cli(node, name, elect, *more):
    verb = ["elect", name, "v"] if elect else ["lock", name]
    return command(server_binary(), "client", "--endpoints", node.address, *verb, f"--ttl={TTL}s", *more)


def etcdctl(node, name, elect):
    verb = ["elect", name, "v"] if elect else ["lock", name]
    return command("etcdctl", "--endpoints", node.address, f"--dial-timeout={TIMEOUT}s", *verb)


def etcd_post(node, path, body):
    with closing(Http("127.0.0.1", node.port, timeout=TIMEOUT)) as http:
        return http.post(path, body).ok()


def etcd_call(node, name, elect):
    """Returns the path and body of a call. Its key has a letter, and for an election a sign."""
    lease = (secrets.randbits(56) << 4 | 0xA) * (-1 if elect else 1)
    etcd_post(node, "/v3/lease/grant", {"TTL": TTL, "ID": str(lease)})
    return "/v3/election/campaign" if elect else "/v3/lock/lock", {"name": b64(name), "lease": str(lease)}


@contextmanager
def etcd_api(node, name, elect):
    held = etcd_post(node, *etcd_call(node, name, elect))
    yield
    path, field = ("/v3/election/resign", "leader") if elect else ("/v3/lock/unlock", "key")
    etcd_post(node, path, {field: held[field]})


INTERFACES = {
    f"{hold.__name__}-{'election' if elect else 'lock'}": partial(hold, elect=elect)
    for hold in (python, python_async, c, cli, etcdctl, etcd_api)
    for elect in (False, True)
}


def queue(node, name):
    with closing(Http("127.0.0.1", node.port, timeout=TIMEOUT)) as http:
        return http.get(f"/api/keys?prefix={name}/").ok()["items"]


def contend(hold, node, name):
    """Returns the queue as it is while this holds the lock."""
    with hold(node, name):
        return queue(node, name)


def assert_waits(waiter, node, name):
    eventually(lambda: waiter.done() or len(queue(node, name)) == 2, f"{name} is queued", TIMEOUT)
    # A waiter that ignores the holder needs a moment to show it.
    with pytest.raises(TimeoutError):
        waiter.result(0.2)


@pytest.mark.parametrize(
    "hold", [python, *(pytest.param(it, marks=pytest.mark.full) for it in (python_async, c))]
)
def test_a_lock_names_its_holder_and_publishes_no_value(hold):
    process = f"{socket.gethostname()} (pid {os.getpid()})"
    with solo() as node, hold(node, "job", False), hold(node, "leader", True):
        assert [item["value"] for item in queue(node, "job")] == [{"raft:holder": process}]
        assert [item["value"] for item in queue(node, "leader")] == ["v"]
        assert Election(node, "job").leader() is None
        arguments = [server_binary(), "client", "--endpoints", node.address, "lock", "job", "--try"]
        refused = subprocess.run(arguments, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert f"the lock job is held by {process}: retry later" in refused.stderr


@pytest.mark.full
def test_an_election_stores_and_returns_its_value_unchanged():
    with solo() as node:
        election = Election(node, "job", TTL)
        for value in (None, "a (pid 1)", ["a", 2], {"raft:holder": "a", "port": 1}, b'{"raft:holder":"a"}'):
            assert election.campaign(value, TIMEOUT)
            assert node.get(*node.keys()) == election.leader() == value
            election.resign()


@pytest.mark.full
def test_a_forked_child_names_itself(shared_cluster):
    done = run(f"""
        import os
        from raft_py import Lock, RaftClient
        client = RaftClient(["{shared_cluster[0].address}"], timeout={TIMEOUT})
        lock = Lock(client, "forked", {TTL})
        def check():
            with lock:
                print(f"(pid {{os.getpid()}})" in str(client.get(*client.keys("forked/"))), flush=True)
        check()
        if os.fork() == 0:
            check()
            os._exit(0)
        os.wait()
    """)
    assert done.stdout.split() == ["True", "True"], done.stderr


@pytest.mark.parametrize("first", INTERFACES)
@pytest.mark.full
def test_every_pair_excludes_each_other(shared_cluster, first):
    require_tools("etcdctl")
    libraft()
    here, there, _ = shared_cluster

    def check(second):
        name = f"{first}.{second}"
        with INTERFACES[first](here, name):
            (holder,) = queue(here, name)
            waiter = pool.submit(contend, INTERFACES[second], there, name)
            assert_waits(waiter, here, name)
        (successor,) = waiter.result(TIMEOUT)
        assert successor["created"] > holder["created"], name

    with ThreadPoolExecutor(2 * len(INTERFACES)) as pool:
        list(pool.map(check, INTERFACES))


@pytest.mark.parametrize("elect", [False, True])
@pytest.mark.full
def test_an_etcd_call_that_is_retried_at_another_node_keeps_its_position(shared_cluster, elect):
    here, there, _ = shared_cluster
    name = f"retry-{elect}"
    call = etcd_call(here, name, elect)
    with ThreadPoolExecutor() as pool:
        with python(here, name, elect):
            with closing(ChunkedResponse(here, *call)):
                eventually(lambda: len(queue(here, name)) == 2, "the first call is queued", TIMEOUT)
                token = max(item["created"] for item in queue(here, name))
                retry = pool.submit(etcd_post, there, *call)
                eventually(
                    lambda: any(item["version"] > 1 for item in queue(here, name)), "the retry", TIMEOUT
                )
            assert_waits(retry, here, name)
        retry.result(TIMEOUT)
    assert [item["created"] for item in queue(here, name)] == [token]


@pytest.mark.full
def test_waiters_keep_their_position_when_their_node_crashes(cluster):
    libraft()
    crashing = cluster.wait_for_leader()
    other = cluster.followers()[0]
    endpoints = SimpleNamespace(address=f"{crashing.address},{other.address}")
    waiters, tokens = {}, {}

    def token_of(hold, name):
        with hold(endpoints, name, False):
            return [item["created"] for item in queue(other, name)]

    with ThreadPoolExecutor(4) as pool:
        with ExitStack() as holders:
            for hold in (python, python_async, c, cli):
                name = hold.__name__
                holders.enter_context(etcd_api(other, name, False))
                waiters[name] = pool.submit(token_of, hold, name)
                assert_waits(waiters[name], other, name)
                tokens[name] = [max(item["created"] for item in queue(other, name))]
            crashing.kill()
            cluster.wait_for_leader()
            assert not any(waiter.done() for waiter in waiters.values())
        assert {name: waiter.result(TIMEOUT) for name, waiter in waiters.items()} == tokens


@pytest.mark.full
def test_an_overwritten_key_fails_the_guard_and_is_deleted_on_release():
    with solo() as node:
        with Lock(node, "job", TTL) as lock:
            assert node.txn([lock.guard], [])
            node.set(*node.keys(), "new")
            assert not node.txn([lock.guard], [])
        assert node.keys() == []
        with cli(node, "job", False) as process:
            node.set(*node.keys(), "new")
            assert process.wait(TIMEOUT) == 3
        assert node.keys() == []


@pytest.mark.parametrize("death", [signal.SIGKILL, signal.SIGUSR1])
@pytest.mark.parametrize("setup", ["", "trap '' TERM;"])
@pytest.mark.full
def test_the_command_ends_when_the_cli_dies(death, setup):
    script = f"{setup} echo held; exec sleep {2 * TIMEOUT}"
    with solo() as node, cli(node, "job", False, "--", "sh", "-c", script) as process:
        process.send_signal(death)
        # The pipes stay open as long as the command runs.
        assert process.communicate(timeout=TIMEOUT) == ("", "")


@pytest.mark.full
def test_a_name_in_bytes_is_the_same_lock():
    with solo() as node, Lock(node, b"job", TTL):
        assert not Lock(node, "job").acquire(0)


def test_misuse_gets_a_clear_error():
    async def work(_):
        pass

    with solo() as node:
        for message, call in [
            ("the name is None", lambda: Lock(node, None)),
            ("ttl is a str", lambda: Lock(node, "job", "5")),
            ("ttl is a NoneType", lambda: Barrier(node, "job", 1, None).wait()),
            ("use AsyncElection", lambda: Election(node, "job").run(work)),
            ("use AsyncElection", lambda: Election(node, "job").run(lambda _: work(1))),
            ("hexadecimal", lambda: node.set("k", 1, lease="79f3")),
        ]:
            with pytest.raises(TypeError, match=message):
                call()
        with pytest.raises(ValueError, match=r"call acquire\(\) first"):
            _ = Lock(node, "job").token
        assert node.keys() == []


def losses(caplog):
    return [message for message in caplog.messages if "job was lost" in message]


@pytest.mark.parametrize("through", ["node", "client"])
def test_python_notices_a_deleted_key_and_warns_once(through, caplog):
    lost = threading.Event()
    with solo() as node, RaftClient([node.address], timeout=TIMEOUT) as client:
        with Lock(node if through == "node" else client, "job", TTL, on_lost=lost.set) as lock:
            node.delete(prefix="job/")
            assert lost.wait(TIMEOUT)
            assert not lock.is_held
            eventually(lambda: losses(caplog), "the warning", TIMEOUT)
        assert len(losses(caplog)) == 1


@pytest.mark.full
def test_an_async_election_cancels_its_work_when_its_key_is_deleted(caplog):
    tokens = []

    async def work(election):
        tokens.append(election.token)
        if len(tokens) == 1:
            node.delete(prefix="job/")
            await asyncio.sleep(TIMEOUT)

    async def main():
        async with AsyncRaftClient([node.address]) as client:
            await AsyncElection(client, "job", TTL).run(work)

    with solo() as node:
        asyncio.run(main())
    assert tokens[0] < tokens[1]
    eventually(lambda: losses(caplog), "the warning", TIMEOUT)


@pytest.mark.full
def test_a_block_that_lost_its_lock_warns_without_logging_configured():
    done = run("""
        from raft_harness.python_binding import solo
        from contextlib import suppress
        from raft_py import Lock
        with solo() as node:
            with Lock(node, "released"), suppress(LeaseNotFoundError), Lock(node, "job"):
                node.delete(prefix="job/")
            with Lock(node, "closed"):
                node.stop()
    """)
    (warning,) = done.stderr.splitlines()
    assert warning.startswith("raft_py: the Lock job was lost before it was released")
    assert done.returncode == 0


@pytest.mark.parametrize("child", [[], ["--", "sh", "-c", "echo held; exec sleep 60"]])
@pytest.mark.full
def test_the_cli_ends_when_its_key_is_deleted(child):
    with solo() as node, cli(node, "job", False, *child) as process:
        node.delete(prefix="job/")
        assert process.wait(TIMEOUT) == 3
        (message,) = process.stderr.readlines()
        assert "job may be held by somebody else now" in message


@pytest.mark.full
def test_an_interrupted_cli_leaves_the_queue():
    with solo() as node, Lock(node, "job", TTL):
        arguments = [server_binary(), "client", "--endpoints", node.address, "lock", "job", f"--ttl={TTL}s"]
        with subprocess.Popen(arguments) as process:
            try:
                eventually(lambda: len(node.keys()) == 2, "it is queued", TIMEOUT)
            finally:
                process.send_signal(signal.SIGINT)
        assert process.returncode == 130
        eventually(lambda: len(node.keys()) == 1, "it has left", TIMEOUT)
