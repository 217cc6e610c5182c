"""The setting `single` starts a cluster of one node in each language, and that cluster can grow."""

import pytest
import raft_py
from raft_harness import TIMEOUT, JoiningNode, Process, eventually, server_binary
from raft_harness.c_toolchain import prefix
from raft_harness.cli import raft_server, run_client
from raft_harness.libraft import Library
from raft_harness.ports import free_ports
from raft_py import RaftClient, RaftNode


def test_nodes_that_join_a_single_node_vote_after_its_restart(tmp_path):
    ports = free_ports(3)
    address, *others = (f"127.0.0.1:{port}" for port in ports)

    def start_first(*members):
        return Process([server_binary(), "a", str(ports[0]), *members], tmp_path / "log", tmp_path)

    def join(name, port):
        return RaftNode(name, port, join=[address], data_dir=tmp_path / name, request_timeout=TIMEOUT)

    def roles(node):
        return [member["role"] for member in node.status()["members"]]

    first = start_first("--single")
    try:
        with RaftClient([address], timeout=TIMEOUT) as client:
            client.set("name", "Raft")
            with join("b", ports[1]) as second, join("c", ports[2]) as third:
                restart = f"restart a with --join {','.join(others)}"
                eventually(lambda: restart in run_client(address, "why").out, "it names the restart")
                assert (second.get("name"), roles(client)) == ("Raft", ["voter", "learner", "learner"])
                first.kill()
                first = start_first("--join", ",".join(others))
                eventually(lambda: roles(second) == roles(third) == ["voter"] * 3, "both are voters")
                assert "single node" not in run_client(address, "why").out
                first.kill()
                assert second.get("name") == "Raft"
                third.set("name", "changed")
    finally:
        first.kill()


def test_every_interface_names_the_restart_that_a_new_voter_needs(make_cluster):
    cluster = make_cluster(1).start()
    first = cluster[0]
    new = JoiningNode(cluster, "new", free_ports(1)[0])
    restart = f"restart node_0 with --join {new.address} instead of --single or --peers"
    added = run_client(first.address, "members", "add", "new", new.address)
    assert (added.code != 0, restart in added.err, f"--join {first.address}" in added.err) == (True,) * 3, (
        added
    )

    cluster.nodes.append(new.start())
    for node in cluster:
        eventually(lambda node=node: restart in node.log_text(), f"{node} logs the restart")
        eventually(lambda node=node: node.problem_codes() == ["started_as_single"], f"{node} reports it")
        assert restart in run_client(node.address, "members", "promote", "new").err
        refused = node.http.post("/api/members", {"node_id": "new", "promote": True})
        assert (refused.status, refused.json()["reason"]) == (409, "started_as_single")
        with RaftClient([node.address]) as client, pytest.raises(raft_py.ConflictError, match=restart):
            client.promote_member("new")
    assert restart in new.http.get("/readyz").json()["detail"]
    assert "has not added" not in new.log_text()

    first.stop()
    cluster.start()
    eventually(lambda: new.member_roles() == {"node_0": "voter", "new": "voter"}, "it votes")
    for node in cluster:
        eventually(lambda node=node: node.problem_codes() == [], f"{node} is healthy")


@pytest.mark.full
def test_an_embedded_single_node_names_its_own_settings():
    with RaftNode("a", free_ports(1)[0], single=True, ephemeral=True, request_timeout=TIMEOUT) as node:
        address = f"127.0.0.1:{free_ports(1)[0]}"
        with pytest.raises(
            raft_py.ConflictError, match=f"restart a with `join` {address} instead of `single`"
        ):
            node.add_member("b", address)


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
