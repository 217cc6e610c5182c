"""Python and C support every node setting that the CLI has."""

import inspect
import re
import socket
import urllib.request
from pathlib import Path
from typing import Any

import pytest
import raft_py
from raft_harness import TIMEOUT
from raft_harness.c_toolchain import prefix, run
from raft_harness.libraft import STATUS, Library
from raft_harness.ports import free_ports
from raft_harness.process import server_binary
from raft_harness.python_binding import solo
from raft_py import RaftNode, Tls

CLI_ONLY = {"log_level", "log_format", "config", "drain_delay"}
ORIGIN = "http://localhost:5173"


def settings() -> set[str]:
    """The node settings, from the CLI's help."""
    found = {name.lower() for name in re.findall(r"\[env:\s+RAFT_(\w+)\]", run(server_binary(), "--help"))}
    assert len(found) > 30
    return found - CLI_ONLY


@pytest.fixture
def raft() -> Library:
    return Library(prefix().library)


def test_python_has_a_parameter_for_each_setting() -> None:
    of_tls = {f"tls_{name}" for name in inspect.signature(Tls).parameters}
    assert settings() - of_tls <= inspect.signature(RaftNode).parameters.keys()
    assert all(f" {name}: " in (RaftNode.__init__.__doc__ or "") for name in settings() - of_tls)


def test_the_settings_of_a_python_node_take_effect() -> None:
    with solo(max_keys=1, max_watchers=0, allow_origin=[ORIGIN]) as node:
        node.set("a", 1)
        with pytest.raises(raft_py.TooLargeError):
            node.set("b", 1)
        with pytest.raises(raft_py.OverloadedError):
            node.watch()
        request = urllib.request.Request(f"http://{node.address}/api/keys", headers={"Origin": ORIGIN})
        with urllib.request.urlopen(request, timeout=TIMEOUT) as answer:
            assert answer.headers["Access-Control-Allow-Origin"] == ORIGIN
    with solo(head_timeout=0.2) as node, socket.create_connection(("127.0.0.1", node.port), TIMEOUT) as slow:
        slow.sendall(b"GET /health HTTP/1.1\r\n")
        assert b"200ms (head-timeout)" in slow.makefile("rb").read()


@pytest.mark.parametrize(
    ("given", "error", "why"),
    [
        ({"max_connections": 0}, raft_py.ConfigError, "max_connections is 0"),
        ({"body_timeout": 3601}, raft_py.ConfigError, r"body_timeout \(ms\) is 3601000"),
        ({"log_slow": -1}, raft_py.ConfigError, "log_slow is -1 seconds"),
        ({"allow_origin": ["localhost"]}, raft_py.ConfigError, "allow_origin: .* is no origin"),
        ({"allow_origin": ORIGIN}, TypeError, "allow_origin must be a list"),
        ({"max_keys": "5"}, TypeError, "max_keys: 'str' object"),
        ({"peers": {"node_0": "h:12000"}, "join": ["h:1"]}, raft_py.ConfigError, "give join or peers"),
    ],
)
def test_python_refuses_a_wrong_setting(given: dict[str, Any], error: type[Exception], why: str) -> None:
    with pytest.raises(error, match=f"^{why}"):
        RaftNode("node_0", 12000, **given)


def test_c_knows_each_setting(raft: Library) -> None:
    config = raft.made("raft_node_config_new", b"node_0", 12000)
    assert raft.raft_node_config_set(config, b"log_level", b"info") == STATUS["RAFT_CONFIG"]
    assert set(raft.message().partition("the settings are ")[2].split(", ")) == settings()
    assert raft.raft_node_config_set(config, b"head-timeout", b"soon") == STATUS["RAFT_CONFIG"]
    assert (
        raft.message()
        == 'head_timeout: "soon" is not a whole number of milliseconds: write 500, 500ms, 5s or 2m'
    )
    raft.raft_node_config_free(config)


def test_the_settings_of_a_c_node_take_effect(raft: Library, tmp_path: Path) -> None:
    (port,) = free_ports(1)
    config = raft.made("raft_node_config_new", b"n", port)
    for name, value in [
        ("peers", f"n=127.0.0.1:{port}"),
        ("data_dir", str(tmp_path / "n")),
        ("ephemeral", "true"),
        ("ephemeral", "false"),
        ("max_keys", "1"),
    ]:
        raft.ok("raft_node_config_set", config, name.encode(), value.encode())
    node = raft.made("raft_node_open", config)
    raft.raft_node_config_free(config)
    try:
        raft.ok("raft_node_start", node)
        raft.write(node, b"a", b"1")
        with raft.client_of(node) as client:
            status = raft.raft_client_set_text(client, b"b", b"1", 1000 * TIMEOUT, None)
        assert status == STATUS["RAFT_TOO_LARGE"]
    finally:
        raft.raft_node_free(node)
    assert any((tmp_path / "n").iterdir())
