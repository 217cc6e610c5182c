#!/usr/bin/env python3
"""Takes the documentation's screenshots of the dashboard, docs/images/*.png, with the release binary.

target/venv/bin/python python-tests/regenerate_images.py

It needs Chromium and root, because it uses the documented ports in a network namespace.
"""

import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from raft_harness import Cluster, eventually
from raft_harness.browser import Dashboard, DashboardServer, chromium
from raft_harness.cluster import Node
from raft_harness.namespaces import NamespaceCluster, inside
from raft_harness.process import REPOSITORY

IMAGES = REPOSITORY / "docs/images"
# A busy host must not cause a spurious election.
TIMEOUTS = ("--election-timeout-min", "400", "--election-timeout-max", "600")
INSIDE = "--inside"
STORE: dict[str, Any] = {
    "app/icon": {"$base64": "iVBORw0KGgo="},
    "app/limits": {"cpu": 2, "rate": 0.5, "tier": "standard"},
    "app/name": "Raft you can embed",
    "app/regions": ["eu-north", "us-east"],
    "features/dark-mode": True,
    "jobs/total": 1824,
    "users/1": {"name": "Ada", "admin": True},
}


class DefaultPortsCluster(Cluster):
    """A cluster on the documented ports."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [Node(self, f"node_{n}", 12000 + n) for n in range(size)]


def capture_dashboard() -> None:
    """Captures a healthy cluster, with a JSON value in the editor."""
    with tempfile.TemporaryDirectory() as directory, DefaultPortsCluster(Path(directory)) as cluster:
        cluster.start().wait_for_leader()
        for key, value in STORE.items():
            cluster[0].http.set_key(key, value).ok()
        cluster[0].http.post("/api/set", {"key": "sessions/ada", "value": "web-1", "ttl_ms": 3_600_000}).ok()
        with chromium() as browser:
            dashboard = Dashboard(browser, f"http://{cluster[0].address}/", theme="dark").wait_health("ok")
            dashboard.submit("get", "app/limits")
            dashboard.find("#format-json").click()
            dashboard.row("sessions/ada").wait_for()
            path = dashboard.screenshot("dashboard-dark", whole=True, directory=IMAGES)
            print(f"wrote {path}, {path.stat().st_size // 1024} KiB")
            dashboard.close()


def write(cluster: Cluster, seconds: float) -> None:
    """Generates load, so that the diagram's curves are not flat."""
    leader = cluster.wait_for_leader()
    start = time.monotonic()
    while (elapsed := time.monotonic() - start) < seconds:
        leader.http.set_key("n", 0).ok()
        time.sleep(0.02 if elapsed // 10 == 1 else 0.04)


def capture_election() -> None:
    """Captures the incident diagram in both themes, for a partitioned leader with an uncommitted write."""
    with (
        tempfile.TemporaryDirectory() as directory,
        NamespaceCluster(Path(directory), 3, TIMEOUTS) as cluster,
    ):
        write(cluster.start(), 28)
        alone = DashboardServer(cluster, Path(directory) / "dashboard.log")
        with inside(cluster.hub), chromium() as browser:
            try:
                dashboard = Dashboard(browser, alone.start().url, view="history").wait_health("ok")
                old = cluster.wait_for_leader()
                for key, value in (("x", 1), ("y", 2), ("x", 3)):
                    old.http.set_key(key, value).ok()
                time.sleep(0.3)
                cluster.isolate(old)
                old.http.post("/api/set?timeout_ms=100", {"key": "x", "value": 9})
                new = eventually(lambda: None if (node := cluster.leader()) is old else node, "a new leader")
                for key, value in (("y", 4), ("z", 5)):
                    new.http.set_key(key, value).ok()
                time.sleep(2)
                cluster.heal()
                dashboard.find(".logs .undone").wait_for(timeout=60_000)
                time.sleep(3)
                for theme in ("light", "dark"):
                    dashboard.page.emulate_media(color_scheme="dark" if theme == "dark" else "light")
                    dashboard.find("#happened").screenshot(path=IMAGES / f"picture-{theme}.png")
            finally:
                alone.kill()


if __name__ == "__main__":
    if INSIDE in sys.argv:
        capture_dashboard()
        capture_election()
    else:
        script = f'ip link set lo up && exec "$0" "$1" {INSIDE}'
        command = ["unshare", "--net", "sh", "-c", script, sys.executable, __file__]
        sys.exit(subprocess.run(command, check=False).returncode)
