"""Disaster recovery after quorum loss: `raft-server recover` on the directories of real clusters."""

import json
import os
import re
import shutil
from pathlib import Path
from typing import Any

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, Cluster, JoiningNode, MakeCluster, Node, eventually
from raft_harness.cli import CommandResult, raft_server
from raft_harness.ports import free_ports


def recover(*nodes: Node, options: tuple[str, ...] = (), code: int = 0) -> CommandResult:
    directories = [word for node in nodes for word in ("--data-dir", str(node.data))]
    done = raft_server("recover", *directories, *options)
    assert done.code == code, done
    return done


def account(*nodes: Node, options: tuple[str, ...] = ()) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(recover(*nodes, options=("--output", "json", *options)).out)
    return found


def peers(cluster: Cluster) -> tuple[str, str]:
    return "--peers", cluster.peers


def fill(node: Node, count: int, start: int = 0) -> dict[str, str]:
    written = {f"k/{n}": f"value {n}" for n in range(start, start + count)}
    for key, value in written.items():
        node.http.set_key(key, value).ok()
    return written


def members(node: Node) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = node.http.get("/api/members").ok()["members"]
    return found


def files(directory: Path) -> dict[Path, bytes]:
    """All its files except the lock file, which records the last process that opened it."""
    return {
        path: path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != "lock"
    }


def cluster_id(node: Node) -> str:
    found: str = node.status()["cluster_id"]
    return found


def test_one_of_three_continues_alone(stable_cluster: Cluster) -> None:
    """All of the survivor's data is kept, and nothing changes until the plan was shown and confirmed."""
    old = stable_cluster
    written = fill(old[0], 150)
    old.wait_stored()
    before = cluster_id(old[0])
    last = old[0].status()["last_log_index"]
    old.kill_all()
    old[1].wipe()

    survivor = old[0]
    bytes_before = files(survivor.data)
    shown = recover(survivor).out
    assert f"Cluster {before} of 3 members." in shown
    assert "These are not a quorum. Missing: node_1, node_2." in shown
    assert f"keeps all its entries, 1 to {last}." in shown
    assert re.search(rf"MAY BE LOST: .* acknowledged after entry {last}, which was written at 20", shown)
    assert "Nothing was changed." in shown
    told = account(survivor)
    assert (told["cluster_id"], told["missing"], told["founded"]) == (before, ["node_1", "node_2"], None)
    assert told["survivors"][0]["last_log_index"] == last
    assert files(survivor.data) == bytes_before

    new = Cluster(old.directory, 1, env=LONG_REQUEST_TIMEOUT)
    recover(survivor, options=peers(new))
    assert files(survivor.data) == bytes_before, "not without --yes"
    done = recover(survivor, options=(*peers(new), "--yes"))
    found = re.search(r"Made the new cluster ([0-9a-f]{32})", done.out)
    assert found, done.out
    kept = survivor.data / f"replaced-{found[1]}"
    assert {path.name for path in kept.iterdir()} >= {"identity", "log-00000000000000000001"}
    with new:
        node = new.start()[0]
        assert cluster_id(node) == found[1] != before
        assert node.store() == written
        fill(node, 10, start=150)
        node.kill()
        node.start().wait_healthy()
        eventually(lambda: len(node.store()) == 160, "all is there after a restart")


