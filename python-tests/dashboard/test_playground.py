"""The playground in a browser. raft-sim's own tests check what the tours claim."""

import json
import sys
from collections.abc import Callable, Iterator
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser, expect
from raft_harness import Cluster, Process, eventually
from raft_harness.browser import NARROW, TIMEOUT_MS, Dashboard
from raft_harness.cli import raft_server, run
from raft_harness.incident_diagram import MISPLACED, assert_accessible
from raft_harness.platforms import succeed
from raft_harness.ports import free_ports, is_free
from raft_harness.process import REPOSITORY, server_binary

Open = Callable[..., Dashboard]
BINARY = {"Content-Type": "application/octet-stream"}
TURN = b"\3"
"""The kind of a recording's frame."""
expect.set_options(timeout=TIMEOUT_MS)


def serve(command: list[str | Path], directory: Path) -> Iterator[int]:
    """Runs a server whose last argument is its port."""
    (port,) = free_ports(1)
    process = Process([*command, str(port)], directory / "server.log")
    eventually(lambda: not is_free(port), "the playground is served")
    yield port
    process.kill()


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    yield from serve([server_binary(), "playground", "--port"], tmp_path_factory.mktemp("playground"))


@pytest.fixture(scope="module")
def static_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    succeed("rustup", "target", "add", "wasm32-unknown-unknown")
    built = run([REPOSITORY / "packaging/build", "playground"], timeout=900)
    assert built.code == 0, built.err
    server = [sys.executable, "-m", "http.server", "--bind", "127.0.0.1", "--directory"]
    yield from serve([*server, Path(built.out.strip()).parent], tmp_path_factory.mktemp("static"))


@pytest.fixture
def open_link(browser: Browser, port: int, request: pytest.FixtureRequest) -> Iterator[Open]:
    """Opens links. After the test, each page gets a screenshot and must pass `assert_clean`."""
    opened: list[Dashboard] = []

    def open_(link: str, address: str = f"localhost:{port}", **options: Any) -> Dashboard:
        opened.append(Dashboard(browser, f"http://{address}/#{link}", **options))
        idle(opened[-1])
        return opened[-1]

    yield open_
    for number, page in enumerate(opened):
        page.screenshot(f"playground-{request.node.name.removeprefix('test_')}-{number}")
        page.assert_clean()
        page.close()


def idle(page: Dashboard) -> None:
    page.page.wait_for_selector('main[aria-busy="false"]', state="attached")


def press(page: Dashboard, name: str) -> None:
    page.page.get_by_role("button", name=name, exact=True).press("Enter")
    idle(page)


def is_unobscured(page: Dashboard, selector: str) -> bool:
    """Whether the middle of an element is on the screen, and nothing covers it."""
    script = """(element) => {
      const { x, y, width, height } = element.getBoundingClientRect();
      return element.contains(document.elementFromPoint(x + width / 2, y + height / 2));
    }"""
    return bool(page.find(selector).evaluate(script))


def ask(port: int, path: str, headers: dict[str, str], method: str = "POST") -> tuple[int, Any]:
    connection = HTTPConnection("127.0.0.1", port, timeout=60)
    connection.request(method, path, headers=headers)
    response = connection.getresponse()
    answer = response.status, json.loads(response.read())
    connection.close()
    return answer


def test_a_tour_on_a_phone_shows_what_its_text_says(open_link: Open, port: int) -> None:
    page = open_link("tour=figure-8", size=NARROW, theme="dark")
    third = page.find("#logs tbody td:nth-of-type(3) .cell")
    for _ in range(4):
        press(page, "Next")
    assert page.text("#guide-title") == "Three copies, and n1 does not commit"
    assert third.locator("b").all_inner_texts() == ["x=1", "x=1", "x=1", "no-op"]
    assert third.and_(page.find('[data-committed="true"]')).count() == 0
    assert page.page.evaluate("() => document.documentElement.scrollWidth") == NARROW[0]
    page.find("#logs").evaluate("(logs) => logs.scrollIntoView()")
    assert is_unobscured(page, "#logs tbody tr:last-child")
    assert is_unobscured(page, "#guide-title")
    assert_accessible(page.page)
    press(page, "Next")
    press(page, "Next")
    assert third.locator("b").all_inner_texts() == ["no-op"] * 5
    assert page.find("#logs td:nth-of-type(3) .was").all_inner_texts() == ["was x=1"] * 3
    assert page.find("#logs td:nth-of-type(4) .was").all_inner_texts() == ["was term 3"] * 2
    assert "The key has no value" in page.text("#requests")
    expect(page.find("#overview .headline")).to_have_text("n5 leads term 4")
    press(page, "Next tour")
    expect(page.find("#guide-title")).to_have_text("Back to before the crash")
    for link in page.find("#tours a").all():
        assert "error" not in ask(port, f"/film?{(link.get_attribute('href') or '')[1:]}", BINARY)[1]


