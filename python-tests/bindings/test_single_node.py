"""The setting `single` starts a cluster of one node in each language, and that cluster can grow."""

import pytest
import raft_py
from raft_harness import TIMEOUT, Process, eventually, server_binary
from raft_harness.c_toolchain import prefix
from raft_harness.cli import raft_server, run_client
from raft_harness.libraft import Library
from raft_harness.ports import free_ports
from raft_py import RaftClient, RaftNode


def test_a_single_node_grows_and_restarts_with_the_same_command(tmp_path):
    ports = free_ports(3)
    address = f"127.0.0.1:{ports[0]}"

    def start_first():
        return Process([server_binary(), "a", str(ports[0]), "--single"], tmp_path / "log", tmp_path)

    def join(name, port):
        return RaftNode(name, port, join=[address], data_dir=tmp_path / name, request_timeout=TIMEOUT)

    first = start_first()
    try:
        with RaftClient([address], timeout=TIMEOUT) as client:
            client.set("name", "Raft")
            with join("b", ports[1]) as second, join("c", ports[2]) as third:
                eventually(
                    lambda: all(
                        [member["role"] for member in node.status()["members"]] == ["voter"] * 3
                        for node in (second, third)
                    ),
                    "both are voters",
                )
                client.set("size", 3)
                first.kill()
                assert second.get("name") == "Raft"
                third.set("name", "changed")
                first = start_first()
                assert client.get("name") == "changed"
                assert "single node" not in run_client(address, "why").out
    finally:
        first.kill()


@pytest.mark.parametrize(
    ("settings", "address"),
    [
        ({}, "127.0.0.1:7300"),
        ({"host": "::1"}, "[::1]:7300"),
        ({"host": "0.0.0.0", "advertise": "db.example:80"}, "db.example:80"),
    ],
)
def test_its_address_follows_the_other_settings(settings, address):
    assert RaftNode("node_0", 7300, single=True, insecure=True, **settings).address == address


def test_listening_on_all_interfaces_needs_an_advertised_address():
    with pytest.raises(raft_py.ConfigError, match="also set advertise"):
        RaftNode("a", 7300, single=True, host="0.0.0.0", insecure=True)


@pytest.mark.full
def test_on_the_data_of_a_larger_cluster_it_names_the_data_directory(cluster):
    cluster.wait_stored()
    cluster.kill_all()
    with (
        RaftNode("node_0", cluster[0].port, single=True, data_dir=cluster[0].data) as node,
        pytest.raises(raft_py.NoLeaderError, match="data directory belongs to a cluster with node_1, node_2"),
    ):
        node.set("a", 1, timeout=2)


def test_c_takes_the_settings_in_any_order():
    raft = Library(prefix().library)
    (port,) = free_ports(1)
    config = raft.made("raft_node_config_new", b"solo", port)
    for name, value in [(b"single", b"true"), (b"host", b"localhost"), (b"ephemeral", b"true")]:
        raft.ok("raft_node_config_set", config, name, value)
    node = raft.made("raft_node_open", config)
    raft.raft_node_config_free(config)
    try:
        raft.ok("raft_node_start", node)
        raft.write(node, b"a", b"1")
        members = run_client(f"localhost:{port}", "members", "list")
        assert f"solo  localhost:{port}  voter" in members.out
    finally:
        raft.raft_node_free(node)


@pytest.mark.parametrize(
    ("name", "flag", "argument"),
    [("peers", "a=127.0.0.1:7300", {"a": "127.0.0.1:7300"}), ("join", "127.0.0.1:1", ["127.0.0.1:1"])],
)
def test_it_contradicts_peers_and_join(name, flag, argument, tmp_path):
    refused = raft_server("a", "7300", "--single", f"--{name}", flag, directory=tmp_path)
    assert f"contradicts the setting {name}" in refused.one_line_error()
    assert not list(tmp_path.iterdir())
    with pytest.raises(raft_py.ConfigError, match=f"single: contradicts the setting {name}"):
        RaftNode("a", 7300, single=True, **{name: argument})


def test_a_name_outside_the_default_cluster_gets_advice():
    with pytest.raises(raft_py.ConfigError, match="alone, give single=True"):
        RaftNode("solo", 7300)
