"""packaging/monitoring/ matches the nodes: its metrics exist, its alerts fire, and each is documented."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, Cluster, MakeCluster, eventually
from raft_harness.process import REPOSITORY
from raft_harness.skip_report import not_installed

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS
MONITORING = REPOSITORY / "packaging/monitoring"
RULES, DASHBOARD = MONITORING / "alerts.yml", MONITORING / "grafana.json"
MANUAL = (REPOSITORY / "docs/operations/monitoring.md").read_text()
ALERTS = re.findall(r"- alert: (\w+)", RULES.read_text())

# What node_exporter and Prometheus itself provide is not here.
METRIC = re.compile(r"\braft_[a-z_]+\b")


def _expressions(dashboard: Path) -> list[str]:
    panels = json.loads(dashboard.read_text())["panels"]
    return [target["expr"] for panel in panels for target in panel.get("targets", [])]


def test_alerts_and_dashboard_use_metrics_that_exist(shared_cluster: Cluster) -> None:
    leader = shared_cluster.wait_for_leader()
    leader.http.set_key("k", 1).ok()
    # Problems have metrics only while there are some.
    away = shared_cluster.others(leader)[0]
    away.kill()
    gone = f'raft_problem{{code="peer_unreachable",member="{away.node_id}"}}'
    eventually(lambda: gone in leader.metrics(), "the leader misses a follower")
    samples = {re.split(r"[ {]", name)[0] for name in leader.metrics()}
    expressions = [*_expressions(DASHBOARD), *re.findall(r"expr: (.*(?:\n {10}.*)*)", RULES.read_text())]
    assert len(expressions) > 30
    used = set().union(*(METRIC.findall(expression) for expression in expressions))
    assert not used - samples


def test_the_manual_says_what_to_do_for_each_alert() -> None:
    paragraphs = dict(re.findall(r"^### (Raft\w+)\n\n((?:.+\n)+)", MANUAL, re.MULTILINE))
    assert sorted(paragraphs) == sorted(ALERTS)
    assert not [name for name, text in paragraphs.items() if len(text) < 100]


def test_every_metric_is_in_the_manual(shared_cluster: Cluster) -> None:
    text = shared_cluster.wait_for_leader().http.get("/metrics").body.decode()
    names = re.findall(r"^# TYPE (\w+) ", text, re.MULTILINE)
    assert len(names) > 40
    assert not [name for name in names if f"`{name}`" not in MANUAL]


@pytest.mark.skipif(not shutil.which("promtool"), reason=not_installed(["promtool"]))
@pytest.mark.full
def test_promtool_accepts_the_metrics_and_the_alerts_fire(shared_cluster: Cluster) -> None:
    tested = re.findall(r"alertname: (\w+)", (MONITORING / "alerts_test.yml").read_text())
    assert sorted(tested) == sorted(ALERTS)
    for command in ("check config prometheus.yml", "test rules alerts_test.yml"):
        done = subprocess.run(["promtool", *command.split()], cwd=MONITORING, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
    metrics = shared_cluster.wait_for_leader().http.get("/metrics").body.decode()
    done = subprocess.run(["promtool", "check", "metrics"], input=metrics, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.full
def test_a_node_is_alive_without_a_leader_but_not_ready(stable_cluster: Cluster) -> None:
    cluster = stable_cluster
    leader = cluster.wait_for_leader()
    for node in cluster:
        assert node.http.get("/livez").ok() == {"status": "ok"}
        assert node.http.get("/readyz").ok()["leader_id"] == leader.node_id
    survivor, *rest = cluster
    for node in rest:
        node.kill()
    survivor.wait_without_leader()
    assert survivor.http.get("/livez").status == 200
    assert survivor.http.get("/readyz").code in ("no_leader", "timeout")


@pytest.mark.full
def test_slow_operations_are_logged_if_that_is_wanted(make_cluster: MakeCluster) -> None:
    # Below the default, but above a sync on a busy host, whose line would suppress that of the request.
    for limit, lines in (("750", 1), ("0", 0)):
        lonely = make_cluster(2, arguments=("--log-slow", limit))[0].start().wait_responding()
        assert lonely.http.get("/api/get/secret?timeout_ms=800").code == "no_leader"
        lonely.stop()
        assert lonely.log_text().count("a request took long") == lines
        assert "secret" not in lonely.log_text()
