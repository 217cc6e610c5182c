"""The dashboard in a browser: operations on the cluster, and finding keys among many."""

import json
import os
import shlex
from pathlib import Path

from raft_harness import Cluster, JoiningNode, MakeCluster, eventually
from raft_harness.browser import NARROW, Dashboard
from raft_harness.browser_fixtures import MakeDashboardServer, OpenDashboard
from raft_harness.cli import raft_server, run
from raft_harness.incident_diagram import assert_accessible
from raft_harness.ports import free_ports
from raft_harness.process import server_binary

CLUSTER_ARGUMENTS = ("--election-timeout-min", "1000", "--election-timeout-max", "2000")
DASHBOARD_VIEW = "keys"
KEYS = int(os.environ.get("RAFT_DASHBOARD_KEYS", "3000"))


def choose(dashboard: Dashboard, operation: str, member: str = "", name: str = "", address: str = "") -> None:
    dashboard.page.get_by_role("radio", name=operation).check()
    if member:
        dashboard.find("#manage-member").select_option(member)
    if name:
        dashboard.find("#manage-name").fill(name)
        dashboard.find("#manage-address").fill(address)


def confirm(dashboard: Dashboard) -> None:
    dashboard.find("#manage-go").click()
    dashboard.page.get_by_role("button", name="Confirm").click()


def wait_for_result(dashboard: Dashboard, beginning: str) -> None:
    dashboard.wait_text("#manage-outcome:visible .title", beginning, whole=False)


def quorum_figures(dashboard: Dashboard) -> list[str]:
    """The voters, healthy voters, quorum and fault tolerance, before and after the change."""
    return [" ".join(row.split()) for row in dashboard.find("#manage-preview tbody tr").all_inner_texts()]


def commands(dashboard: Dashboard) -> list[str]:
    return dashboard.find(".command code").all_inner_texts()


def members(cluster: Cluster) -> list[str]:
    return [member["node_id"] for member in cluster.wait_for_leader().status()["members"]]


def test_transfer_snapshot_and_backup(
    shared_cluster: Cluster,
    open_dashboard: OpenDashboard,
    make_dashboard_server: MakeDashboardServer,
    tmp_path: Path,
) -> None:
    shared_cluster[0].http.set_key("saved", 1).ok()
    for number, server in enumerate([shared_cluster[0], make_dashboard_server(shared_cluster)]):
        old = shared_cluster.wait_for_leader()
        new = shared_cluster.others(old)[0]
        dashboard = open_dashboard(server).wait_health("ok")
        dashboard.find("#manage").click()
        choose(dashboard, "Transfer", new.node_id)
        dashboard.find("#manage-go").dblclick()
        assert dashboard.text("#manage-question") == f"Make {new.node_id} the leader?"
        dashboard.find("#manage-cancel").click()
        assert not any("api/transfer" in url for url in dashboard.requests), "nothing without a confirmation"
        confirm(dashboard)
        wait_for_result(dashboard, f"{new.node_id} leads term")
        assert shared_cluster.wait_for_leader() is new
        dashboard.wait_text("#fact-leader", new.node_id)
        choose(dashboard, "Snapshot")
        confirm(dashboard)
        wait_for_result(dashboard, "The snapshot ends at entry")
        assert new.status()["snapshot_index"] > 0
        choose(dashboard, "Backup")
        with dashboard.page.expect_download() as download:
            confirm(dashboard)
        download.value.save_as(tmp_path / "backup")
        data = tmp_path / f"restored{number}"
        done = raft_server("restore", tmp_path / "backup", "new", "127.0.0.1:7000", "--data-dir", data)
        assert done.code == 0, done.err
    shared_cluster[0].http.delete_key("saved").ok()


def test_members_change_after_a_preview(
    stable_cluster: Cluster, open_dashboard: OpenDashboard, make_dashboard_server: MakeDashboardServer
) -> None:
    leader = stable_cluster.wait_for_leader()
    lost, other = stable_cluster.others(leader)
    dashboard = open_dashboard(make_dashboard_server(stable_cluster), size=NARROW, theme="dark").wait_health(
        "ok"
    )
    dashboard.find("#manage").click()
    choose(dashboard, "Remove", other.node_id)
    assert quorum_figures(dashboard) == ["Now 3 3 2 1", "After 2 2 2 0"]
    dashboard.find("#manage-go").click()
    lost.kill()
    dashboard.wait_text("#manage-obstacle", "1 of the remaining 2 voters would be available", whole=False)
    assert dashboard.text("#manage-question") == "", "the question was about another majority"
    assert dashboard.find("#manage-go").get_attribute("aria-disabled") == "true"
    assert_accessible(dashboard.page)
    dashboard.screenshot("manage-refused")

    new = JoiningNode(stable_cluster, "node_3", free_ports(1)[0])
    choose(dashboard, "Replace", lost.node_id, new.node_id, new.address)
    assert quorum_figures(dashboard) == ["Now 3 2 2 0", "After 3 3 2 1"]
    confirm(dashboard)
    wait_for_result(dashboard, "Waiting until node_3 runs")
    assert shlex.split(commands(dashboard)[1])[:4] == ["raft-server", "node_3", str(new.port), "--join"]
    dashboard.screenshot("manage-replace")
    stable_cluster.nodes.remove(lost)
    stable_cluster.nodes.append(new.start())
    wait_for_result(dashboard, f"node_3 replaced {lost.node_id}")

    # The shell must not parse this name as an option, or execute any part of this address.
    address = "$(id)'`id`;*:9"
    choose(dashboard, "Add", name="-x", address=address)
    dashboard.find("#manage-learner").check()
    echo = ["bash", "-c", f'raft-server() {{ printf "%s\\n" "$@"; }}; {commands(dashboard)[0]}']
    assert run(echo).out.splitlines()[-3:] == ["--", "-x", address]
    choose(dashboard, "Add", name="-x", address=f"127.0.0.1:{free_ports(1)[0]}")
    confirm(dashboard)
    wait_for_result(dashboard, "-x is a learner")
    choose(dashboard, "Remove", "-x")
    done = run([server_binary(), *shlex.split(commands(dashboard)[0])[1:]])
    assert (done.code, "-x" in members(stable_cluster)) == (0, False), done.err
    choose(dashboard, "Remove", other.node_id)
    confirm(dashboard)
    wait_for_result(dashboard, f"{other.node_id} was removed")
    assert members(stable_cluster) == sorted([leader.node_id, "node_3"])


