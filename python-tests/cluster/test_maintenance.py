"""Holding the cluster version, verifying backups, and replacing a member on join."""

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, JoiningNode, eventually
from raft_harness.cli import raft_server, run_client
from raft_harness.ports import free_ports

HOLD = "--max-cluster-version=7"


def levels(cluster):
    cluster[0].set_eventually("k", 1)
    cluster.wait_settled()
    return {node.status()["level"] for node in cluster}


def test_the_version_is_held_until_the_last_member_drops_the_limit(make_cluster, tmp_path):
    cluster = make_cluster(arguments=[HOLD]).start()
    eventually(lambda: levels(cluster) == {7}, "the version reaches the limit")
    assert raft_server("backup", "--endpoints", cluster.endpoints, "--output", tmp_path / "b").code == 0
    assert "cluster version 7." in raft_server("backup", "--verify", tmp_path / "b").out
    assert "mixed_releases" not in cluster[0].problem_codes()
    assert "held at 7 by --max-cluster-version" in run_client(cluster.endpoints, "why").out
    cluster.arguments = []
    for node in cluster:
        transfer = ("client", "--endpoints", cluster.endpoints, "transfer", "node_0")
        eventually(lambda transfer=transfer: raft_server(*transfer).code == 0, "node_0 leads")
        assert levels(cluster) == {7}
        node.stop()
        cluster.start()
    eventually(lambda: levels(cluster) == {10}, "the upgrade is finalized")

    cluster.arguments = [HOLD]
    cluster.wait_stored()
    cluster[0].stop()
    assert levels(cluster.start()) == {10}
    assert "held" not in cluster[0].why()["summary"]
    assert "cannot lower it" in cluster[0].log_text()


def test_verify_accepts_only_an_intact_backup(make_cluster, tmp_path):
    node, file = make_cluster(1, env=LONG_REQUEST_TIMEOUT).start()[0], tmp_path / "backup"
    node.set_eventually("k", list(range(1000)))
    whole = node.http.get("/api/backup").body
    assert raft_server("backup", "--verify", file).code == 1
    flipped = [whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :] for at in (20, len(whole) // 2, -2)]
    for content in [whole, b"", whole[:-1], whole[: len(whole) // 2], whole + b"more", *flipped]:
        file.write_bytes(content)
        done = raft_server("backup", "--verify", file, "--quiet")
        assert (done.code, done.out, bool(done.err)) == (
            (0, "", False) if content == whole else (1, "", True)
        )


@pytest.mark.parametrize("name", ["node_3", "node_2"])
@pytest.mark.full
def test_a_joining_node_replaces_a_member_once_that_is_down(cluster, name):
    cluster[0].set_eventually("k", 1)
    old, new = cluster[2], JoiningNode(cluster, name, free_ports(1)[0])
    new.data, new.log = cluster.directory / "new", cluster.directory / "new.log"
    cluster.arguments = ["--replace", old.node_id, "--data-dir", str(new.data)]
    cluster.nodes.append(new.start())
    eventually(lambda: "which still runs" in new.log_text(), "it spares a running member")
    old.kill()
    cluster.nodes.remove(old)

    def has_its_place():
        members = {
            (it["node_id"], it["address"], it["role"]) for it in new.wait_healthy().status()["members"]
        }
        return members == {(node.node_id, node.address, "voter") for node in cluster}

    eventually(has_its_place, "it is one of three voters")
    # The option can stay, even if the disk is lost.
    new.kill()
    new.wipe()
    new.start()
    eventually(has_its_place, "it votes again")
    assert cluster.assert_stores_equal() == {"k": 1}


@pytest.mark.full
def test_replace_needs_join_and_the_name_of_a_member(make_cluster, tmp_path):
    [port] = free_ports(1)
    done = raft_server("a", str(port), f"--peers=a=127.0.0.1:{port}", "--replace=b", directory=tmp_path)
    assert "--replace needs --join" in done.one_line_error()
    cluster = make_cluster(1).start()
    cluster.arguments = ["--replace=mistyped"]
    cluster.nodes.append(JoiningNode(cluster, "new", port).start())
    eventually(lambda: "mistyped is not a member" in cluster[1].log_text(), "it reports the mistake")
    assert cluster[0].member_roles() == {"node_0": "voter"}
