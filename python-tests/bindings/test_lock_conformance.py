"""Holders and waiters of a lock behave the same in every interface.

Each interface has a program that follows `raft-server client elect`. Its arguments are
`MODE PORT PEERS NAME TTL_MS TIMEOUT_MS`, where a timeout of 0 means none. A client connects to the port,
and an embedded node listens there. It campaigns with the value "v", and prints `held, token N`. At the
end of its input, a client gives up the lock or the wait, and an embedded node is only stopped. The program
leaves it to the library to log a loss.

In the modes `lease` and `lock`, a client does not wait for a loss. It asks only at the end of its input, and
its exit code is the result. With `lease`, it attaches the key NAME to a plain lease.
"""

import math
import re
import signal
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, contextmanager
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from raft_harness import TIMEOUT, Cluster, eventually
from raft_harness.c_toolchain import prefix
from raft_harness.cli import client_command
from raft_harness.doc_runner import EXAMPLES
from raft_harness.lock_traffic import wait_until_only_polled, writes
from raft_harness.process import PYTHON_TESTS, clean_environment
from raft_harness.proxy import ThrottlingProxy
from raft_harness.skip_report import require_built
from raft_py import Election, Lock, RaftClient

# No test waits this long, so none passes because a lease has expired.
TTL = 300
EXIT_LOST, EXIT_TIMED_OUT = 3, 4
LIBRARIES = [
    "python-client",
    "rust-node",
    "c-node",
    "c-queue",
    *(
        pytest.param(name, marks=pytest.mark.full)
        for name in ("python-async", "python-node", "rust-client", "c-client", "c-queue-node")
    ),
]
every_interface = pytest.mark.parametrize("interface", [*LIBRARIES, "cli"])
every_library = pytest.mark.parametrize("interface", LIBRARIES)
# For scenarios about the requests that a contender sends.
every_client = pytest.mark.parametrize(
    "interface", ["python-client", "python-async", "rust-client", "c-client", "c-queue", "cli"]
)
every_lease = pytest.mark.parametrize("interface", ["python-lease", "rust-lease", "c-lease"])
# It outlasts the delays of a busy host, and a test can wait for its expiry.
SHORT_TTL = 4


@cache
def program(language):
    if language == "c":
        source = PYTHON_TESTS / "data/contender.c"
        return [prefix().compile(source, prefix().directory / "contender", "cc", "-std=c11", "-pthread")]
    if language == "rust":
        return [require_built(EXAMPLES / "contender")]
    return [sys.executable, PYTHON_TESTS / "data/contender.py"]


class Contender(subprocess.Popen):
    def __init__(self, interface, cluster, name, ttl=TTL, timeout=0, proxy=None):
        language, _, mode = interface.partition("-")
        self.is_cli, self.is_node = language == "cli", mode.endswith("node")
        node = cluster[2 if self.is_node else 0]
        if self.is_cli:
            command = [*client_command(node.address), "elect", name, "v", f"--ttl={ttl}s"]
        else:
            command = [
                *program(language),
                mode,
                (proxy or node).port,
                cluster.peers,
                name,
                int(1000 * ttl),
                int(1000 * timeout),
            ]
        self.log = cluster.directory / "contender.log"
        with self.log.open("w") as log:
            streams = {"stdin": subprocess.PIPE, "stdout": log, "stderr": log}
            super().__init__(
                list(map(str, command)), cwd=cluster.directory, env=clean_environment(), **streams
            )

    def token(self):
        held = re.search(r"held, token (\d+)\n", self.log.read_text())
        return held and int(held[1])

    def wait_until_held(self):
        eventually(lambda: self.token() or self.poll() is not None, "it holds the lock", TIMEOUT)
        assert self.token(), self.log.read_text()
        return self.token()

    def shut_down(self):
        self.send_signal(signal.SIGTERM) if self.is_cli else self.stdin.close()
        assert self.wait(TIMEOUT) == (130 if self.is_cli and not self.token() else 0), self.log.read_text()

    def reported_losses(self):
        return len(re.findall(r"(?m)^.*(?:was lost|may be held by somebody else)", self.log.read_text()))


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """Two members of three. An embedded contender is the third."""
    with Cluster(tmp_path_factory.mktemp("locks")) as cluster:
        cluster.start().wait_settled()
        cluster[2].stop()
        yield cluster


