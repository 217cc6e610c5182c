"""Nodes and clients recover when TLS handshakes arrive faster than a node can perform them."""

import hashlib
import socket
import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.client import HTTPException, HTTPSConnection

import pytest
from raft_harness import TIMEOUT, MakeCluster, eventually
from raft_harness.c_toolchain import require_tools, run
from raft_harness.process import server_binary
from raft_harness.proxy import LatencyProxy
from raft_harness.tls import TlsCluster
from raft_py import RaftClient, RaftError, Tls

CLIENTS = 100


@pytest.fixture
def tls(make_cluster: MakeCluster) -> TlsCluster:
    cluster = make_cluster(1, TlsCluster).start()
    assert isinstance(cluster, TlsCluster)
    return cluster


def client_hello(context: ssl.SSLContext) -> bytes:
    sent = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost").do_handshake()
    return sent.read()


def hello_of_the_cli(tls: TlsCluster) -> bytes:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        options = [f"--endpoints=127.0.0.1:{listener.getsockname()[1]}", f"--timeout={TIMEOUT:.0f}s"]
        environment = {"RAFT_TLS_CA": str(tls.certificates.authority)}
        with (
            subprocess.Popen([server_binary(), "client", *options, "get", "k"], env=environment) as cli,
            listener.accept()[0] as connection,
        ):
            hello = connection.recv(4096)
            cli.kill()
    return hello


def test_a_node_responds_only_to_the_callers_that_still_wait(tls: TlsCluster) -> None:
    node, hello = tls[0], client_hello(tls.certificates.context())
    with ExitStack() as stack:
        address = (node.host, node.port)
        callers = [stack.enter_context(socket.create_connection(address, TIMEOUT)) for _ in range(40)]
        for left, waiting in zip(callers[::2], callers[1::2], strict=True):
            # The hello and the FIN arrive in one segment.
            left.sendall(hello, socket.MSG_MORE)
            left.shutdown(socket.SHUT_WR)
            waiting.sendall(hello)
        assert [caller.recv(1) for caller in callers] == [b"", b"\x16"] * 20


def test_a_handshake_takes_one_round_trip_with_each_key_exchange_group(tls: TlsCluster) -> None:
    retry_request = hashlib.sha256(b"HelloRetryRequest").digest()  # RFC 8446, section 4.1.3
    hellos = {"X25519 and others": hello_of_the_cli(tls)}
    for group in ("prime256v1", "secp384r1"):
        context = tls.certificates.context()
        context.set_ecdh_curve(group)
        hellos[group] = client_hello(context)
    for group, hello in hellos.items():
        with socket.create_connection((tls[0].host, tls[0].port), TIMEOUT) as caller:
            caller.sendall(hello)
            response = caller.recv(4096)
        assert (response[:1], retry_request in response) == (b"\x16", False), group


@pytest.mark.full
def test_a_slow_caller_and_one_that_has_waited_long_get_a_response(tls: TlsCluster) -> None:
    node, hello = tls[0], client_hello(tls.certificates.context())
    address = (node.host, node.port)
    with socket.create_connection(address, TIMEOUT) as slow:
        slow.sendall(hello[:20])
        time.sleep(1)
        slow.sendall(hello[20:])
        assert slow.recv(1) == b"\x16"
    node.pause()
    with socket.create_connection(address, TIMEOUT) as patient:
        patient.sendall(hello)
        time.sleep(2)
        node.resume()
        assert patient.recv(1) == b"\x16"


@pytest.mark.full
def test_a_distant_client_connects_after_a_handshake_timeout(tls: TlsCluster) -> None:
    with (
        LatencyProxy(tls[0].port, 0.5) as proxy,
        RaftClient(
            [f"127.0.0.1:{proxy.port}"], tls=Tls(ca=tls.certificates.authority), timeout=TIMEOUT
        ) as client,
    ):
        with pytest.raises(RaftError):
            client.get("k", timeout=0.9)
        with client.watch("k") as watch:
            client.set("k", 1)
            assert watch.next(TIMEOUT)


@pytest.mark.long
def test_a_client_backs_off_after_a_handshake_timeout(tls: TlsCluster) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = f"127.0.0.1:{silent.getsockname()[1]}"
        with RaftClient([endpoint], tls=Tls(ca=tls.certificates.authority)) as client:
            for timeout in (1, 0.1):
                with pytest.raises(RaftError, match="timed out in the TLS handshake"):
                    client.get("k", timeout=timeout)
        silent.setblocking(False)
        silent.accept()[0].close()
        with pytest.raises(BlockingIOError):
            silent.accept()


def use_rsa_4096(cluster: TlsCluster) -> None:
    require_tools("openssl")
    directory = cluster.certificates.directory
    key = run("openssl", "genrsa", "4096")
    for name in (node.node_id for node in cluster):
        (directory / f"{name}.key").write_text(key)
        command = (
            f"openssl req -x509 -CA ca.crt -CAkey ca.key -key {name}.key -out {name}.crt -subj /CN={name} "
            f"-addext subjectAltName=IP:127.0.0.1,URI:urn:raft:node:{name} -addext basicConstraints=CA:FALSE"
        )
        run(*command.split(), cwd=directory)


# Limits a process to a tenth of a core until stdin closes, as a container's CPU quota does. A thread of this
# process would compete with the clients for the GIL.
THROTTLE = """
import os, select, signal, sys, time

pid, budget, last = int(sys.argv[1]), 0.0, time.monotonic()
while not select.select([0], [], [], 0.005)[0]:
    now, used = time.monotonic(), time.clock_gettime(~pid << 3 | 2)  # The CPU clock of that process.
    budget, last = min(budget + (now - last) / 10, used + 0.01), now
    os.kill(pid, signal.SIGCONT if used < budget else signal.SIGSTOP)
os.kill(pid, signal.SIGCONT)
"""


@pytest.mark.long
@pytest.mark.parametrize("uses_library", [False, True])
def test_slow_nodes_recover_from_a_reconnect_storm(make_cluster: MakeCluster, uses_library: bool) -> None:
    cluster, stop, served = make_cluster(3, TlsCluster), threading.Event(), set[int]()
    assert isinstance(cluster, TlsCluster)
    use_rsa_4096(cluster)
    context, authority = cluster.certificates.context(), cluster.certificates.authority

    def library_client(number: int) -> None:
        with RaftClient(cluster.endpoints.split(","), tls=Tls(ca=authority), timeout=2) as client:
            while not stop.wait(0.5):
                with suppress(RaftError):
                    client.get("k")
                    served.add(number)

    def https_client(number: int) -> None:
        with closing(HTTPSConnection(cluster[number % 3].address, timeout=2, context=context)) as connection:
            while not stop.wait(0.5):
                try:
                    connection.request("GET", "/api/get/k")
                    if b'"found"' in connection.getresponse().read():
                        served.add(number)
                except (OSError, HTTPException):
                    connection.close()

    cluster.start().kill_all()
    with ThreadPoolExecutor(CLIENTS) as pool, ExitStack() as throttles:
        tasks = [pool.submit(library_client if uses_library else https_client, n) for n in range(CLIENTS)]
        began = time.monotonic()
        try:
            for node in cluster:
                process = node.start().process
                assert process
                command = [sys.executable, "-S", "-c", THROTTLE, str(process.pid)]
                throttles.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE))
            eventually(lambda: len(served) == CLIENTS, "all clients are served", timeout=60)
        finally:
            print(f"{len(served)} clients were served after {time.monotonic() - began:.1f} s")
            stop.set()
    for task in tasks:
        task.result()
