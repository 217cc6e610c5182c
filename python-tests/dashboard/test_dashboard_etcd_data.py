"""The dashboard with the data of etcd clients, whose keys and values are bytes."""

import json
import pickle
import random
from collections.abc import Iterator

import pytest
from playwright.sync_api import expect
from raft_harness import Cluster, etcd_data
from raft_harness.browser import TIMEOUT_MS, Dashboard
from raft_harness.browser_fixtures import OpenDashboard
from raft_harness.etcd_data import PATRONI, PATRONI_CONFIG
from raft_harness.http import Http
from raft_harness.seeds import seed

CLUSTER_ARGUMENTS = ("--election-timeout-min", "1000", "--election-timeout-max", "2000")
DASHBOARD_VIEW = "keys"
expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture
def http(shared_cluster: Cluster) -> Iterator[Http]:
    """A client of this file's cluster, which is emptied after the test."""
    yield shared_cluster[0].http
    shared_cluster[0].http.post("/api/delete", {"prefix": ""}).ok()


def edit(dashboard: Dashboard, key: str, expected: str) -> str:
    """Loads a key into the form, and returns the selected format."""
    dashboard.row(key).get_by_role("button", name="Edit").click()
    expect(dashboard.find("#value")).to_have_value(expected)
    return dashboard.find("[name=kind]:checked").input_value()


def save(dashboard: Dashboard, value: str) -> None:
    dashboard.find("#value").fill(value)
    dashboard.find("#do-set").click()
    expect(dashboard.find("#outcome .title")).to_contain_text("Set “")


def test_bytes_are_displayed_by_content(
    shared_cluster: Cluster, http: Http, open_dashboard: OpenDashboard
) -> None:
    # The listing has 1,024 bytes of this value, which end within a character.
    large = json.dumps({"k": "x" + "é" * 2000}, ensure_ascii=False).encode()
    values = {
        "binary": (b"\xff\x00", "/wA=", "2 bytes"),
        "control": (b"a\x00", "YQA=", "2 bytes"),
        "json": (b'{"a":1.0}\n', '{"a":1.0}', "JSON, 10 bytes"),
        "large": (large, '{"k": "xéé', "JSON, 3.9 KiB"),
        "not-json": (b"[section]", "[section]", "text, 9 bytes"),
        "pickle": (b"\xff" * 8 + pickle.dumps("hello", 5), r"\x8c\x05hello\x94.", "28 bytes"),
        "pickle-utf8": (pickle.dumps("größe\\\u202e", 5), r"größe\x5c\u202e\x94.", "26 bytes"),
        "pod": (etcd_data.kubernetes_object("v1", "Pod"), "Kubernetes Pod (v1)", "protobuf, 116 bytes"),
        "text": ("<b>é\u202e".encode(), "<b>é\\u202e", "text, 8 bytes"),
    }
    etcd_data.put(http, {key: value for key, (value, _, _) in values.items()})
    dashboard = open_dashboard(shared_cluster[0])
    for key, (_, shown, kind) in values.items():
        expect(dashboard.row(key).locator(".value")).to_contain_text(shown)
        expect(dashboard.row(key).locator(".kind")).to_contain_text(kind)
    dashboard.page.get_by_role("button", name="Format large").click()
    expect(dashboard.row("large").locator(".formatted")).to_contain_text("é" * 2000)