@pytest.fixture
def client(servers):
    with RaftClient([servers[0].address], timeout=TIMEOUT) as client:
        yield client


@pytest.fixture
def name(request):
    return request.node.name


@pytest.fixture
def contend(interface, servers, name):
    def start(cluster=servers, **options):
        contender = stack.enter_context(Contender(interface, cluster, name, **options))
        stack.callback(contender.kill)
        return contender

    with ExitStack() as stack:
        yield start


def queue_of(client, name, length):
    """Waits until the lock has this many contenders, and returns their keys in arrival order."""
    eventually(lambda: len(client.keys(f"{name}/")) == length, f"{length} contenders", TIMEOUT)
    return sorted(client.items(prefix=f"{name}/"), key=lambda item: item.created)


@every_interface
def test_the_lock_passes_in_arrival_order_on_release_and_shutdown(contend, client, name):
    with client.lease(TTL) as lease:
        with Lock(client, name, TTL):
            contender = contend()
            _, queued = queue_of(client, name, 2)
            client.set(f"{name}/{lease.id}", "last", lease=lease)
            assert not contender.token()
        assert contender.wait_until_held() == queued.created
        assert Election(client, name).leader() == "v"
        contender.shut_down()
        assert Election(client, name).leader() == "last"
    assert contender.is_node or contender.reported_losses() == 0


@every_interface
@pytest.mark.full
def test_a_waiter_that_shuts_down_leaves_the_queue(contend, client, name):
    with Lock(client, name, TTL):
        contender = contend()
        holder, _ = queue_of(client, name, 2)
        contender.shut_down()
        assert client.keys(f"{name}/") == [holder.key]
    assert not contender.token()
    assert contender.reported_losses() == 0


@every_library
@pytest.mark.full
def test_a_waiter_that_times_out_leaves_the_queue(contend, client, name):
    with Lock(client, name, TTL):
        contender = contend(timeout=1)
        assert contender.wait(TIMEOUT) == EXIT_TIMED_OUT, contender.log.read_text()
        assert len(client.keys(f"{name}/")) == 1


@every_interface
@pytest.mark.parametrize("removed", ["key", pytest.param("lease", marks=pytest.mark.long)])
@pytest.mark.full
def test_a_removed_waiter_queues_again_and_a_removed_holder_reports_the_loss(
    contend, servers, client, name, removed
):
    def remove(item):
        if removed == "key":
            client.delete(item.key)
        else:
            servers[0].http.request("DELETE", f"/api/leases/{item.lease}").ok()

    with Lock(client, name, TTL):
        contender = contend()
        _, queued = queue_of(client, name, 2)
        remove(queued)
    assert contender.wait_until_held() > queued.created
    remove(*queue_of(client, name, 1))
    assert contender.wait(TIMEOUT) == EXIT_LOST
    assert contender.reported_losses() == 1, contender.log.read_text()


@every_interface
@pytest.mark.full
def test_other_keys_below_the_name_are_not_contenders(contend, client, name):
    with Lock(client, f"{name}/nested", TTL):
        client.set(f"{name}/feed", 1, ttl=TTL)
        client.set(f"{name}/face", 1)
        client.set(f"{name}/1", 1, ttl=TTL)
        for suffix in 2 * ["42", "0", "-1", str(2**63)]:
            client.set(f"{name}/{suffix}", 1)
        assert Election(client, name).leader() is None
        contender = contend()
        contender.wait_until_held()
        contender.shut_down()