@pytest.mark.full
def test_the_name_of_a_directory_need_not_be_utf_8(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = make_cluster(1).start()[0]
    backup, directory = tmp_path / "backup", tmp_path / os.fsdecode(b"caf\xe9")
    assert raft_server("backup", "--endpoints", node.address, "--output", backup).code == 0
    options = "--data-dir", directory, "--output", "json"
    restored = json.loads(raft_server("restore", backup, "a", node.address, *options).out)
    (survivor,) = json.loads(raft_server("recover", *options).out)["survivors"]
    assert restored["data_dir"] == survivor["data_dir"] == f"{tmp_path}/caf\N{REPLACEMENT CHARACTER}"


@pytest.mark.full
def test_the_better_log_of_two_out_of_five(make_cluster: MakeCluster) -> None:
    """One survivor has missed the last writes, so both start with the other's log.

    Members of the old cluster that return are rejected.
    """
    old = make_cluster(5).start()
    written = fill(old[0], 40)
    old.wait_stored()
    old[4].kill()
    leader = eventually(old.leader, "four follow one leader")
    written |= fill(leader, 60, start=40)
    old.wait_stored()
    old.kill_all()
    for node in old.nodes[:3]:
        node.wipe()

    told = account(old[4], old[3])
    assert (told["chosen"], told["majority"]) == ("node_3", False)
    better, worse = told["survivors"]
    assert better["last_log_index"] >= worse["last_log_index"] + 60
    assert worse["discarded_entries"] == 0
    new = Cluster(old.directory, 5)
    new.nodes = new.nodes[3:]
    done = account(old[4], old[3], options=(*peers(new), "--yes"))
    assert done["founded"]["last_index"] == better["last_log_index"] + 1, "the revision bump follows"
    with new:
        new.start()
        assert new.assert_stores_equal() == written
        assert {cluster_id(node) for node in new} == {done["founded"]["cluster_id"]}
        new[0].set_eventually("more", "of it")
        new[1].kill()
        new[1].start().wait_healthy()
        assert len(new.assert_stores_equal()) == 101
        # The same member as it was in the old cluster.
        new[1].kill()
        kept = new[1].data / f"replaced-{done['founded']['cluster_id']}"
        before = kept.rename(old.directory / "before")
        new[1].wipe()
        before.rename(new[1].data)
        new[1].start().wait_responding()
        eventually(lambda: "cluster" in str(new[1].why()), "it is told that it is of another cluster")
        print(new[1].why())
        assert not new[1].is_healthy()
        assert cluster_id(new[1]) == told["cluster_id"]


@pytest.mark.full
def test_hosts_that_contacted_the_old_cluster_join_the_new_one(make_cluster: MakeCluster) -> None:
    """The others were started with empty directories before `recover` was run."""
    old = make_cluster(3).start()
    written = fill(old[0], 10)
    old.wait_stored()
    old.kill_all()
    for node in old.nodes[1:]:
        node.wipe()
    for node in old:
        node.start().wait_responding()
    eventually(
        lambda: all("wiped" in node.problem_codes() for node in old.nodes[1:]), "they hear of their old disks"
    )
    (reason,) = (found for found in old[0].why()["reasons"] if found["code"] == "majority_lost")
    assert reason["detail"] == "node_1, node_2 lost all data, and the other voters do not form a quorum"
    assert "raft-server recover" in reason["advice"]
    old.kill_all()

    new = Cluster(old.directory, 1)
    recover(old[0], options=(*peers(new), "--yes"))
    with new:
        new.start()
        for node in old.nodes[1:]:
            joining = JoiningNode(new, node.node_id, free_ports(1)[0])
            joining.start()
            new.nodes.append(joining)
            joining.wait_healthy()
        new[0].stop()
        new.start()
        eventually(lambda: {m["role"] for m in members(new[0])} == {"voter"}, "all of them vote")
        assert len(members(new[0])) == 3
        assert new.assert_stores_equal() == written
        assert new[0].why()["reasons"] == []
        # Any two of them form a quorum.
        new[0].kill()
        eventually(new.leader, "another leads")


@pytest.mark.full
def test_old_data_does_not_join_the_new_cluster(make_cluster: MakeCluster) -> None:
    """It reports that the directory must be removed, and joins once that is done."""
    old = make_cluster(3).start()
    fill(old[0], 5)
    old.wait_stored()
    old.kill_all()
    new = Cluster(old.directory, 1)
    recover(old[0], options=(*peers(new), "--yes"))
    with new:
        new.start()
        back = JoiningNode(new, "node_1", free_ports(1)[0])
        before = files(back.data)
        back.start()
        assert back.process is not None
        assert back.process.wait() == 1
        assert "raft-data/node_1 away and start again" in back.log_text()
        assert before.keys() <= files(back.data).keys()
        back.wipe()
        back.start()
        back.wait_healthy()
        new.nodes.append(back)
        new[0].stop()
        new.start()
        eventually(lambda: [m["role"] for m in members(new[0])] == ["voter"] * 2, "it is a member")
        # A member of a live cluster stays in it, whatever --join points to.
        back.kill()
        moved = JoiningNode(make_cluster(1).start(), back.node_id, back.port)
        back.data.rename(moved.data)
        with moved.cluster:
            moved.start()
            moved.cluster.nodes.append(moved)
            moved.wait_healthy()
            assert cluster_id(moved) == cluster_id(new[0]) != cluster_id(moved.cluster[0])


@pytest.mark.full
def test_what_is_refused(make_cluster: MakeCluster, tmp_path: Path) -> None:
    one, other = make_cluster(3).start(), make_cluster(1).start()
    fill(one[0], 5)
    one.wait_stored()
    fill(other[0], 5)
    assert "in use by process" in recover(one[0], code=2).one_line_error()
    one.kill_all()
    other.kill_all()
    assert "belong to different clusters" in recover(one[0], other[0], code=2).one_line_error()
    one_list = ("--peers", f"node_0={one[0].address}", "--yes")

    majority = recover(one[0], one[1], options=one_list, code=2)
    assert "2 of the cluster's 3 members are here, which is a majority: start them" in majority.err
    stranger = ("--peers", f"node_0={one[0].address},node_7={one[1].address}", "--yes")
    assert "--peers names node_7, but no --data-dir" in recover(one[0], options=stranger, code=2).err
    assert "--peers" in recover(one[0], options=("--yes",), code=2).one_line_error()
    assert "not a data directory" in raft_server("recover", "--data-dir", tmp_path).one_line_error()
    copy = Node(one, "copy", 1)
    shutil.copytree(one[0].data, copy.data)
    assert "both directories of node_0" in recover(one[0], copy, code=2).one_line_error()

    segment = one[0].data / f"log-{1:020}"
    log = bytearray(segment.read_bytes())
    log[log.index(b"value 2")] ^= 1
    segment.write_bytes(log)
    before = files(one[0].data)
    refused = recover(one[0], options=one_list, code=2).one_line_error()
    assert segment.name in refused
    assert "leave its directory out" in refused
    assert files(one[0].data) == before


@pytest.mark.full
def test_without_a_majority_why_points_to_recover(make_cluster: MakeCluster) -> None:
    """`members replace` needs a leader."""
    cluster = make_cluster(3).start()
    left = cluster.wait_for_leader()

    def advice() -> str:
        return " ".join(reason["advice"] for reason in left.why()["reasons"])

    first, second = cluster.others(left)
    first.kill()
    eventually(lambda: "members replace" in advice(), "it advises to replace the member")
    second.kill()
    eventually(lambda: "raft-server recover" in advice(), "it advises to recover")
    assert "members replace" not in advice()
