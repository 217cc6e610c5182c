"""The alerts in a real Prometheus: none fires in a healthy cluster, and each fires for its cause.

RAFT_ALERTS_SECONDS sets for how long the healthy cluster is watched (20; 1800 for the full proof). In half an
hour, the rules are as they ship. In less, their periods are shorter.
"""

import json
import os
import re
import shutil
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from raft_harness import Cluster, Http, MakeCluster, Unreachable, eventually
from raft_harness.alert_triggers import HAS_RAFT_PY, TRIGGERS, AlertClusters
from raft_harness.load import Load
from raft_harness.prometheus import RULES, Prometheus, speed_up_rules
from raft_harness.skip_report import not_installed

SECONDS = float(os.environ.get("RAFT_ALERTS_SECONDS", "20"))
IS_FULL = SECONDS >= 1800
DASHBOARD = RULES.with_name("grafana.json")
ALERTS = re.findall(r"- alert: (\w+)", RULES.read_text())
needs_prometheus = pytest.mark.skipif(not shutil.which("prometheus"), reason=not_installed(["prometheus"]))


def _dashboard() -> Iterator[tuple[str, str]]:
    """The panels of the Grafana dashboard with their queries, as Grafana sends them."""
    for panel in json.loads(DASHBOARD.read_text())["panels"]:
        for target in panel.get("targets", []):
            query = target["expr"].replace("$instance", ".*").replace("$__rate_interval", "1m")
            yield panel["title"], query


class _BackgroundTraffic(threading.Thread):
    """Background traffic besides the writers: a load balancer, a reader and an observer."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.over = threading.Event()
        self._doors = [Http(node.host, node.port, 5) for node in cluster]

    def run(self) -> None:
        while not self.over.wait(1):
            for door in self._doors:
                for path in ("/readyz", "/api/status", "/api/state_machine?limit=100", "/api/why"):
                    try:
                        door.get(path)
                    except Unreachable:
                        break


def _rolling_restart(cluster: Cluster) -> None:
    """A rolling restart, as in an upgrade."""
    for node in cluster:
        assert node.stop() == 0
        node.start()
        eventually(lambda node=node: _is_ready(node.http), f"{node} is ready")  # type: ignore[misc]


def _is_ready(http: Http) -> bool:
    try:
        return http.get("/readyz").status == 200
    except Unreachable:
        return False


@needs_prometheus
@pytest.mark.deadline(int(120 + 1.2 * SECONDS))
@pytest.mark.long
def test_a_healthy_cluster_raises_no_alert(
    make_cluster: MakeCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = make_cluster().start()
    shipped = RULES.read_text()
    rules, interval = (shipped, 15.0) if IS_FULL else (speed_up_rules(shipped, 10, patience=6), 0.5)
    callers = _BackgroundTraffic(cluster)
    with (
        Prometheus(tmp_path / "prometheus", rules, interval).watch(("http", cluster)) as prometheus,
        Load(cluster.nodes, pace=0.02) as load,
    ):
        callers.start()
        time.sleep(SECONDS / 2)  # this duration is what is tested
        _rolling_restart(cluster)
        time.sleep(max(0.0, SECONDS - (time.monotonic() - prometheus.begun)))
        callers.over.set()
        fired, pending = prometheus.alerts("firing"), prometheus.alerts("pending")
        empty = {title for title, expression in _dashboard() if not prometheus.query(expression)}
    with capsys.disabled():
        print(f"\n{SECONDS:.0f} s, {load.acked:,} writes, a rolling restart. Fired: {fired or 'nothing'}")
        for alert, seconds in sorted(pending.items()):
            print(f"  {alert} was about to for {seconds:.0f} s in total")
    # A busy host can really be slow for a few seconds.
    of_machine: tuple[str, ...] = () if IS_FULL else ("RaftSlowDisk", "RaftSlowWrites", "RaftBusy")
    assert not [alert for alert in fired if not alert.startswith(of_machine)]
    assert empty <= {"Next certificate expires in", "What is wrong"}, "without TLS and problems"


def test_each_alert_has_a_cause() -> None:
    assert sorted(TRIGGERS) == sorted(ALERTS)


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AlertClusters]:
    """Clusters that Prometheus watches, with periods that are 60 times shorter."""
    directory = tmp_path_factory.mktemp("causes")
    made = AlertClusters(directory)
    try:
        for cluster in made.clusters:
            cluster.start()
        plain = [node for cluster in made.clusters if cluster is not made.secure for node in cluster]
        with made.prometheus.watch(("http", plain), ("https", made.secure), extra=[made.old.address]):
            yield made
    finally:
        made.close()


@needs_prometheus
@pytest.mark.long
@pytest.mark.deadline(300)
@pytest.mark.parametrize("alert", TRIGGERS)
def test_each_alert_fires_for_its_cause(scene: AlertClusters, alert: str) -> None:
    if alert in ("RaftNodeFailed", "RaftMachineHangs") and not HAS_RAFT_PY:
        pytest.skip("raft_py is not installed")
    eventually(lambda: not scene.prometheus.fires(alert), f"{alert} is silent before", 90, 0.2)
    cause = TRIGGERS[alert](scene)
    try:

        def fires() -> bool:
            next(cause)
            return scene.prometheus.fires(alert)

        eventually(fires, f"{alert} fires", 90, 0.1)
    finally:
        cause.close()
        scene.recover()
