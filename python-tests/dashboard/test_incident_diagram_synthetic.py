"""The incident diagram with synthetic histories, for cases that are hard to cause in real nodes."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, Route
from raft_harness.browser import NARROW, WIDE
from raft_harness.incident_diagram import IncidentText, assert_accessible, assert_fits, read_incident
from raft_harness.process import REPOSITORY

FILES = REPOSITORY / "raft-node/dashboard"
PAGE = """<!doctype html><html lang="en"><meta charset="utf-8"><title>Picture</title>
<meta name="viewport" content="width=device-width">
<link rel="stylesheet" href="style.css"><link rel="stylesheet" href="picture/picture.css">
<svg class="sprites" aria-hidden="true"></svg>
<main><h1 class="unseen">Test</h1>
<div class="panel"><h2 class="unseen">Picture</h2><div id="picture"></div></div></main>
"""
SHOW = """async ({ members, now, more, live }) => {
  const { Picture } = await import("./picture/picture.js");
  const { Scenes } = await import("./picture/scene.js");
  const root = document.querySelector("#picture");
  root.replaceWith(root.cloneNode());
  window.picture = new Picture(document.querySelector("#picture"), { live });
  window.scene = { ...new Scenes().of(members, now), ...more };
  picture.show(scene);
}"""
DIAGNOSE = """async (histories) => {
  const { Scenes } = await import("./picture/scene.js");
  const { pastOf } = await import("./picture/past.js");
  const { incidentsOf } = await import("./picture/incidents.js");
  const memberOf = (id) => {
    const runs = histories.filter(({ node_id }) => node_id === id);
    return { id, state: runs[0]?.role ?? "down", term: runs[0]?.term ?? 0, voter: true, runs };
  };
  const { nodes } = new Scenes().of(histories[0].voters.map(memberOf), 0);
  return incidentsOf(pastOf(nodes))
    .filter(({ isElection, old }) => isElection && old !== null)
    .map(({ cause, began, won }) => ({ cause, down_us: (won.committed - began) * 1000 }));
}"""
OUTAGE_HISTORIES = sorted((REPOSITORY / "raft-server/tests/outage-histories").iterdir())
ORIGIN_MS = 1_800_000_000_000
TRIP = 0.2
SAVE = 1.0


class HistoryBuilder:
    """Builds the event histories of nodes. Times are in milliseconds."""

    def __init__(self, *ids: str) -> None:
        self.ids = ids
        self.events: dict[str, list[dict[str, Any]]] = {id_: [] for id_ in ids}
        self.states = dict.fromkeys(ids, "follower")
        self.logs: dict[str, list[int]] = {id_: [1, 1] for id_ in ids}
        self.commit = 2
        self.samples: dict[str, list[dict[str, Any]]] = {id_: [] for id_ in ids}
        self.origins: dict[str, float] = dict.fromkeys(ids, ORIGIN_MS)
        for id_ in ids:
            self.note(id_, 0, 0, "started", empty=True)
        self.elect(ids[0], 200, 1, *ids[1:])

    def note(self, node: str, at: float, term: int, kind: str, **fields: object) -> None:
        number = len(self.events[node])
        event = {"id": number, "seq": number, "at_us": round(at * 1000), "term": term, "count": 1}
        self.events[node].append(event | {"kind": kind} | fields)

    def request_votes(
        self, node: str, at: float, term: int, answers: dict[str, str | None], pre: bool
    ) -> float:
        """An election round. The voters respond in the given order, and some reject. Returns its end time."""
        own = term - pre
        role = "pre_candidate" if pre else "candidate"
        self.note(node, at, own, "role", role=role, reason="", timer_us=round((at + 200) * 1000))
        self.states[node] = role
        if not pre:
            self.note(node, at + SAVE, own, "saved", voted_for=node, since_us=round(at * 1000))
        sent = end = at + (0 if pre else SAVE)
        asked = {"pre_vote": pre, "for_term": term}
        for peer in (id_ for id_ in self.ids if id_ != node):
            self.note(node, sent, own, "asked", peer=peer, sent=True, **asked)
        for place, (peer, refusal) in enumerate(answers.items()):
            answer = asked | {"granted": refusal is None, "reason": refusal}
            end = sent + 2 * TRIP + place / 10 + (0 if pre else SAVE)
            self.note(peer, sent + TRIP, own, "asked", peer=node, sent=False, **asked)
            self.note(peer, end - TRIP, own, "answered", peer=node, sent=True, **answer)
            self.note(node, end, own, "answered", peer=peer, sent=False, **answer)
        return end

    def elect(self, node: str, at: float, term: int, *voters: str) -> None:
        yes: dict[str, str | None] = dict.fromkeys(voters)
        won = self.request_votes(
            node, self.request_votes(node, at, term, yes, pre=True), term, yes, pre=False
        )
        self.note(node, won, term, "role", role="leader", reason="a majority voted for it")
        self.note(node, won + 2, term, "committed")
        self.states |= dict.fromkeys(voters, "follower") | {node: "leader"}
        for voter in voters:
            self.note(voter, won + TRIP, term, "following", leader=node)

    def silence(self, at: float) -> None:
        """The first leader's last heartbeat arrives."""
        leader, *followers = self.ids
        self.states[leader] = "silent"
        for place, node in enumerate(followers):
            times = [round((at - 50 * back) * 1000) for back in (3, 2, 1, 0)]
            beats = [{"at_us": us, "timer_us": us + 200_000 + place * 15_000} for us in times]
            self.note(node, at, 1, "heard", leader=leader, beats=beats)

    def run_of(self, node: str) -> dict[str, Any]:
        entries = enumerate(self.logs[node], 1)
        log = [
            {"index": index, "term": term, "kind": "write", "text": f"x={index}"} for index, term in entries
        ]
        run = {"node_id": node, "origin_us": self.origins[node] * 1000, "commit_index": self.commit}
        return run | {"events": self.events[node], "samples": self.samples[node], "log": log}


