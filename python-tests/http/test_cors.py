"""CORS: pages from the origins in `--allow-origin` may use the client API."""

import http.server
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from playwright.sync_api import Browser, Page
from raft_harness import Cluster
from raft_harness.ports import free_ports

ALLOWED, OTHER = free_ports(2)
CLUSTER_ARGUMENTS = ("--allow-origin", f"http://localhost:{ALLOWED}")

CALL = """async ([method, url, body, headers]) => {
  try {
    const answer = await fetch(url, { method, headers, body: body && JSON.stringify(body) });
    return [answer.status, answer.headers.get("etag"), await answer.text()];
  } catch (error) {
    return [error.name];
  }
}"""
WATCH = """url => new Promise((done) => {
  const changes = new EventSource(url);
  changes.addEventListener("change", ({ data }) => {
    changes.close();
    done(JSON.parse(data).changes[0].set.value);
  });
  changes.onerror = () => done("refused");
})"""


class EmptyPage(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/html")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


@contextmanager
def page_from(browser: Browser, port: int) -> Iterator[Page]:
    """An empty page that another server serves."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", port), EmptyPage) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        page = browser.new_page()
        page.goto(f"http://localhost:{port}/")
        yield page
        page.close()
        server.shutdown()


def test_a_page_of_an_allowed_origin_uses_the_api(shared_cluster: Cluster, browser: Browser) -> None:
    node = shared_cluster[1]
    json_type = {"content-type": "application/json"}

    def call(page: Page, method: str, path: str, body: Any = None, **headers: str) -> list[Any]:
        given = {name.replace("_", "-"): value for name, value in headers.items()}
        asked = [method, f"http://{node.address}{path}", body, {**(json_type if body else {}), **given}]
        answer: list[Any] = page.evaluate(CALL, asked)
        return answer

    watch = f"http://{node.address}/api/watch?key=app&since=0"
    with page_from(browser, ALLOWED) as page:
        assert call(page, "POST", "/api/set", {"key": "app", "value": "first"})[0] == 200
        status, tag, text = call(page, "GET", "/api/raw/app")
        assert (status, text) == (200, '"first"')
        assert call(page, "PUT", "/api/raw/app", "second", if_match=tag)[0] == 200
        assert call(page, "PUT", "/api/raw/app", "third", if_match=tag)[0] == 412
        assert page.evaluate(WATCH, watch) == "first"
        assert call(page, "POST", "/api/members", {"node_id": "node_0", "priority": 1}) == ["TypeError"]
    with page_from(browser, OTHER) as page:
        assert call(page, "GET", "/api/raw/app") == ["TypeError"]
        assert call(page, "POST", "/api/delete", {"key": "app"}) == ["TypeError"]
        assert page.evaluate(WATCH, watch) == "refused"
    assert node.http.get_key("app").ok()["value"] == "second"


def test_a_foreign_page_cannot_renew_a_lease(shared_cluster: Cluster) -> None:
    """Browsers post an empty form without asking the node first."""
    http = shared_cluster[0].http
    lease = http.post("/api/leases", {"ttl_ms": 60_000}).ok()["lease"]
    unknown = {"origin": "http://other.example"}
    for headers, status in [
        (unknown, 403),
        ({**unknown, "sec-fetch-site": "same-site", "content-type": "text/plain"}, 403),
        ({"origin": "null"}, 403),
        ({}, 200),
        ({"origin": f"http://localhost:{ALLOWED}"}, 200),
        # Pages behind a proxy.
        ({**unknown, "sec-fetch-site": "same-origin"}, 200),
        ({**unknown, "content-type": "application/json"}, 200),
    ]:
        assert http.request("POST", f"/api/leases/{lease}/keep", None, headers).status == status, headers
