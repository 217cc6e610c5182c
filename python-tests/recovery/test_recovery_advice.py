"""Follows printed recovery advice, with the printed commands, until the cluster is healthy again."""

import re
import shlex
import shutil
from pathlib import Path

import pytest
from raft_harness import Cluster, JoiningNode, MakeCluster, Node, eventually
from raft_harness.cli import CommandResult, raft_server, run
from raft_harness.disk_images import write_and_settle
from raft_harness.ports import free_ports

pytestmark = pytest.mark.full


def advice(node: Node, code: str, pattern: str) -> re.Match[str]:
    """Waits until the node gives this advice."""

    def find() -> re.Match[str]:
        reasons = node.why()["reasons"]
        found = re.search(pattern, " ".join(reason["advice"] for reason in reasons if reason["code"] == code))
        assert found, reasons
        return found

    node.wait_responding()
    return eventually(find, f"{node} advises {pattern}", 30)


def printed(pattern: str, text: str) -> str:
    found = re.search(pattern, text)
    assert found, text
    return found[1]


def client(command: str, at: Node) -> None:
    done = raft_server(*shlex.split(command)[1:], env={"RAFT_ENDPOINTS": at.address})
    assert done.code == 0, done


def start_with(node: Node, command: list[str | Path]) -> None:
    node.command = lambda: command  # type: ignore[method-assign]
    node.start()


def join(node: Node, address: str) -> None:
    start_with(node, [*node.command()[:3], "--join", address])


def move_away(node: Node) -> Path:
    return node.data.rename(node.data.with_suffix(".old"))


def compare(*nodes: Node) -> CommandResult:
    return raft_server("recover", *(f"--data-dir={node.data}" for node in nodes))


def start_as_printed(cluster: Cluster, done: CommandResult) -> None:
    """Follows the output of `recover`."""
    assert done.code == 0, done
    if sole := re.search(r"the usual --peers, the others on empty data directories. (\w+) adds", done.out):
        for node in cluster.others(cluster.by_id(sole[1])):
            shutil.rmtree(node.data, ignore_errors=True)
        cluster.start()
        return
    for command, node_id in re.findall(r"(\S+ (node_\d) \d+ --peers .*)", done.out):
        start_with(cluster.by_id(node_id), [*shlex.split(command)])
    for node in cluster.others(*cluster.alive):
        shutil.rmtree(node.data, ignore_errors=True)
        join(node, printed(r"on empty directories with --join (\S+)\.", done.out))


def recover(cluster: Cluster, *nodes: Node) -> None:
    start_as_printed(cluster, run(shlex.split(printed(r"run:\n(.*)", compare(*nodes).out))))


def assert_recovered(cluster: Cluster, value: object = 0) -> None:
    def is_healthy() -> bool:
        for node in cluster:
            assert node.wait_responding().why()["reasons"] == []
            assert node.http.get_key("k").ok()["value"] == value
            roles = [member["role"] for member in node.http.get("/api/members").ok()["members"]]
            assert roles == ["voter"] * len(cluster)
        return True

    eventually(is_healthy, "all nodes vote and have the data", 40, interval=0.1)
    cluster[-1].set_eventually("after", 1)


@pytest.fixture
def filled(cluster: Cluster) -> Cluster:
    cluster[0].set_eventually("k", 0)
    cluster.wait_stored()
    return cluster


@pytest.mark.parametrize(("starts", "first_kept"), [(0, 0), (1, 0), (2, 2)])
def test_a_held_cluster_is_restored_from_images_of_different_ages(
    make_cluster: MakeCluster, starts: int, first_kept: int
) -> None:
    cluster = make_cluster(arguments=["--max-cluster-version=5"]).start()
    for n, node in enumerate(cluster):
        write_and_settle(cluster, n)
        node.take_disk_image()
    cluster.kill_all()
    for node in cluster:
        node.restore_disk_image()
    for start in range(starts):
        cluster[2].start().wait_responding()
        cluster[1].start()
        # At a later start, it may remember that node_0 was rolled back too.
        if start == 0:
            advice(cluster[1], "majority_lost", "Start node_0")
        cluster[0].start()
        for node in cluster:
            advice(node, "majority_lost", "Put their original .* raft-server recover")
            assert "--join" not in str(node.why())
        cluster[1].kill()
        for node in cluster.alive:
            advice(node, "peer_unreachable", "node_1")
            assert "--join" not in str(node.why())
        cluster.kill_all()
    report = compare(*cluster).out
    assert "unable to vote: node_0, node_1." in report
    assert "MAY BE LOST" in report
    assert "nothing is lost" not in report
    assert "start the nodes without --max-cluster-version" in report
    cluster.arguments = []
    recover(cluster, *cluster.nodes[first_kept:])
    assert_recovered(cluster, 2)


def test_recover_says_which_majority_to_start(cluster: Cluster) -> None:
    write_and_settle(cluster, 0)
    cluster[1].take_disk_image()
    write_and_settle(cluster, 1)
    cluster.kill_all()
    assert "start them instead, and nothing is lost" in compare(*cluster).out
    forced = raft_server("recover", "--force", *(f"--data-dir={node.data}" for node in cluster))
    assert "--force replaces their cluster" in forced.out
    cluster[1].restore_disk_image()
    assert "start node_0, node_2 first, then the rest" in compare(*cluster).out
    cluster[0].start()
    cluster[2].start().wait_healthy()
    assert_recovered(cluster.start(), 1)


def test_recover_with_two_histories(filled: Cluster) -> None:
    filled.kill_all()
    for node in filled:
        node.take_disk_image()
    write_and_settle(filled.start(), "first")
    filled.kill_all()
    for node in filled.nodes[:2]:
        node.restore_disk_image()
        node.start()
    write_and_settle(filled, "second")
    filled.kill_all()
    assert "give only that member's directory" in compare(*filled).one_line_error()
    recover(filled, filled[2])
    assert_recovered(filled, "first")