@every_interface
@pytest.mark.parametrize("base", ["d", pytest.param("x", marks=pytest.mark.long)])
@pytest.mark.full
def test_an_overwritten_key_holds_the_lock_until_its_lease_ends(contend, client, name, base):
    with client.lease(TTL) as lease:
        client.set(f"{name}/{lease.id:{base}}", None, lease=lease)
        client.set(f"{name}/{lease.id:{base}}", "new")
        contender = contend(ttl=3)
        queue_of(client, name, 2)
        time.sleep(0.2)  # A waiter that ignores the holder needs a moment to show it.
        assert not contender.token()
    contender.wait_until_held()


@every_interface
@pytest.mark.full
def test_an_overwritten_waiter_queues_again_and_deletes_its_former_key(contend, client, name):
    """The former key has no lease, so it would block etcd's clients for ever."""
    with Lock(client, name, TTL):
        contender = contend(ttl=3)
        _, queued = queue_of(client, name, 2)
        client.set(queued.key, "new")
        eventually(lambda: client.get(queued.key) is None, "its former key is deleted")
    assert contender.wait_until_held() > queued.created


@every_client
@pytest.mark.full
def test_a_free_lock_takes_one_write_to_acquire_and_one_to_release(contend, make_cluster):
    cluster = make_cluster(1).start()
    before = writes(cluster[0])
    contender = contend(cluster)
    contender.wait_until_held()
    contender.shut_down()
    assert writes(cluster[0]) - before == 3  # One opens the session.


@every_client
@pytest.mark.parametrize("ahead", [1, 2], ids=["next", "third"])
@pytest.mark.full
def test_an_idle_waiter_does_not_list_the_queue_again(contend, make_cluster, name, ahead):
    cluster = make_cluster(1).start()
    with RaftClient([cluster[0].address], timeout=TIMEOUT) as client, ExitStack() as leases:
        for _ in range(ahead):  # Unlike a lock's holder, these keys cause no reads.
            lease = leases.enter_context(client.lease(TTL))
            client.set(f"{name}/{lease.id}", None, lease=lease)
        contender = contend(cluster, ttl=2)
        wait_until_only_polled(cluster[0])
        assert not contender.token()
    contender.wait_until_held()


class NotFound(BaseHTTPRequestHandler):
    """Responds as some reverse proxies do while they have no node."""

    def do_GET(self):
        self.server.paths.append(self.path)
        self.send_error(404)

    def do_POST(self):
        self.do_GET()

    def log_message(self, *_):
        """Prints nothing."""


@contextmanager
def proxy_without_nodes(port):
    """Yields the paths that were requested."""
    with ThreadingHTTPServer(("127.0.0.1", port), NotFound) as server:
        server.paths = []
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            yield server.paths
        finally:
            server.shutdown()


@every_client
@pytest.mark.full
def test_a_waiter_keeps_its_position_while_a_proxy_has_no_node(contend, make_cluster, name):
    cluster = make_cluster(1).start()
    with RaftClient([cluster[0].address], timeout=TIMEOUT) as client:
        with Lock(client, name, TTL):
            contender = contend(cluster, ttl=3)
            _, queued = queue_of(client, name, 2)
            cluster[0].kill()
            with proxy_without_nodes(cluster[0].port) as paths:
                eventually(
                    lambda: sum("/api/keys" in path for path in paths) > 2 or contender.poll() is not None,
                    "it retries",
                )
            cluster[0].start().wait_healthy()
        assert contender.wait_until_held() == queued.created


@every_library
@pytest.mark.full
def test_a_ttl_that_is_too_short_ends_the_wait(contend, client, name):
    with Lock(client, name, TTL):
        contender = contend(ttl=0.001)
        assert contender.wait(TIMEOUT) == EXIT_LOST, contender.log.read_text()


