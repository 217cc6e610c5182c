"""The CLI accepts what users of similar tools type."""

import json
from pathlib import Path

import pytest
from raft_harness.cli import raft_server, run, run_client
from raft_harness.cluster import Cluster
from raft_harness.process import server_binary

CLUSTER_ARGUMENTS = ["--election-timeout-min", "1s", "--election-timeout-max", "2s"]


def client(endpoints: str, *words: str, stdin: str = "") -> str:
    done = run_client(endpoints, *words, stdin=stdin)
    assert done.code == 0, done
    return done.out


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("clsuter --nodes 3", "'raft-server cluster'"),
        ("status", "'raft-server client status'"),
        ("stauts", "'raft-server client status'"),
        ("put name 1", "'raft-server client put'"),
        ("version", "'raft-server --version'"),
        ("serve", "--single"),
        ("frobnicate", "unknown command"),
        ("member list", "'raft-server client member'"),
        ("snapshot save file", "'raft-server backup'"),
        ("client snapshot save file", "'raft-server backup'"),
        ("client backup", "'raft-server backup'"),
        ("client SET a 1", "'set'"),
        ("client --cacert ca.crt keys", "'--tls-ca'"),
        ("client get k -w json", "'--output'"),
        ("client move-leader n", "'transfer'"),
        ("client flushall", "'delete --all'"),
        ("node_0", "<PORT>"),
        ("clusters 99999", "1 to 65535"),
        ("backup --timeout 2h", "1ms to 1h"),
        ("client keys --timeout 1us", "milliseconds"),
    ],
)
def test_usage_errors_name_the_right_form(line: str, advice: str, tmp_path: Path) -> None:
    assert advice in raft_server(*line.split(), directory=tmp_path).one_line_error()


def test_aliases_and_raw_values(shared_cluster: Cluster) -> None:
    endpoints = shared_cluster.endpoints
    for value in ("", "é", "two\nlines\n"):
        client(endpoints, "put", "k", "-", stdin=value)
        assert client(endpoints, "get", "k", "--raw") == value
    assert json.loads(client(endpoints, "ls", "-o", "json")) == {"keys": ["k"]}
    assert "deleted" in client(endpoints, "rm", "k")
    assert client(endpoints, "member", "list") == client(endpoints, "members")


@pytest.mark.full
def test_status_shows_all_members(shared_cluster: Cluster) -> None:
    endpoint = shared_cluster[0].address
    rows = client(endpoint, "status").split("\n\n")[0].splitlines()[1:]
    assert [row.split()[0] for row in rows] == [node.node_id for node in shared_cluster]
    status = json.loads(client(endpoint, "status", "-o", "json"))
    assert (len(status["nodes"]), len(status["other_members"])) == (1, 2)


@pytest.mark.full
def test_a_transfer_is_no_failure_after_both_leaders_restart(stable_cluster: Cluster) -> None:
    old, new = stable_cluster.wait_for_leader(), stable_cluster.followers()[0]
    term = json.loads(client(stable_cluster.endpoints, "transfer", new.node_id, "-o", "json"))["term"]
    client(stable_cluster.endpoints, "set", "a", "1")
    for node in (old, new):
        node.stop()
        node.start().wait_healthy()
    outages = json.loads(client(stable_cluster.endpoints, "history", "-o", "json"))["outages"]
    (cause,) = (outage["cause"] for outage in outages if outage["term"] == term)
    assert cause in ("handed over", "was stopped")


def test_the_json_status_has_every_field_that_the_nodes_send(shared_cluster: Cluster) -> None:
    printed = json.loads(client(shared_cluster[0].address, "status", "--output", "json"))
    status, sent = printed["nodes"][0]["status"], shared_cluster[0].status()
    # Problems may come and go on a busy host.
    assert status.keys() >= sent.keys() - {"problems"}
    for view in [*printed["nodes"], *printed["other_members"]]:
        assert "error" in view or view["status"]["readiness"].keys() == sent["readiness"].keys()


@pytest.mark.full
def test_a_node_says_why_it_cannot_start_its_thread() -> None:
    command = [server_binary(), "solo", "12000", "--single", "--ephemeral"]
    done = run(command, env={"RUST_MIN_STACK": str(2**60)})
    assert (done.code, "cannot start a thread" in done.err) == (1, True), done.err