@pytest.mark.parametrize("has_originals", [True, False])
def test_a_majority_is_wiped(filled: Cluster, has_originals: bool) -> None:
    filled.kill_all()
    originals = {node: move_away(node) for node in filled.nodes[1:]}
    for node in filled:
        node.start()
    advice(filled[0], "majority_lost", "Put their original data directories back.* raft-server recover")
    if has_originals:
        for node, original in originals.items():
            node.kill()
            node.wipe()
            original.rename(node.data)
            node.start()
    else:
        filled.kill_all()
        assert "Leave this directory out" in compare(*filled).one_line_error()
        recover(filled, filled[0])
    assert_recovered(filled)


def test_a_wiped_member_needs_the_missing_one(filled: Cluster) -> None:
    filled.kill_all()
    filled[2].wipe()
    filled[2].start()
    filled.by_id(advice(filled[0].start(), "majority_lost", r"Start (\w+):")[1]).start()
    assert_recovered(filled)


def test_a_member_of_the_old_cluster_returns_after_a_recovery(filled: Cluster) -> None:
    filled.kill_all()
    late = filled.nodes.pop()
    recover(filled, filled[0])
    assert_recovered(filled)
    filled.nodes.append(late)
    advice(late.start(), "separate_cluster", "To keep the new cluster, .* aside, and start it again")
    late.kill()
    move_away(late)
    address = advice(late.start(), "not_added", r"restart it with --join (\S+) instead")[1]
    late.kill()
    join(late, address)
    assert_recovered(filled)


def test_a_removed_node_is_added_again(filled: Cluster) -> None:
    client("raft-server client members remove node_2", filled[0])
    client(advice(filled[2], "removed", "`(.*)`")[1], filled[0])
    assert_recovered(filled)


def test_a_lost_host_is_replaced(filled: Cluster) -> None:
    filled.nodes.pop().kill()
    command = advice(filled[0], "peer_unreachable", "(raft-server client members replace .*) NEW_NAME")[1]
    new = Node(filled, "node_3", free_ports(1)[0])
    filled.nodes.append(new)
    arguments = [*command.split()[1:], new.node_id, new.address, "--timeout", "3000"]
    waiting = raft_server(*arguments, "--endpoints", filled[0].address)
    start_with(new, [*shlex.split(printed(r"start it:\n(.*)", waiting.err))])
    assert_recovered(filled)


def test_a_new_host_has_the_name_of_a_lost_one(filled: Cluster) -> None:
    filled[2].kill()
    filled[2].wipe()
    new = filled.nodes[2] = JoiningNode(filled, "node_2", free_ports(1)[0])
    replace = advice(new.start(), "not_added", r"a name of its own.* (--replace \w+)")[1]
    new.kill()
    new = filled.nodes[2] = JoiningNode(filled, "node_3", new.port)
    start_with(new, [*new.command(), *replace.split()])
    assert_recovered(filled)


def test_a_member_that_never_started_is_removed(filled: Cluster) -> None:
    client(f"raft-server client members add node_3 127.0.0.1:{free_ports(1)[0]} --learner", filled[0])
    client(advice(filled[0], "peer_unreachable", r"raft-server client members remove \w+")[0], filled[0])
    assert_recovered(filled)


def test_the_peer_lists_differ(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    last = cluster.nodes.pop()
    cluster[1].start()
    cluster.nodes.append(last)
    advice(cluster[0].start(), "unwelcome", "Start all nodes with the same --peers")
    cluster[1].kill()
    cluster.start()[0].set_eventually("k", 0)
    assert_recovered(cluster)


def start_corrupt(node: Node, files: str) -> str:
    """Corrupts these files, and returns the node's error message."""
    node.kill()
    for path in node.data.glob(files):
        with path.open("r+b") as file:
            file.write(b"corrupt!" * 4)
    done = run(node.command(), node.cluster.directory)
    assert done.code != 0, done
    return done.err


@pytest.mark.parametrize("files", ["log-*1", "identity", "snapshot-*"])
def test_a_member_with_a_corrupt_file_is_replaced(filled: Cluster, files: str) -> None:
    if files == "snapshot-*":
        # A node depends on its snapshot only if it lacks the log before it, as after receiving one.
        for _ in range(2):
            client("raft-server client snapshot", filled[0])
        for node in filled:
            eventually(lambda node=node: node.status()["first_log_index"] > 1, "it has compacted its log")
        filled[2].kill()
        filled[2].wipe()
        assert_recovered(filled.start())
    assert "move the directory away and let the cluster replace" in start_corrupt(filled[2], files)
    move_away(filled[2])
    assert_recovered(filled.start())


def test_the_only_member_is_restored_and_grows(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1).start()
    node, backup = cluster[0], tmp_path / "backup"
    node.set_eventually("k", 0)
    client(f"raft-server backup --output {backup}", node)
    assert "move the directory away and run raft-server restore" in start_corrupt(node, "log-*1")
    move_away(node)
    cluster.nodes += [Node(cluster, f"node_{n}", port) for n, port in enumerate(free_ports(2), 1)]
    done = raft_server("restore", backup, node.node_id, node.address, "--data-dir", node.data)
    assert "Start all nodes with the usual --peers, the others on empty data directories" in done.out
    start_with(node, [*shlex.split(printed("alone instead: (.*)", done.out))])
    node.wait_healthy().kill()
    del node.command
    assert_recovered(cluster.start())
    node.kill()
    assert_recovered(cluster.start())
