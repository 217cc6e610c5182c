"""The warning of a node that accepts clients without credentials, although it seems protected."""

import sys
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Node, Process, eventually, server_binary
from raft_harness.c_toolchain import prefix
from raft_harness.cli import raft_server, run
from raft_harness.ports import free_ports
from raft_harness.tls import Certificates, TlsCluster

WARNING = "can read and write all data"
ROOT = "a-root-token-that-is-long-enough"
NETWORK = "host='0.0.0.0', advertise=f'127.0.0.1:{port}'"
TLS = "ca='certs/ca.crt', cert='certs/solo.crt', key='certs/solo.key'"
# It waits for the warning, which another thread delivers.
PYTHON_NODE = """
import logging, sys, threading
from raft_py import RaftNode, Tls
port, warned = int(sys.argv[1]), threading.Event()
logging.getLogger("raft_py.node.open_access").addFilter(lambda record: not warned.set())
with RaftNode("solo", port, single=True, data_dir="data", request_timeout={timeout}, {arguments}) as node:
    node.set("a", 1)
    node.get("a")
    warned.wait(float(sys.argv[2]))
"""
C_NODE = """
import ctypes, sys, threading
from pathlib import Path
from raft_harness.libraft import Library
raft, warned = Library(Path(sys.argv[1])), threading.Event()
@ctypes.CFUNCTYPE(None, ctypes.c_int32, ctypes.c_char_p, ctypes.c_char_p, ctypes.c_void_p)
def log(level, target, message, data):
    if b"open_access" in target:
        print(message.decode(), flush=True)
        warned.set()
raft.ok("raft_set_log_callback", log, None, 2)
node = raft.node(int(sys.argv[2]))
warned.wait(float(sys.argv[3]))
raft.raft_node_free(node)
raft.ok("raft_set_log_callback", None, None, 0)
"""


def warnings_of_python(directory: Path, arguments: str, env: dict[str, str], *, expects: bool) -> list[str]:
    """Runs a node without a log handler, and returns the warnings on its stderr."""
    program = PYTHON_NODE.format(timeout=TIMEOUT, arguments=arguments)
    wait = TIMEOUT / 2 if expects else 0.5
    done = run([sys.executable, "-c", program, str(free_ports(1)[0]), str(wait)], directory, env)
    assert done.code == 0, done.err
    return [line for line in done.err.splitlines() if WARNING in line]


def full(*values: object) -> object:
    return pytest.param(*values, marks=pytest.mark.full)


@pytest.mark.parametrize(
    ("arguments", "env", "cause"),
    [
        ("", {"RAFT_TOKEN_FILE": "token"}, "does not read RAFT_TOKEN_FILE"),
        full("workers=True", {"RAFT_TOKEN_FILE": "token"}, "does not read RAFT_TOKEN_FILE"),
        full("", {"RAFT_TLS_CLIENT_AUTH": "true"}, "does not read RAFT_TLS_CLIENT_AUTH"),
        full(f"{NETWORK}, tls=Tls({TLS}), insecure=True", {}, "TLS alone"),
        full(f"{NETWORK}, tls=Tls({TLS}, client_auth=True)", {"RAFT_TOKEN_FILE": "token"}, None),
        full(f"{NETWORK}, token_file='token'", {"RAFT_TLS_CLIENT_AUTH": "true"}, None),
        full(f"{NETWORK}, insecure=True", {}, None),
        full(f"tls=Tls({TLS})", {"RAFT_TOKEN_FILE": "", "RAFT_TLS_CLIENT_AUTH": "off"}, None),
    ],
)
def test_a_python_node(tmp_path: Path, arguments: str, env: dict[str, str], cause: str | None) -> None:
    (tmp_path / "token").write_text(ROOT)
    Certificates.make(tmp_path / "certs", "solo")
    warnings = warnings_of_python(tmp_path, arguments, env, expects=cause is not None)
    assert [cause in line and "`token_file`" in line for line in warnings] == [True] * (cause is not None)


@pytest.mark.full
def test_a_c_node(tmp_path: Path) -> None:
    command = [sys.executable, "-c", C_NODE, prefix().library, str(free_ports(1)[0]), str(TIMEOUT / 2)]
    done = run(command, Path(__file__).parents[1], {"RAFT_TOKEN_FILE": str(tmp_path / "token")})
    assert done.out.count("does not read RAFT_TOKEN_FILE") == 1, done.err


def test_tls_alone_does_not_open_a_node_to_a_network(tmp_path: Path) -> None:
    Certificates.make(tmp_path, "node_0")
    tls = ["--tls-ca", "ca.crt", "--tls-cert", "node_0.crt", "--tls-key", "node_0.key"]
    refused = raft_server("node_0", "12000", "--host", "0.0.0.0", *tls, directory=tmp_path)
    assert "TLS alone" in refused.one_line_error()


@pytest.mark.full
def test_etcds_https_url_serves_everybody_with_a_warning(tmp_path: Path) -> None:
    Certificates.make(tmp_path, "default")
    flags = ["--listen-client-urls", f"https://0.0.0.0:{free_ports(1)[0]}"]
    flags += ["--cert-file", "default.crt", "--key-file", "default.key"]
    etcd = Process([server_binary(), "etcd", *flags], tmp_path / "log", tmp_path)
    try:
        eventually(lambda: WARNING in etcd.output(), "it starts, and warns")
        assert "without TLS" not in etcd.output()
    finally:
        etcd.kill()


def warnings_of(node: Node) -> int:
    return node.log_text().count(WARNING)


@pytest.mark.full
def test_a_server_warns_once_unless_its_cluster_requires_tokens(tmp_path: Path) -> None:
    (tmp_path / "token").write_text(ROOT)
    network = ["--host", "0.0.0.0", "--insecure"]
    with TlsCluster(tmp_path, arguments=network) as cluster:
        cluster.start()
        eventually(lambda: all(map(warnings_of, cluster)), "each node warns")
        cluster.wait_for_leader().kill()
        cluster.wait_for_leader()
        assert [warnings_of(node) for node in cluster] == [1, 1, 1]
        cluster.kill_all()

        # The third node misses the change, and learns of it only from its peers.
        cluster.arguments = [*network, "--token-file", tmp_path / "token"]
        cluster.headers = {"authorization": f"Bearer {ROOT}"}
        protected, late = [cluster[0].start(), cluster[1].start()], cluster[2]
        eventually(lambda: any("from now on" in it.log_text() for it in protected), "tokens are required")
        cluster.arguments = network
        late.start().wait_healthy()
        eventually(lambda: "started without a token file" in late.log_text(), "it knows of the tokens")
        assert late.http.get("/readyz").status == 200
        assert late.stop() == 0
        assert [warnings_of(node) for node in cluster] == [0, 0, 0]