@pytest.fixture(scope="module")
def page(browser: Browser) -> Iterator[Page]:
    def serve(route: Route) -> None:
        name = route.request.url.removeprefix("http://localhost/")
        if name:
            route.fulfill(path=FILES / name)
        else:
            route.fulfill(content_type="text/html", body=PAGE)

    page = browser.new_page(timezone_id="UTC")
    complaints: list[str] = []
    page.on("pageerror", lambda error: complaints.append(str(error)))
    page.on("console", lambda message: complaints.append(message.text))
    page.route("**/*", serve)
    page.goto("http://localhost/")
    yield page
    page.close()
    assert complaints == []


def show(
    page: Page, past: HistoryBuilder, now: float, without: tuple[str, ...] = (), **more: object
) -> IncidentText:
    """Displays a history on a phone and on a wide screen. The nodes `without` have no history."""
    members = [
        {"id": id_, "state": state, "term": 4, "runs": [] if id_ in without else [past.run_of(id_)]}
        for id_, state in past.states.items()
    ]
    now += ORIGIN_MS if more.get("wall", True) else 0
    for (width, height), theme in ((NARROW, "dark"), (WIDE, "light")):
        page.set_viewport_size({"width": width, "height": height})
        page.emulate_media(color_scheme="dark" if theme == "dark" else "light")
        page.evaluate(SHOW, {"members": members, "now": now, "more": more, "live": "messages" in more})
        page.wait_for_selector(".hour svg")
        assert_fits(page)
    return read_incident(page)


@pytest.mark.parametrize("path", OUTAGE_HISTORIES, ids=lambda path: path.stem)
def test_it_diagnoses_outages_as_the_cli_does(page: Page, path: Path) -> None:
    """The CLI's unit tests expect the same of these files."""
    case = json.loads(path.read_text())
    [outage] = page.evaluate(DIAGNOSE, case["histories"])
    assert outage["cause"] == case["cause"]
    if case["down_us"] is not None:
        assert outage["down_us"] == pytest.approx(case["down_us"], abs=5000)