def test_a_double_click_kills_a_server(open_link: Open) -> None:
    page = open_link("seed=1&servers=3&at=500")
    page.page.get_by_role("button", name="Kill").click()
    page.page.get_by_role("button", name="Restart").hover()
    page.page.mouse.down(click_count=2)
    page.page.mouse.up(click_count=2)
    idle(page)
    assert page.find("#deeds button").first.inner_text() == "Restart"


def test_two_quick_clicks_set_twice(open_link: Open) -> None:
    page = open_link("seed=1&servers=3&at=500")
    page.page.get_by_role("button", name="Set", exact=True).hover()
    for count in (1, 2):
        page.page.mouse.down(click_count=count)
        page.page.mouse.up(click_count=count)
        idle(page)
    expect(page.find("#value")).to_have_value("3")


def test_a_user_acts_and_steps_and_shares_the_run(open_link: Open) -> None:
    page = open_link("seed=1&servers=3&at=500")
    leader = page.find('#ring [data-role="leader"]').get_attribute("data-id") or ""
    page.page.get_by_role("radio", name=leader).check()
    press(page, "Partition")
    page.find("#key").fill("my key")
    assert "without spaces" in page.find("#key").evaluate("(key) => key.validationMessage")
    page.find("#key").fill("x")
    press(page, "Set")
    press(page, "Step")
    assert f"{leader} appends “x=1” at index 3." in page.text("#said")
    assert "No response yet" in page.text("#requests")
    press(page, "Step back")
    assert page.text("#clock") == "0.5000 s"
    page.find("#speed").select_option("Real time")
    press(page, "Play")
    expect(page.find("#requests")).to_contain_text("Unknown: not confirmed in time")
    press(page, "Pause")
    press(page, "Reconnect")
    link = page.page.evaluate("() => location.hash.slice(1)")
    assert f"500.000:isolate:{leader},500.000:set:{leader}:x:1," in link
    shared = open_link(link)
    assert shared.text(".stage") == page.text(".stage")
    shared.page.evaluate("() => { location.hash = 'do=5:kill:n9' }")
    expect(shared.find("#problem")).to_have_text("The link has “n9” in place of a server from n1 to n3.")


def test_a_student_drops_a_message_and_forces_a_timeout(open_link: Open) -> None:
    page = open_link("seed=5&servers=3&do=500:set:n1:x:1,501:set:n1:y:2&at=502", size=(1366, 768))
    n2 = page.find("#state-rows tr").nth(1).locator("td")
    assert n2.all_inner_texts() == ["1", "n1", "2", "5", "2"]
    page.page.get_by_role("button", name="n1 → n2 AppendEntries").last.click()
    fields = dict(zip(*(page.find(f"#fields {tag}").all_inner_texts() for tag in ("dt", "dd")), strict=True))
    assert (fields["prevLogIndex"], fields["entries"]) == ("3", "[y=2 (term 1)]")
    for selector in ("#ring", "#inspector"):
        expect(page.find(selector)).to_be_in_viewport(ratio=1)
    press(page, "Drop this message")
    assert "502.000:drop:n1:n2:2" in page.page.url
    assert "dropped at 0.5020 s" in page.text("#inspector-note")
    assert page.find('#ring [data-lost="true"]').count() == 1
    assert page.find("#drop").is_disabled()
    assert_accessible(page.page)
    page.find('#ring [data-lost="false"]').last.click()
    assert page.text("#inspector-title") == "n1 → n3 AppendEntries"

    page = open_link("seed=5&servers=3&at=500")
    assert page.page.get_by_role("button", name="Force a timeout").is_disabled(), "n1 is the leader"
    page.page.get_by_role("radio", name="n3").check()
    press(page, "Force a timeout")
    press(page, "Next message")
    assert page.text("#inspector-title") == "n3 → n1 PreVote"