def test_an_edited_value_keeps_its_type(
    shared_cluster: Cluster, http: Http, open_dashboard: OpenDashboard
) -> None:
    leader, config = f"{PATRONI}leader", f"{PATRONI}config"
    etcd_data.write_patroni(http, etcd_data.grant(http, 7))
    etcd_data.put(http, {"mixed": b"\r\n\n"})
    http.set_key("string", "one").ok()
    dashboard = open_dashboard(shared_cluster[0])

    def stored(key: str) -> tuple[str, bytes]:
        reply = http.get(f"/api/raw?key={key}")
        return reply.headers["content-type"].removeprefix("application/"), reply.body

    assert edit(dashboard, leader, "pg-1") == "text"
    save(dashboard, "pg-2")
    assert etcd_data.get(http, leader) == b"pg-2"
    assert dashboard.text("#outcome pre") == "pg-1"
    assert edit(dashboard, config, PATRONI_CONFIG.decode()) == "json"
    save(dashboard, '{"ttl": 1.0}\n')
    assert stored(config) == ("octet-stream", b'{"ttl": 1.0}\n')
    assert edit(dashboard, "mixed", "DQoK") == "base64", "a text field would drop the carriage return"

    # The type is also kept if the user has not read the key.
    dashboard.overwrite("string", "two")
    assert stored("string") == ("json", b'"two"')
    dashboard.overwrite(leader, "pg-3")
    assert stored(leader) == ("octet-stream", b"pg-3")
    dashboard.find("#as-bytes").uncheck()
    dashboard.submit("set", leader, "pg-4")
    assert stored(leader) == ("json", b'"pg-4"')
    dashboard.find("#as-bytes").check()
    dashboard.submit("set", "new", "é")
    assert stored("new") == ("octet-stream", "é".encode())
    http.set_key("number", 5).ok()
    dashboard.overwrite("number", "6")
    assert stored("number") == ("json", b"6")


def test_binary_keys_are_listed_and_counted(
    shared_cluster: Cluster, http: Http, open_dashboard: OpenDashboard
) -> None:
    etcd_data.put(http, {b"z/" + bytes([0xE0 + n]) + b"/id": b"job" for n in range(25)})
    etcd_data.put(http, {"z/\\xe0/id": b"text key"})
    dashboard = open_dashboard(shared_cluster[0])
    keys = dashboard.find("#rows .key")
    escaped = [f"z/\\x{0xE0 + n:x}/id" for n in range(25)]
    expect(keys).to_have_text([escaped[0], *escaped[:19]])
    assert dashboard.find("#rows").get_by_role("button", name="Edit").count() == 1
    dashboard.find("#next").click()
    expect(keys).to_have_text(escaped[19:])
    expect(dashboard.find("#rows .value").last).to_have_text("job")
    dashboard.page.get_by_role("radio", name="Tree").check()
    expect(dashboard.find("#count")).to_have_text("26 keys")


@pytest.mark.parametrize("is_edited", [True, pytest.param(False, marks=pytest.mark.long)])
def test_saving_changes_only_what_was_edited(
    shared_cluster: Cluster, http: Http, open_dashboard: OpenDashboard, is_edited: bool
) -> None:
    values = [
        ("octet-stream", b"\xef\xbb\xbfport=7\r\n\r\nhost=a\r\n"),
        ("octet-stream", b' {"n": 7.0}\r\n'),
        ("json", b'"7\\r\\nb\\nc\\r"'),
        ("json", b'{\r\n "n": 7000000000000000000001,\r\n "n": 1.0\r\n}'),
    ]
    if not is_edited:
        values += [("json", text) for text in (b'"\\u00e9\\/"', b'"7"', b'""', b"1E400", b"[1,\r\n2,\n3]")]
        values += [("json", text) for text in (b" 7\n", b'{"$base64": "AA"}', b'"\\u0000"', b"null")]
        values += [("octet-stream", data) for data in (b"", b"a\rb\n", b'"7"', b'{"$base64":"AA=="}')]
        values += [("octet-stream", random.Random(seed()).randbytes(40_000))]
    dashboard = open_dashboard(shared_cluster[0])
    for key, (media, value) in enumerate(values):
        http.request("PUT", f"/api/raw/{key}", value, {"content-type": f"application/{media}"}).ok()
        before = http.get(f"/api/raw/{key}")
        dashboard.submit("get", str(key))
        if is_edited:
            dashboard.find("#value").fill(dashboard.find("#value").input_value().replace("7", "8"))
        assert dashboard.submit("set", str(key)) == f"Set “{key}”"
        after = http.get(f"/api/raw/{key}")
        assert after.headers["content-type"] == before.headers["content-type"]
        assert after.body == (before.body.replace(b"7", b"8") if is_edited else before.body)