def test_a_split_vote_of_seven_with_long_names(page: Page) -> None:
    old, a, b, c, d, e, f = ids = [f"<b>storage-server-in-the-north-{n}" for n in range(7)]
    past = HistoryBuilder(*ids)
    past.silence(5000)
    taken = "its vote in this term went to another"
    past.request_votes(
        a,
        past.request_votes(a, 5200, 2, dict.fromkeys([c, d, e]), pre=True),
        2,
        {c: None, d: None, e: taken},
        False,
    )
    past.request_votes(
        b, past.request_votes(b, 5200.1, 2, dict.fromkeys([e, f, c]), pre=True), 2, {f: None, e: None}, False
    )
    past.elect(b, 5400, 3, f, c, e, a, d)
    story = show(page, past, 9000, without=(old,))
    assert (story.cause, story.title) == ("silent", f"{b} took over from {old} in 404 ms")
    assert f"{c} and {d} vote for {a}. {e} refuses: {taken}. {a} has 3 of 7 votes." in story.steps
    assert any(step.startswith(f"{a} and {b} have split the vote: term 2 ") for step in story.steps)
    assert story.steps[-2] == f"{f}, {c} and {e} vote for {b}. 4 of 7 are a majority: {b} leads term 3."
    assert page.locator(".picture b").count() == len(story.steps), "names stay text"
    slider = page.get_by_role("slider", name="Step by step")
    slider.press("Home")
    for _ in range(5):
        slider.press("ArrowRight")
    assert page.locator(".ballot h3").inner_text().startswith("The split vote of term 2")
    assert page.locator('.steps [data-later="false"]').count() == 6
    assert_fits(page)
    assert_accessible(page)


