"""The dashboard of a cluster with a custom state machine."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from raft_harness.browser_fixtures import OpenDashboard
from raft_py.testing import RaftCluster


class Tickets:
    def apply(self, seat: int) -> int:
        return seat


def test_it_names_the_objects_and_shows_the_keys(
    open_dashboard: OpenDashboard, raft_cluster: Callable[..., RaftCluster]
) -> None:
    cluster = raft_cluster(Tickets, shared={"more": Tickets}, size=1)
    cluster[0].set("seat", 1, timeout=20)
    node: Any = SimpleNamespace(url=f"http://{cluster[0].address}/")
    page = open_dashboard(node)
    page.wait_text("#objects", "Objects: Tickets (version 1), more (version 1)")
    page.wait_text("#fact-keys", "1")
    page.open_view("keys").find("#rows").get_by_text("seat").wait_for()
    assert page.find("#use").is_visible()
