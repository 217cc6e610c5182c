"""The dashboard of a cluster with replicated objects."""

import re
import threading
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from playwright.sync_api import Browser, expect
from raft_harness.browser import NARROW, TIMEOUT_MS, Dashboard
from raft_harness.browser_fixtures import OpenDashboard
from raft_harness.incident_diagram import assert_accessible, assert_fits
from raft_harness.ports import free_ports
from raft_py import RaftError, RaftNode
from raft_py.testing import RaftCluster

expect.set_options(timeout=TIMEOUT_MS)
LAPTOP = (1366, 768)
proceed = threading.Event()


class Tickets:
    def apply(self, seat: Any) -> Any:
        if seat == "fail":
            raise OSError("the <b>printer</b> is on fire")
        if seat == "hang":
            proceed.wait(60)
        return seat


class EditedTickets:
    version = 2

    def run_version(self, version: int) -> None:
        pass

    def apply(self, seat: Any) -> Any:
        return seat


def cells(page: Dashboard, name: str, node_id: str) -> Any:
    return page.find(f'[data-object="{name}"] [data-node="{node_id}"] td')


def assert_usable(page: Dashboard, name: str) -> None:
    for width, height in (LAPTOP, NARROW):
        page.page.set_viewport_size({"width": width, "height": height})
        assert_fits(page.page)
        assert_accessible(page.page)
        page.screenshot(f"objects-{name}-{width}", whole=True)


def test_it_shows_the_objects_and_the_keys(
    open_dashboard: OpenDashboard, raft_cluster: Callable[..., RaftCluster]
) -> None:
    node = raft_cluster(Tickets, shared={"more": Tickets}, size=1)[0]
    server: Any = SimpleNamespace(url=f"http://{node.address}/")
    page = open_dashboard(server, view="objects")
    for name in ("Tickets", "more"):
        healthy = ["Healthy", "1", "0 commands", re.compile("^[0-9a-f]{16}$")]
        expect(cells(page, name, node.node_id)).to_have_text(healthy)
    page.open_view("overview").wait_text("#objects", "Objects: Tickets (version 1), more (version 1)")
    expect(page.open_view("keys").find("#empty-title")).to_have_text("There are no keys")
    page.screenshot("objects-without-keys")
    page.find("#objects-instead a").click()

    with pytest.raises(RaftError):
        node.propose("fail", on="more", timeout=20)
    expect(cells(page, "more", node.node_id).first).to_contain_text(re.compile("^Halted.*<b>printer</b>"))
    expect(cells(page, "Tickets", node.node_id).first).to_have_text("Healthy")
    assert_usable(page, "halted")
    node.set("seat", 1, timeout=20)
    page.open_view("keys").find("#rows").get_by_text("seat").wait_for()
    assert page.find("#new-key").is_visible()


@pytest.mark.long
def test_it_shows_each_replica_during_a_deployment(browser: Browser) -> None:
    ports = dict(zip("abc", free_ports(3), strict=True))
    peers = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    objects = [{"tickets": Tickets()}, {"tickets": EditedTickets(), "new": Tickets()}, {"tickets": Tickets()}]
    a, b, c = (
        RaftNode(name, port, peers=peers, ephemeral=True, shared=shared, request_timeout=30)
        for (name, port), shared in zip(ports.items(), objects, strict=True)
    )
    with a, b, c:
        b.propose(1, on="tickets")
        page = Dashboard(browser, f"http://{a.address}/", theme="dark", view="objects")
        expect(page.find('[data-object="tickets"] .hint')).to_have_text(
            "Healthy on 3 of 3 members. Members run different code"
        )
        expect(cells(page, "tickets", "b").nth(1)).to_have_text("1 (supports 2)")
        expect(cells(page, "new", "a").first).to_contain_text("Missing")
        expect(cells(page, "new", "b").first).to_have_text("Not in use yet")
        c.stop()
        expect(cells(page, "tickets", "c").first).to_contain_text("Unknown")
        try:
            for command in ("hang", 2, 3):
                b.propose(command, on="tickets")
            expect(cells(page, "tickets", "a").first).to_contain_text("Not responding")
            expect(cells(page, "tickets", "a").nth(2)).to_have_text("3 commands")
            assert_usable(page, "deployment")
        finally:
            proceed.set()
        expect(cells(page, "tickets", "a")).to_contain_text(["Healthy", "1", "0 commands"])
        page.assert_clean()
        page.close()