def test_votes_of_one_iteration_count_in_the_candidates_order(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c", "d", "e")
    past.silence(5000)
    past.elect("b", 5200, 2, "e", "d", "c")
    events = [event for node in "bcde" for event in past.events[node]]
    votes = [e for e in events if e["kind"] == "answered" and e["for_term"] == 2 and not e["pre_vote"]]
    arrival = max(vote["at_us"] for vote in votes)
    for vote in votes:
        vote["at_us"] = arrival - (200 if vote["sent"] else 0)
    assert "e and d vote for b. 3 of 5 are a majority: b leads term 2." in show(page, past, 9000).steps


def test_a_voter_that_responds_twice_counts_once(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c", "d", "e")
    past.silence(5000)
    past.elect("b", 5200, 2, "c", "d")
    for node in "bc":
        responses = [event for event in past.events[node] if event["kind"] == "answered"]
        for event in responses:
            if event["for_term"] == 2 and event["peer"] in ("b", "c"):
                fields = {name: event[name] for name in ("peer", "sent", "pre_vote", "for_term", "granted")}
                past.note(node, event["at_us"] / 1000 + 0.01, event["term"], "answered", **fields)
    steps = show(page, past, 9000).steps
    assert any(step.endswith("for pre-votes. c and d say yes.") for step in steps), steps
    assert "c and d vote for b. 3 of 5 are a majority: b leads term 2." in steps


def test_no_timer_expires_under_a_healthy_leader(page: Page) -> None:
    """A voter with a slow disk sends its vote, and resets its timer, when it already follows the winner."""
    past = HistoryBuilder("a", "b", "c", "d", "e")
    past.silence(5000)
    past.elect("b", 5200, 2, "c", "d")
    past.note("e", 5204, 2, "following", leader="b")
    vote = {"peer": "b", "sent": True, "pre_vote": False, "for_term": 2, "granted": True, "reason": None}
    past.note("e", 5206, 2, "answered", timer_us=5_290_000, **vote)
    show(page, past, 9000)
    right_edges = "shapes => shapes.map(shape => shape.getBoundingClientRect().right)"
    elected = page.locator(".lanes .bar.leading").evaluate_all(
        "bars => bars.at(-1).getBoundingClientRect().x"
    )
    assert max(page.locator(".lanes .timer").evaluate_all(right_edges)) < elected + 10


def test_messages_correct_a_clock_that_has_drifted(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c")
    past.silence(5000)
    past.elect("b", 5200, 2, "c")
    exact = show(page, past, 9000)
    past.origins["c"] -= 40
    drifted = show(page, past, 9000)
    assert (drifted.title, drifted.steps) == ("b took over from a in 203 ms", exact.steps)
    right, corrected = ([m.arrived for m in story.messages if m.arrived] for story in (exact, drifted))
    assert len(right) == 4
    assert corrected == pytest.approx(right, abs=TRIP, rel=0)


def test_the_voters_events_show_a_winner_without_a_history(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c")
    past.silence(5000)
    past.elect("b", 5200, 2, "c")
    assert "c votes for b. 2 of 3 are a majority: b leads term 2." in show(page, past, 9000, ("a", "b")).steps
    assert show(page, past, 9000, past.ids).title == "No event history is available"


def test_an_election_that_nobody_wins_and_a_follower_that_is_alone(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c")
    past.request_votes("b", 5200, 2, {"c": "it still hears from the leader a"}, pre=True)
    story = show(page, past, 5300)
    assert story.title == "b lost contact with the leader"
    assert story.steps[-1].endswith("c refuses: it still hears from the leader a.")
    past = HistoryBuilder("a", "b", "c", "d", "e")
    past.silence(5000)
    past.states |= {"d": "down", "e": "down"}
    for again in range(20):
        past.request_votes("b", 5200 + 200 * again, 2, {"c": None}, pre=True)
        past.request_votes("c", 5300 + 200 * again, 2, {"b": None}, pre=True)
    story = show(page, past, 60_000, ("a", "d", "e"))
    assert story.title == "No leader has replaced a yet"
    assert [step.endswith("It asks 20 times, and its term stays the same.") for step in story.steps[1:]] == [
        True
    ] * 2


def test_a_paused_majority_is_a_lost_quorum_and_every_failed_round_counts(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c")
    past.silence(5000)
    for at in (5200, 5400):
        past.request_votes("c", at, 2, {}, pre=True)
    for node in "ab":
        past.note(node, 10_000, 1, "paused", since_us=5_001_000)
    past.elect("c", 10_100, 2, "b")
    # A node merges repeated rounds into the record of the last one.
    last_round = [event for event in past.events["c"] if event.get("role") == "pre_candidate"][-1]
    last_round["count"] = 23
    story = show(page, past, 30_000)
    assert story.title.startswith("Quorum was lost. c took over from a")
    assert "a and b were paused" in story.facts
    assert any("It asks 24 times" in step for step in story.steps)


def test_a_lost_majority_is_one_incident(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c")
    past.note("a", 4995, 1, "disconnected", peer="b", process_died=True)
    past.note("a", 5010, 1, "disconnected", peer="c", process_died=True)
    beats = [{"at_us": at * 1000, "timer_us": None} for at in range(5000, 5400, 50)]
    answered = {"b": 4_950_000, "c": 5_000_000}
    ends = {"commit_index": 2, "last_index": 2, "unconfirmed_us": None}
    past.note("a", 5400, 1, "sent", beats=beats, answered=answered, **ends)
    past.note("a", 5400, 1, "role", role="follower", reason="no quorum responded", cause="quorum_lost")
    for node, back in (("b", 15_000), ("c", 20_000)):
        past.events[node] = []
        past.note(node, back, 1, "started", empty=False)
    past.elect("a", 15_500, 2, "b")
    past.note("c", 20_050, 2, "following", leader="a")
    story = show(page, past, 30_000)
    assert story.title == "Quorum was lost. a was re-elected after 10.5 s"
    assert story.facts.endswith("b and c were down · no write could commit for 10.5 s")
    page.get_by_role("button", name="Earlier").click()
    assert read_incident(page).title == "a won the election of term 1"

    # The winner restarts too, so no history shows that it ran all along.
    past.events["a"] = []
    past.note("a", 25_000, 2, "started", empty=False)
    assert show(page, past, 30_000).cause == "unknown"
    page.get_by_role("button", name="Earlier").click()
    story = read_incident(page)
    assert (story.cause, story.title) == ("unknown", "a won the election of term 2")
    assert page.locator(".limits").inner_text() == "The event history starts at 08:00:15. Times are in UTC."


@pytest.mark.parametrize(
    ("cause", "title"),
    [
        (None, "b could not extend its log"),
        ("data_gone", "b’s data directory was deleted"),
    ],
)
def test_files_that_are_gone_are_no_full_disk(page: Page, cause: str | None, title: str) -> None:
    past = HistoryBuilder("a", "b", "c")
    past.note("b", 5000, 1, "disk_full", reason="any text", cause=cause)
    story = show(page, past, 9000)
    assert story.title.startswith(title)
    assert ("log cannot be extended" in story.steps[0]) == (cause is None)


def test_a_leader_that_responded_first_is_not_behind(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c")
    past.logs = {"a": [1, 4], "b": [1, 4, 4, 4], "c": [1, 4, 4]}
    past.commit = 4
    show(page, past, 9000)
    assert [row.locator(".entry").count() for row in page.locator(".logs tbody tr").all()] == [4, 4, 3]
    assert page.locator(".logs p").inner_text().startswith("All entries up to 4 are committed")


def test_a_transfer_and_a_server_on_its_own(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c")
    past.note("a", 5000, 1, "hand_over", peer="b", sent=True)
    past.note("b", 5000.2, 1, "hand_over", peer="a", sent=False)
    won = past.request_votes("b", 5000.2, 2, {"c": None, "a": None}, pre=False)
    next(event for event in past.events["b"] if event.get("role") == "candidate")["cause"] = "transfer"
    past.note("b", won, 2, "role", role="leader", reason="a majority voted for it")
    past.states |= {"a": "follower", "b": "leader"}
    story = show(page, past, 9000)
    assert story.cause == "transfer"
    assert story.steps[0].endswith("tells it to start an election at once (TimeoutNow).")
    story = show(page, HistoryBuilder("only"), 9000)
    assert story.title == "only won the election of term 1"
    assert "1 of 1 is a majority: only leads term 1." in story.steps


def test_any_moment_of_the_hour_can_be_opened(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c")
    past.silence(3_000_000)
    past.elect("b", 3_000_200, 2, "c")
    for node, samples in past.samples.items():
        for n in range(1, 360):
            leader = "a" if n <= 300 else "b"
            sync = 38_000 if node == "c" and 170 < n < 190 else 2000 + n % 7 * 100
            commit = sync + 400 if node == leader else None
            samples.append(
                {"at_us": n * 10_000_000, "span_us": 10_000_000, "term": 1 + (n > 300), "leader": leader}
                | {"writes": 12_400 + (n - 180) * 30, "reads": 0, "lag": None}
                | {"sync_us": 2000, "sync_max_us": sync, "commit_us": commit, "commit_max_us": commit}
            )
    show(page, past, 3_599_000)
    hour = page.get_by_role("slider", name="Moment")
    assert "peak 38 ms at c" in (hour.text_content() or "")
    width = hour.evaluate("e => e.clientWidth")
    hour.click(position={"x": 92 + (width - 92) / 2, "y": 20})
    assert re.fullmatch(r"a led term 1 at 08:(29|30):\d\d", read_incident(page).title)
    assert "38 ms" in page.locator(".figures tbody tr").last.inner_text()
    assert_accessible(page)
    hour.press("End")
    assert read_incident(page).title == "b led term 2 at 08:59:59"
    page.get_by_role("button", name="Earlier").click()
    assert read_incident(page).cause == "silent"
    page.get_by_role("button", name="Earlier").click()
    assert read_incident(page).title == "a won the election of term 1"
    hour.click(position={"x": 92 + (width - 92) * 5 / 6, "y": 20})
    assert read_incident(page).cause == "silent"
    changes = """() => {
      const observer = new MutationObserver(() => {});
      const all = { attributes: true, characterData: true, childList: true, subtree: true };
      observer.observe(document.body, all);
      picture.show({ ...structuredClone(scene), now: scene.now + 200 });
      return observer.takeRecords().length;
    }"""
    assert page.evaluate(changes) == 0, "nothing new, nothing drawn"


def test_the_live_view_shows_the_progress_of_a_write(page: Page) -> None:
    past = HistoryBuilder("a", "b", "c")
    past.origins = dict.fromkeys(past.ids, 0)
    past.logs["a"] = [1, 1, 4]
    beats = [(node, at) for at in range(4200, 5000, 100) for node in "bc"]
    messages = [
        {"from": "a", "to": node, "kind": "heartbeat", "sent": at, "arrives": at + 20} for node, at in beats
    ]
    messages += [{"from": "a", "to": "b", "kind": "append", "sent": 4985, "arrives": 5010, "label": "x=3"}]
    timers = [{"node": node, "at": at + 20, "deadline": at + 200 + at % 70} for node, at in beats]
    assert show(page, past, 5000, wall=False, messages=messages, timers=timers).title == "a leads term 1"
    assert page.locator(".lanes circle.entry").count() == 1, "one message is under way"
    where = page.locator(".logs p")
    assert where.inner_text() == "Entry 3 (x=3) is on 1 of 3 servers. a commits it once 2 have stored it."
    past.logs = {"a": [1, 1, 2, 4], "b": [1, 1, 2], "c": [1, 1, 3]}
    show(page, past, 5000, wall=False, messages=messages, timers=timers)
    assert "is on 2 of 3 servers. It is of an earlier term, so counting copies" in where.inner_text()
