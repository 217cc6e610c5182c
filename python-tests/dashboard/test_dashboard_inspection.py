"""The dashboard's pages of an object's data, and its SQL form."""

from types import SimpleNamespace

import pytest
from playwright.sync_api import expect
from raft_harness.browser import NARROW, TIMEOUT_MS, WIDE, Dashboard
from raft_harness.incident_diagram import assert_accessible, assert_fits
from raft_harness.object_cluster import ObjectCluster
from raft_harness.python_binding import solo
from raft_py import RaftError, latest, replicated
from raft_py.database import Database

expect.set_options(timeout=TIMEOUT_MS)
MARKUP = "<img src=x onerror=alert(1)>&path=#"


class Shop:
    def __init__(self):
        self.sold = 0
        self.orders = {MARKUP: [MARKUP], **{f"order-{n}": {"buyer": "ann", "seats": [n]} for n in range(60)}}

    @replicated
    def halt(self):
        raise OSError("the printer has failed")


class Ledger(Database):
    tables = f"""
        CREATE TABLE payments (id, name, [{MARKUP}]);
        WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 60)
        INSERT INTO payments SELECT i, nullif('user ' || i, 'user 2'), '{MARKUP}' FROM n
    """


class Notes(Database):
    tables = "CREATE TABLE notes (body, author)"

    @replicated
    def write(self, body):
        self.db.execute("DELETE FROM notes")
        self.db.execute("INSERT INTO notes VALUES (?, 'ann')", (body,))


@pytest.fixture(scope="module")
def server():
    with solo(shared={"shop": Shop(), "ledger": Ledger()}) as node:
        yield SimpleNamespace(url=f"http://{node.address}/")


def press(page, name, role="link"):
    """Reaches a control with the Tab key, and activates it."""
    control = page.page.get_by_role(role, name=name, exact=True).element_handle()
    for _ in range(100):
        if control.evaluate("it => it === document.activeElement"):
            return page.page.keyboard.press("Enter")
        is_ahead = control.evaluate("it => document.activeElement.compareDocumentPosition(it) & 4")
        page.page.keyboard.press("Tab" if is_ahead else "Shift+Tab")
    pytest.fail(f"the keyboard does not reach {name}")


def assert_usable(page, name):
    assert_fits(page.page)
    assert_accessible(page.page)
    page.screenshot(f"inspection-{name}-{page.page.viewport_size['width']}", whole=True)


@pytest.mark.parametrize("size", [WIDE, NARROW])
def test_an_object_is_browsed_by_keyboard(open_dashboard, server, size):
    page = open_dashboard(server, view="objects", size=size)
    press(page, "Browse data of shop")
    press(page, "orders")
    expect(page.find("#data-status")).to_have_text("Rows 1 to 50, read from solo")
    assert_usable(page, "object")
    press(page, MARKUP)
    expect(page.find("#data-rows td")).to_have_text(["0", repr(MARKUP)])
    page.page.go_back()
    expect(page.find("#data-value")).to_have_text("<dict of 61>")

    page.page.route("**/api/inspect?*", lambda route: route.abort(), times=1)
    press(page, "Next", "button")
    expect(page.find("#data-problem")).to_have_text("The request got no response.")
    expect(page.find("#data-rows")).to_be_hidden()
    press(page, "Refresh", "button")
    expect(page.find("#data-status")).to_have_text("Rows 51 to 61, read from solo")
    expect(page.find("#data-problem")).to_be_empty()
    page.page.reload()
    expect(page.find("#data-rows td").first).to_have_text("order-49")
    page.find("#data-key").fill("order-7")
    press(page, "Open", "button")
    expect(page.find("#data-rows td").last).to_have_text("<list of 1> 7")
    press(page, "Objects")
    expect(page.find("#object-panels")).to_be_visible()
    assert_usable(page, "list")


