"""Runs docs/guides/sessions-and-rate-limits.md, and each method of the adapters, with Django and limits."""

import http.cookiejar
import json
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from raft_harness import Process, eventually
from raft_harness.doc_runner import FILE, blocks
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.python_binding import command, environment
from raft_harness.web_servers import kill_group

BLOCKS = blocks(REPOSITORY / "docs/guides/sessions-and-rate-limits.md")

pytestmark = [pytest.mark.full, pytest.mark.deadline(400)]


@pytest.fixture(scope="module")
def packages() -> Path:
    subprocess.run([REPOSITORY / ".ci/venv", "target/frameworks", "python-tests/frameworks.txt"], check=True)
    return next(REPOSITORY.glob("target/frameworks/lib/*/site-packages"))


def test_forked_workers_share_sessions_and_a_limit(packages: Path, tmp_path: Path) -> None:
    node_port, port = free_ports(2)
    env = {"PYTHONPATH": str(packages), "HOME": str(tmp_path)}
    subprocess.run(
        [sys.executable, "-m", "django", "startproject", "mysite", "."], cwd=tmp_path, env=env, check=True
    )
    files = {name[1]: block.text for block in BLOCKS if (name := FILE.match(block.text))}
    (tmp_path / "state.py").write_text(files["state.py"].replace("7300", str(node_port)))
    (tmp_path / "mysite/urls.py").write_text(files["urls.py"])
    for name, addition in {"settings.py": files["settings.py"], "wsgi.py": "import state\n"}.items():
        with (tmp_path / "mysite" / name).open("a") as file:
            file.write(addition)
    (start,) = (block.text.replace("8000", str(port)).split() for block in BLOCKS if block.language == "sh")
    arguments = [sys.executable, "-m", *start, "--preload", "--max-requests", "2"]
    server = Process(arguments, tmp_path / "log", tmp_path, env)
    cookies = urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
    browser = urllib.request.build_opener(cookies, urllib.request.ProxyHandler({}))

    def visit() -> int:
        try:
            with browser.open(f"http://127.0.0.1:{port}/", timeout=120) as response:
                return json.load(response)["visits"]
        except urllib.error.HTTPError as error:
            return error.code

    try:
        eventually(lambda: "Listening at" in server.output(), "gunicorn listens", 120)
        assert [visit() for _ in range(12)] == [*range(1, 11), 429, 429]
    finally:
        kill_group(server)
        print(server.output())


EACH_METHOD = """
import asyncio, inspect
import limits.aio.strategies, limits.errors, limits.storage, limits.strategies, raft_py.limits
from django.core.exceptions import ImproperlyConfigured
from raft_py.django import RaftCache

def raises(kind, call, *arguments):
    try:
        call(*arguments)
    except kind:
        return True

def caller(target, prefix=""):
    def call(name, *arguments):
        result = getattr(target, prefix + name)(*arguments)
        return asyncio.run(result) if inspect.iscoroutine(result) else result
    return call

node = solo(request_timeout=60, max_value_bytes=4096).start()
for prefix in ("", "a"):
    call = caller(RaftCache("__main__.node", {"OPTIONS": {"MAX_BYTES": 100_000}}), prefix)
    assert call("set_many", {"a": 1, 2: [2], "large": bytes(5000)}) == ["large"]
    assert (call("add", "a", 5), call("add", "b", 5), call("set", "c", 6, 0)) == (False, True, None)
    assert (call("incr", "a", 3), call("decr", "a"), call("get", "a", "none", 2)) == (4, 3, "none")
    assert raises(ValueError, call, "incr", "c")
    assert raises(TooLargeError, call, "add", "django.contrib.sessions.cache1", bytes(5000))
    assert call("get_many", ["a", 2, "b", "c"]) == {"a": 3, 2: [2], "b": 5}
    assert (call("touch", "a", None), call("touch", "b", 0), call("has_key", "b")) == (True, True, False)
    assert (call("delete", 2), call("delete_many", ["a"]), call("get", "a")) == (True, None, None)
    assert (call("get_or_set", "d", 7), call("clear"), node.keys()) == (7, None, [])
for options in ({"MAX_ENTRIES": 5}, {"MAX_BYTES": "5"}, {"MAX_BYTES": 0}, {"PREFIX": ""}):
    assert raises(ImproperlyConfigured, RaftCache, "", {"OPTIONS": options})

limit = limits.parse("3/day")
for scheme, strategies in (("raft", limits.strategies), ("async+raft", limits.aio.strategies)):
    storage = limits.storage.storage_from_string(f"{scheme}://{node.address}", prefix="l/")
    for strategy in strategies.STRATEGIES.values():
        call = caller(strategy(storage))
        assert [call("hit", limit) for _ in range(4)] + [call("test", limit)] == [1, 1, 1, 0, 0]
        reset_time, remaining = call("get_window_stats", limit)
        assert (remaining, 80_000 < reset_time - time.time() <= 86_400) == (0, True)
        assert (call("clear", limit), call("hit", limit)) == (None, True)
        assert caller(storage)("check") and caller(storage)("reset") > 0 and node.keys() == []
assert raises(ConfigError, lambda: limits.storage.storage_from_string("raft://", socket_timeout=1))
node.stop()
for scheme in ("raft", "async+raft"):
    storage = limits.storage.storage_from_string(f"{scheme}://__main__.node", wrap_exceptions=True)
    assert raises(limits.errors.StorageError, caller(storage), "acquire_entry", "k", 1, 1)
"""