def test_seven_servers_fit_on_a_phone(open_link: Open) -> None:
    page = open_link("tour=figure-7", size=NARROW)
    for _ in range(3):
        press(page, "Next")
        assert page.page.evaluate("() => document.documentElement.scrollWidth") == NARROW[0]
        assert page.find("#ring").evaluate_all(MISPLACED) == []
    assert is_unobscured(page, '#ring [data-id="n4"] .id')


def record_an_election(cluster: Cluster, file: Path) -> str:
    """Saves the recording of a node that has taken over, and returns its name."""
    cluster.wait_for_leader().kill()
    leader = cluster.wait_for_leader()
    leader.set_eventually("after", 1)
    assert raft_server("client", "record", file, "--endpoints", leader.address).code == 0
    return leader.node_id


def show_the_recording(page: Dashboard, file: Path, leader: str) -> None:
    page.find("#file").set_input_files(file)
    expect(page.find("#finding-title")).to_have_text(f"The recording of {leader}")
    assert f"{leader} has the votes of a majority" in page.text("#said")
    assert page.find('#ring [data-role="unknown"]').count() == 2
    assert "after=1" not in page.text("#logs")
    page.find("#time").press("End")
    expect(page.find("#logs")).to_contain_text("after=1")
    # A replay that differs is a failed check, which in WebAssembly is a trap.
    frames = file.read_bytes().split(b"Rrec")
    turns = [place for place, frame in enumerate(frames) if frame[1:2] == TURN]
    del frames[turns[0] : turns[-2]]
    file.with_suffix(".cut").write_bytes(b"Rrec".join(frames))
    page.find("#file").set_input_files(file.with_suffix(".cut"))
    expect(page.find("#finding-title")).to_contain_text("Replay was violated at")
    assert "A replay does at every step what the recorded server did" in page.text("#finding")


def test_a_recording_opens_at_its_election(open_link: Open, cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "node.raftrec"
    leader = record_an_election(cluster, file)
    page = open_link("file")
    assert "Open a file" in page.text("#problem")
    show_the_recording(page, file, leader)
    for port in serve([server_binary(), "playground", file, "--port"], tmp_path):
        log = tmp_path / "server.log"
        eventually(lambda log=log: "Ctrl-C" in log.read_text(), "the URL is printed")
        secret = log.read_text().partition("#secret=")[2].split()[0]
        assert list(ask(port, "/film?file", BINARY)[1]) == ["error"], "other users do not see the file"
        headers = {**BINARY, "Authorization": f"Bearer {secret}"}
        assert ask(port, "/film?file", headers)[1]["film"]["servers"][0]["id"] == leader
        printed = open_link(f"secret={secret}", f"127.0.0.1:{port}")
        assert secret not in printed.page.url
        printed.page.reload()
        idle(printed)
        assert printed.find("#layout").is_visible()
    refused = raft_server("playground", tmp_path / "server.log")
    assert refused.code == 2
    assert "cannot show this file" in refused.err


def test_only_its_own_page_may_use_the_server(port: int) -> None:
    assert ask(port, "/film?seed=1", {"Content-Type": "text/plain"})[0] == 415
    assert ask(port, "/film", {"Access-Control-Request-Method": "POST"}, "OPTIONS")[0] == 404
    assert ask(port, "/", {"Host": "playground.example"}, "GET")[0] == 403
    assert ask(port, "/dashboard/../mod.rs", {}, "GET")[0] == 404
    taken = raft_server("playground", "--port", str(port))
    assert taken.code == 2
    assert "--port" in taken.err


@pytest.mark.long
@pytest.mark.deadline(1000)
def test_webassembly_produces_the_same_runs(
    static_port: int, open_link: Open, port: int, cluster: Cluster, tmp_path: Path
) -> None:
    page = open_link("", f"127.0.0.1:{static_port}/playground")
    assert page.text("#guide-title") == "Three servers, and no leader"
    links = [(link.get_attribute("href") or "")[1:] for link in page.find("#tours a").all()]
    for link in [*links, "seed=9&do=300:wipe:n1,400:start:n1", "run=1", "run=8&at=500", "seed=x"]:
        film = page.page.evaluate("async (link) => (await import('./engine.js')).filmOf(link)", link)
        assert film == ask(port, f"/film?{link}", BINARY)[1], link
    file = tmp_path / "node.raftrec"
    show_the_recording(page, file, record_an_election(cluster, file))
