"""The Queues view."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Route, expect
from raft_harness import LONG_ELECTION_TIMEOUTS, TIMEOUT, Cluster
from raft_harness.browser import NARROW, TIMEOUT_MS, WIDE
from raft_harness.browser_fixtures import MakeDashboardServer, OpenDashboard
from raft_harness.incident_diagram import assert_accessible, assert_fits
from raft_harness.job_queues import fail_celery_task, fail_job, failed_numbers
from raft_py import Queue, QueueCounts, RaftClient

CLUSTER_ARGUMENTS = LONG_ELECTION_TIMEOUTS
DASHBOARD_VIEW = "queues"
MARKUP = "<img src=x onerror=alert(1)>&amp;"
CELERY_COLUMNS = ["Celery queue", "Waiting", "Unacknowledged", "Delayed"]
expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture
def client(shared_cluster: Cluster) -> Iterator[RaftClient]:
    shared_cluster[0].http.post("/api/delete", {"prefix": ""}).ok()
    with RaftClient([shared_cluster[0].address], timeout=TIMEOUT) as client:
        yield client


@pytest.mark.parametrize(("size", "theme"), [(WIDE, "light"), (NARROW, "dark")])
def test_failures_and_pages_of_jobs(
    shared_cluster: Cluster,
    client: RaftClient,
    open_dashboard: OpenDashboard,
    size: tuple[int, int],
    theme: str,
) -> None:
    queue = fail_job(client, MARKUP, {"to": MARKUP, "text": "x" * 200}, MARKUP)
    for n in range(51):
        queue.put(n)
    fail_celery_task(shared_cluster[0].address, MARKUP)
    dashboard = open_dashboard(shared_cluster[1], size=size, theme=theme)
    expect(dashboard.find("#queue-rows th")).to_have_text([MARKUP])
    celery = dashboard.page.get_by_role("table", name="Celery queues")
    expect(celery.get_by_role("columnheader")).to_have_text(CELERY_COLUMNS)
    expect(celery.get_by_role("link")).to_have_text(["1", "0", "0"])
    expect(dashboard.find(".jobs .exception")).to_have_text([f"OSError: {MARKUP}", f"ValueError: {MARKUP}"])
    expect(dashboard.find("#job-rows pre")).to_contain_text(MARKUP)
    dashboard.find("#task-rows summary").press("Enter")
    expect(dashboard.find("#task-rows pre")).to_contain_text("raise OSError(reason)", use_inner_text=True)
    assert_fits(dashboard.page)
    assert_accessible(dashboard.page)
    dashboard.screenshot(f"view-queues-{size[0]}", whole=True)
    dashboard.find("#queue-prefix").fill("<")
    expect(dashboard.find("#queue-list tbody th")).to_have_text([MARKUP])
    dashboard.page.get_by_role("link", name="51 waiting").press("Enter")
    expect(dashboard.find("#job-rows li")).to_have_count(50)
    assert_fits(dashboard.page)
    dashboard.screenshot(f"view-jobs-{size[0]}")
    dashboard.find("#jobs-next").press("Enter")
    expect(dashboard.find("#job-rows pre")).to_have_text(["50"])
    dashboard.find("#job-rows a").press("Enter")
    expect(dashboard.find("#value")).to_have_value("50")


def test_malformed_messages_get_a_column(
    shared_cluster: Cluster, client: RaftClient, open_dashboard: OpenDashboard
) -> None:
    fail_celery_task(shared_cluster[0].address, "no printer")
    fail_job(client, "celery/queues/broken", "not a message")
    dashboard = open_dashboard(shared_cluster[0], size=NARROW)
    expect(dashboard.page.get_by_role("columnheader")).to_have_text([*CELERY_COLUMNS, "Malformed"])
    assert_fits(dashboard.page)
    dashboard.page.get_by_role("link", name="1 malformed").click()
    expect(dashboard.find("#jobs-title")).to_have_text("celery/queues/broken: malformed messages")


def test_retry_and_discard_by_keyboard(
    shared_cluster: Cluster,
    client: RaftClient,
    open_dashboard: OpenDashboard,
    make_dashboard_server: MakeDashboardServer,
) -> None:
    queue = fail_job(client, "mail", b"ann")
    dashboard = open_dashboard(make_dashboard_server(shared_cluster))
    dashboard.page.get_by_role("button", name="Retry").focus()
    fail_job(client, "mail", "bob")
    ann, bob = failed_numbers(client, "mail")
    expect(dashboard.find("#job-rows li")).to_have_count(2)
    dashboard.page.keyboard.press("Enter")
    expect(dashboard.find("#job-outcome")).to_have_text(f"Job {ann} of mail was requeued.")
    # Discard, Cancel, Discard, and confirm.
    for key in ("Tab", "Tab", "Tab", "Enter", "Enter", "Enter", "Shift+Tab", "Enter"):
        dashboard.page.keyboard.press(key)
    expect(dashboard.find("#job-outcome")).to_have_text(f"Job {bob} of mail was discarded.")
    expect(dashboard.find("#queue-rows td")).to_have_text(["1", "0", "0", "0"])
    assert (queue.get(0), client.keys()) == (b"ann", ["mail/last"])


def test_a_job_that_has_failed_again_is_left_alone(
    shared_cluster: Cluster, client: RaftClient, open_dashboard: OpenDashboard
) -> None:
    def fail_again(route: Route) -> None:
        queue.retry_failed()
        queue.claim().release()
        route.continue_()

    queue = fail_job(client, "mail", "ann")
    dashboard = open_dashboard(shared_cluster[0])
    for handler, outcome in [
        (lambda route: route.abort(), "safe to try again"),
        (fail_again, "was already retried"),
    ]:
        dashboard.page.route("**/api/queues/failed*", handler)
        dashboard.page.get_by_role("button", name="Retry").click()
        expect(dashboard.find("#job-outcome")).to_contain_text(outcome)
    expect(dashboard.find(".jobs .exception")).to_have_text("No exception was recorded.")
    assert queue.counts() == QueueCounts(0, 0, 0, 1)


@pytest.mark.parametrize(
    ("verb", "past", "waiting"), [("Retry", "requeued", 59), ("Discard", "discarded", 0)]
)
def test_all_failed_jobs_are_those_that_were_counted(
    shared_cluster: Cluster,
    client: RaftClient,
    open_dashboard: OpenDashboard,
    verb: str,
    past: str,
    waiting: int,
) -> None:
    for n in range(60):
        queue = fail_job(client, "mail", n)
    other = fail_job(client, "other", "kept")
    dashboard = open_dashboard(shared_cluster[0], view="queues?queue=mail&state=failed")
    for choice in ("Cancel", None):
        dashboard.page.get_by_role("button", name=f"{verb} all").click()
        confirm = dashboard.page.get_by_role("button", name=f"{verb} 60 jobs")
        confirm.wait_for()
        if choice:
            dashboard.page.get_by_role("button", name=choice).click()
    assert_accessible(dashboard.page)
    dashboard.screenshot(f"{verb.lower()}-all")
    client.set(client.keys("mail/failed/")[0], "edited")
    fail_job(client, "mail", "later")
    confirm.click()
    outcome = f"59 of 60 jobs were {past}. 1 had changed, and was left alone."
    expect(dashboard.find("#job-outcome")).to_have_text(outcome)
    expect(dashboard.find("#job-rows pre")).to_have_text(['"edited"', '"later"'])
    assert (queue.counts(), other.counts().failed) == (QueueCounts(waiting, 0, 0, 2), 1)


def test_retrying_all_stops_at_an_error(
    shared_cluster: Cluster, client: RaftClient, open_dashboard: OpenDashboard
) -> None:
    queue = fail_job(client, "mail", "ann")
    dashboard = open_dashboard(shared_cluster[0], view="queues?queue=mail&state=failed", size=NARROW)
    dashboard.page.route("**/api/queues/failed*", lambda route: route.abort())
    dashboard.page.get_by_role("button", name="Retry all").click()
    confirm = dashboard.page.get_by_role("button", name="Retry 1 job")
    confirm.wait_for()
    assert_fits(dashboard.page)
    confirm.click()
    expect(dashboard.find("#job-outcome")).to_contain_text("0 of 1 job was requeued. The request got no")
    assert queue.counts().failed == 1


def test_a_cut_exception_has_a_mark(
    shared_cluster: Cluster, client: RaftClient, open_dashboard: OpenDashboard
) -> None:
    fail_job(client, "mail", "ann", "🙂" * 2000)
    fail_celery_task(shared_cluster[0].address, "x" * 9000)
    dashboard = open_dashboard(shared_cluster[0])
    expect(dashboard.find("#job-rows .exception")).to_contain_text(re.compile("🙂…$"))
    expect(dashboard.find("#task-rows pre")).to_contain_text(re.compile("^…x"))


@pytest.mark.parametrize("size", [WIDE, NARROW])
def test_progress_and_results_are_text(
    shared_cluster: Cluster, client: RaftClient, open_dashboard: OpenDashboard, size: tuple[int, int]
) -> None:
    queue = Queue(client, "video", ttl=600)
    queue.put("intro.mp4")
    job = queue.claim()
    dashboard = open_dashboard(shared_cluster[1], view="queues?queue=video&state=running", size=size)
    link = dashboard.find("#job-rows a")
    link.focus()
    progress = dashboard.find("#job-rows .progress")
    expect(progress).to_be_hidden()
    for report, shown in ((0, "0"), (f"{MARKUP}\u202e", f'"{MARKUP}\\u202e"')):
        job.report(report)
        expect(progress.locator("pre")).to_have_text(shown)
    expect(link).to_be_focused()
    assert_fits(dashboard.page)
    dashboard.screenshot(f"job-progress-{size[0]}")
    job.ack(result={"url": MARKUP, "log": "x" * 2000})
    dashboard.page.get_by_role("link", name="done").click()
    result = dashboard.find("#job-rows .labelled")
    expect(result).to_contain_text(re.compile(f"^Result.*{re.escape(MARKUP)}.*x…$"))
    assert_fits(dashboard.page)
    assert_accessible(dashboard.page)
    dashboard.screenshot(f"job-result-{size[0]}")
    link.click()
    expect(dashboard.find("#value")).to_have_value(re.compile("x{2000}"))