SESSIONS = """
import asyncio
from django.conf import settings
from raft_py.django import SessionStore

caches = {"default": {"BACKEND": "raft_py.django.RaftCache", "LOCATION": "__main__.node"}}
settings.configure(CACHES=caches, SECRET_KEY="secret")
node = solo(request_timeout=60, max_value_bytes=4096).start()
session = SessionStore()
session["user"] = "ann"
session.save()
key = session.session_key

def fails(kind, call):
    try:
        call()
    except kind:
        return True

session["cart"] = "x" * 5000
assert fails(TooLargeError, session.save) and fails(TooLargeError, lambda: asyncio.run(session.asave()))
assert SessionStore(key).load() == asyncio.run(SessionStore(key).aload()) == {"user": "ann"}
session._cache.set("django.contrib.sessions.cached_db" + key, "x" * 5000)
unknown = SessionStore("x" * 32)
assert (unknown.load(), unknown.session_key) == ({}, None)
node.stop()
session = SessionStore(key)
assert fails(RaftError, session.load) and fails(RaftError, lambda: asyncio.run(session.aload()))
assert session.session_key == key
"""


OUTAGE = """
import asyncio
from raft_py.django import RaftCache

node = leaderless(request_timeout=2).start()
cache = RaftCache("__main__.node", {"OPTIONS": {"IGNORE_EXCEPTIONS": True}})
began = time.monotonic()
assert (cache.get("a", 5), cache.get_many("ab"), cache.set("a", 1)) == (5, {}, None)
assert (cache.set_many({"a": 1}), cache.add("a", 1), cache.incr("a")) == (["a"], False, None)
assert (cache.touch("a"), cache.delete("a"), cache.delete_many("a"), cache.clear()) == (0, 0, None, None)
assert (cache.get_or_set("a", 6), asyncio.run(cache.aget("a", 7)), "a" in cache) == (6, 7, False)
assert time.monotonic() - began < 12  # Each of these 15 requests would otherwise take at least a second.

session, copy = "django.contrib.sessions.cache1", "django.contrib.sessions.cached_db1"
assert cache.get(copy) is None
node.stop()
for call, *arguments in (
    (cache.get, session), (cache.set, session, 1), (cache.add, session, 1), (cache.delete, session),
    (cache.delete, copy), (RaftCache("__main__.node", {}).get, "a"),
):
    try:
        call(*arguments)
    except RaftError:
        continue
    sys.exit(f"{call} has ignored the outage")
"""


@pytest.mark.parametrize(
    "program", [EACH_METHOD, SESSIONS, OUTAGE], ids=["each method", "sessions survive errors", "outage"]
)
def test_blocking_and_async_calls(program: str, packages: Path) -> None:
    env = environment()
    env["PYTHONPATH"] += f":{packages}"
    subprocess.run(command(program), env=env, check=True, timeout=300)