@every_interface
@pytest.mark.long
def test_a_holder_outlasts_its_ttl_until_it_is_paused(contend, client, name):
    contender, successor = contend(ttl=3), Lock(client, name, TTL)
    token = contender.wait_until_held()
    assert not successor.acquire(4)
    contender.send_signal(signal.SIGSTOP)
    with successor:
        assert successor.token > token
        contender.send_signal(signal.SIGCONT)
        assert contender.wait(TIMEOUT) == EXIT_LOST
    assert contender.reported_losses() == 1


@every_interface
@pytest.mark.long
def test_a_grant_that_takes_longer_than_the_ttl_yields_a_lock_that_lasts(contend, servers, client, name):
    for node in servers.nodes[:2]:
        node.pause()
    try:
        contender = contend(ttl=3)
        time.sleep(4.5)  # longer than the TTL, and shorter than the timeout of a request
    finally:
        for node in servers.nodes[:2]:
            node.resume()
    token = contender.wait_until_held()
    assert not Lock(client, name, TTL).acquire(4)
    assert [item.created for item in queue_of(client, name, 1)] == [token]
    assert contender.reported_losses() == 0, contender.log.read_text()
    contender.shut_down()


@every_library
@pytest.mark.long
def test_a_contender_may_start_before_its_cluster(contend, servers):
    servers.kill_all()
    try:
        contender = contend()
        time.sleep(12)  # longer than the timeout of a request
    finally:
        for node in servers.nodes[:2]:
            node.start()
    contender.wait_until_held()
    contender.shut_down()


@every_lease
@pytest.mark.long
def test_a_lease_outlasts_an_outage_of_the_cluster(contend, make_cluster, name):
    cluster = make_cluster(1).start()
    holder = contend(cluster, ttl=SHORT_TTL)
    holder.wait_until_held()
    cluster[0].kill()
    time.sleep(SHORT_TTL + 1)
    cluster[0].start().wait_healthy()
    time.sleep(3 * SHORT_TTL)  # longer than the TTL and its grace period
    assert name in cluster[0].store()
    holder.shut_down()
    assert holder.reported_losses() == 0
    assert name not in cluster[0].store()


@every_lease
@pytest.mark.parametrize("asks", [False, pytest.param(True, marks=pytest.mark.long)], ids=["waits", "asks"])
@pytest.mark.full
def test_a_partitioned_process_learns_that_its_lease_is_gone(contend, servers, client, name, asks):
    with ThrottlingProxy(servers[0].port, math.inf) as proxy:
        holder = contend(ttl=SHORT_TTL, proxy=proxy)
        holder.wait_until_held()
        with proxy.paused():
            eventually(lambda: name not in client, "the lease expires")
            if asks:
                holder.stdin.close()
                assert holder.wait(TIMEOUT) == EXIT_LOST
        eventually(holder.reported_losses, "the loss is logged")
        holder.stdin.close()
        assert holder.wait(TIMEOUT) == EXIT_LOST
    assert holder.reported_losses() == 1, holder.log.read_text()
    assert name not in client


@pytest.mark.parametrize("interface", ["python-lock", "rust-lock", "c-lock"])
@pytest.mark.parametrize("asks", [True, pytest.param(False, marks=pytest.mark.long)], ids=["asks", "waits"])
@pytest.mark.full
def test_a_partitioned_process_holds_no_lock_beside_its_successor(contend, servers, client, name, asks):
    with ThrottlingProxy(servers[0].port, math.inf) as proxy:
        holder = contend(ttl=SHORT_TTL, proxy=proxy)
        token = holder.wait_until_held()
        with proxy.paused(), Lock(client, name, TTL) as successor:
            assert successor.token > token
            if not asks:
                eventually(holder.reported_losses, "the loss is logged during the partition")
            holder.stdin.close()
            assert holder.wait(TIMEOUT) == EXIT_LOST, holder.log.read_text()
    assert holder.reported_losses() == 1, holder.log.read_text()