def test_the_page_of_a_removed_node_follows_the_cluster(
    stable_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    removed = stable_cluster.followers()[0]
    dashboard = open_dashboard(removed).wait_health("ok")
    dashboard.find("#manage").click()
    choose(dashboard, "Add", name="backup", address="127.0.0.1:9")
    assert shlex.split(commands(dashboard)[1])[-3:] == ["--", "backup", "9"], "the name is also a command"
    choose(dashboard, "Remove", removed.node_id)
    confirm(dashboard)
    choose(dashboard, "Snapshot")
    dashboard.wait_text(
        "#manage-obstacle", f"{removed.node_id} serves this page, and is not a member", whole=False
    )
    new = JoiningNode(stable_cluster, "node_3", free_ports(1)[0])
    stable_cluster.nodes.append(new.start())
    dashboard.page.get_by_text("All 3 members are up").wait_for(state="attached")


def test_keys_are_found_by_search_and_in_a_tree(
    shared_cluster: Cluster, open_dashboard: OpenDashboard
) -> None:
    http = shared_cluster.wait_for_leader().http
    names = [f"users/{n % 25:02}/Name-{n}" for n in range(KEYS)]
    for at in range(0, KEYS, 1000):
        http.post(
            "/api/txn", {"then": [{"set": {"key": name, "value": 1}} for name in names[at : at + 1000]]}
        ).ok()
    exact = b'{"b":1.0,"list":[12345678901234567890,{ },"a,\\"{"],"long":"' + b"x" * 2000 + b'"}'
    http.request("PUT", "/api/raw/users", exact, {"content-type": "application/json"}).ok()
    dashboard = open_dashboard(shared_cluster[0])

    def shows(expected: list[str], count: int) -> None:
        keys = "rows => rows.map(row => row.dataset.key)"
        eventually(
            lambda: dashboard.find("#rows > li").evaluate_all(keys) == expected, f"it shows {expected}", 30
        )
        assert dashboard.text("#count").replace("\u202f", "") == f"{count} keys"

    dashboard.page.get_by_role("radio", name="Tree").check()
    shows(["users", "users/"], KEYS + 1)
    dashboard.page.get_by_role("button", name="Format users").click()
    dashboard.wait_text(
        ".formatted", '{\n  "b": 1.0,\n  "list": [\n    12345678901234567890,\n    {},', whole=False
    )
    assert json.loads(dashboard.text(".formatted")) == json.loads(exact)
    assert_accessible(dashboard.page)
    dashboard.screenshot("tree", whole=True)
    dashboard.find("#rows").get_by_role("button", name="users/").click()
    shows([f"users/{n:02}/" for n in range(20)], KEYS)
    dashboard.find("#next").click()
    shows([f"users/{n}/" for n in range(20, 25)], KEYS)
    dashboard.find("#rows").get_by_role("button", name="24/").click()
    shows(sorted(name for name in names if name.startswith("users/24/"))[:20], KEYS // 25)
    dashboard.find("#path").get_by_role("button", name="All keys").click()
    shows(["users", "users/"], KEYS + 1)

    dashboard.page.get_by_role("radio", name="Search").check()
    dashboard.page.get_by_role("searchbox", name="Keys that contain").fill("name-29")
    found = sorted(name for name in names if "Name-29" in name)
    shows(found[:20], len(found))
    dashboard.find("#next").click()
    shows(found[20:40], len(found))
    dashboard.find("#prefix").fill("nowhere")
    dashboard.wait_text("#empty-title", "No key contains “nowhere”")
    # One request deletes at most 100,000 keys.
    for prefix in ("users/0", "users"):
        http.post("/api/delete", {"prefix": prefix}).ok()


def test_adding_a_voter_to_a_single_node_names_the_restart(
    make_cluster: MakeCluster, open_dashboard: OpenDashboard
) -> None:
    dashboard = open_dashboard(make_cluster(1).start()[0]).wait_health("ok")
    dashboard.find("#manage").click()
    address = f"127.0.0.1:{free_ports(1)[0]}"
    choose(dashboard, "Add", name="new", address=address)
    eventually(lambda: f"restart it with --join {address}" in dashboard.text("#manage-preview"), "it warns")
    confirm(dashboard)
    restart = f"restart node_0 with --join {address}"
    eventually(lambda: restart in dashboard.text("#manage-outcome"), "it names the restart")