@pytest.mark.parametrize(("size", "theme"), [(WIDE, "dark"), (NARROW, "light")])
def test_a_database_is_queried_by_keyboard(open_dashboard, server, size, theme):
    page = open_dashboard(server, view="objects", size=size, theme=theme)
    press(page, "Browse data of ledger")
    press(page, "payments")
    expect(page.find("#data-rows th")).to_have_text(["id", "name", MARKUP])
    expect(page.find("#data-rows tr:nth-child(2) td")).to_have_text(["2", "NULL", MARKUP])
    assert_usable(page, "table")

    page.find("#data-sql").fill(f"SELECT [{MARKUP}]")
    press(page, "Run", "button")
    expect(page.find("#data-problem")).to_contain_text(f"no such column: {MARKUP}")
    assert_usable(page, "error")
    page.find("#data-sql").fill("SELECT 9007199254740942 + id FROM payments LIMIT 51")
    page.page.keyboard.press("Control+Enter")
    expect(page.find("#data-rows td")).to_have_count(50)
    press(page, "Next", "button")
    expect(page.find("#data-rows td")).to_have_text(["9007199254740993"])
    press(page, "ledger")
    expect(page.find("#data-rows td")).to_have_text(["payments", "table"])


def test_an_object_whose_snapshots_fail_is_not_called_healthy(browser):
    with solo(shared={"shop": (shop := Shop())}) as node:
        page = Dashboard(browser, f"http://{node.address}/", view="objects")
        expect(page.find('[data-object="shop"] .hint')).to_have_text("Healthy on 1 of 1 member")
        latest(shop).sold = object()
        with pytest.raises(RaftError):
            node.snapshot()
        expect(page.find('[data-object="shop"] .hint')).to_have_text("Healthy on 0 of 1 member")
        expect(page.find('[data-object="shop"] td strong')).to_have_text("Snapshots and backups fail")
        expect(page.find('[data-object="shop"] td small')).to_contain_text("['sold'] has the type object")
        page.close()


def test_each_halted_replica_can_be_chosen(browser, make_dashboard_server, tmp_path):
    with ObjectCluster(tmp_path, 3) as cluster:
        cluster.restart_all(shop=Shop)
        for n in range(3):
            cluster.await_ready(n)
            latest(cluster.objects[n]["shop"]).sold = n
        for n in range(3):
            with pytest.raises(RaftError):
                cluster.objects[n]["shop"].halt()
        origins = [f"http://{node.address}" for node in cluster.nodes.values()]
        standalone = make_dashboard_server(SimpleNamespace(endpoints=cluster.nodes[0].address))
        for url in (f"{origins[0]}/", standalone.url):
            page = Dashboard(browser, url, view="objects?object=shop&path=sold")
            expect(page.find("#data-problem")).to_contain_text("choose a replica")
            for n in range(3):
                page.find("#data-node").select_option(f"n{n}")
                expect(page.find("#data-value")).to_have_text(str(n))
                expect(page.find("#data-problem")).to_contain_text("This replica is halted")
            assert_usable(page, "halted")
            page.assert_clean(*origins)
            page.close()


def test_a_long_cell_is_folded_and_can_be_opened(browser):
    with solo(shared={"notes": (notes := Notes())}) as node:
        notes.write(text := f"first line\n{MARKUP}\n{'word ' * 1000}the end")
        page = Dashboard(browser, f"http://{node.address}/", view="objects?object=notes&path=notes")
        body, author = page.find("#data-rows td").first, page.find("#data-rows td").last
        expect(author).to_be_in_viewport(ratio=1)
        assert body.inner_text().startswith(f"first line\n{MARKUP}")
        assert_usable(page, "long-cell")
        press(page, "Show all", "button")
        expect(body).to_contain_text("the end")
        assert body.text_content().startswith(text)
        expect(author).to_be_in_viewport()
        assert_usable(page, "opened-cell")
        press(page, "Show less", "button")
        notes.write("another " * 200)
        press(page, "Show all", "button")
        expect(body).to_contain_text("The row has changed")
        page.assert_clean()
        page.close()
