"""Runs the adapters with the frameworks: their methods, and the settings in the guides."""

import http.cookiejar
import importlib.util
import json
import shlex
import subprocess
import sys
import sysconfig
import urllib.error
import urllib.request
from functools import partial
from pathlib import Path

import pytest
from raft_harness import Process, eventually
from raft_harness.doc_runner import FILE, block_with, blocks
from raft_harness.ports import free_ports, is_free
from raft_harness.process import REPOSITORY
from raft_harness.python_binding import command, environment
from raft_harness.web_servers import fetch, kill_group

GUIDE = REPOSITORY / "docs/guides/sessions-and-rate-limits.md"
BLOCKS = blocks(GUIDE)

pytestmark = [pytest.mark.full, pytest.mark.deadline(400)]


@pytest.fixture(scope="module")
def packages() -> Path:
    if importlib.util.find_spec("flask_session"):  # .ci/python-versions installs those for its Python.
        return Path(sysconfig.get_path("purelib"))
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
import asyncio, inspect, warnings
import limits.aio.strategies, limits.errors, limits.storage, limits.strategies, raft_py.limits
from django.core.cache import CacheKeyWarning
from django.core.exceptions import ImproperlyConfigured
from raft_py.django import RaftCache

def raises(kind, call, *arguments):
    try:
        call(*arguments)
    except kind:
        return True

def caller(target, prefix=""):
    def call(name, *arguments, **named):
        result = getattr(target, prefix + name)(*arguments, **named)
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
    with warnings.catch_warnings():
        warnings.simplefilter("error", CacheKeyWarning)
        for key in ("two words", "line\\n", "long" * 500):
            assert (call("add", key, 1), call("get", key), call("delete", key)) == (True, 1, True)
    assert (call("get_or_set", "d", 7), call("clear"), node.keys()) == (7, None, [])
# An awaited call that used a thread would need an event loop.
assert raises(StopIteration, RaftCache("__main__.node", {}).aclose().send, None)
for options in ({"MAX_ENTRIES": 5}, {"MAX_BYTES": "5"}, {"MAX_BYTES": 0}, {"PREFIX": ""}):
    assert raises(ImproperlyConfigured, RaftCache, "", {"OPTIONS": options})

limit = limits.parse("3/day")
for scheme, strategies in (("raft", limits.strategies), ("async+raft", limits.aio.strategies)):
    storage = limits.storage.storage_from_string(f"{scheme}://{node.address}", prefix="l/")
    assert raises(ConfigError, lambda: caller(storage)("incr", "k", 1, elastic_expiry=True))
    for name in ("fixed-window", "moving-window", "sliding-window-counter"):
        call = caller(strategies.STRATEGIES[name](storage))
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


OLD_LIMITS = """
import limits.storage, pytest

del limits.storage.SlidingWindowCounterSupport
with pytest.raises(ImportError, match="needs limits 4.1 or later"):
    import raft_py.limits
"""


SESSIONS = """
import asyncio, django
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
is_async = django.VERSION >= (5, 1)  # Earlier sessions have no async methods.
assert fails(TooLargeError, session.save) and SessionStore(key).load() == {"user": "ann"}
if is_async:
    assert fails(TooLargeError, lambda: asyncio.run(session.asave()))
    assert asyncio.run(SessionStore(key).aload()) == {"user": "ann"}
session._cache.set("django.contrib.sessions.cached_db" + key, "x" * 5000)
unknown = SessionStore("x" * 32)
assert (unknown.load(), unknown.session_key) == ({}, None)
node.stop()
session = SessionStore(key)
assert fails(RaftError, session.load)
if is_async:
    assert fails(RaftError, lambda: asyncio.run(session.aload()))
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


DJANGO_REDIS = """
import os
from raft_py.django import RaftCache

node = solo(request_timeout=60).start()
cache, other = (RaftCache("raft://__main__.node", {"KEY_PREFIX": prefix}) for prefix in ("a:*", "a:b"))
for each, version in ((cache, 1), (cache, 2), (other, 1)):
    each.set_many({"user:1": 1, "user:2": "two", "page": 3}, version=version)
assert (cache.keys("user:*"), cache.delete_pattern("user:*", itersize=5)) == (["user:1", "user:2"], 2)
assert (cache.keys("*"), cache.keys("*2", version=2)) == (["page"], ["user:2"])
assert cache.delete_pattern("*", prefix="a:b") == 3
with cache.lock("report", timeout=1000):
    assert not cache.lock("report", blocking=False).acquire() and other.lock("report").acquire()
    assert not cache.lock("report", blocking_timeout=0.01).acquire() and "report" in cache
    assert f"(pid {os.getpid()}) ".encode() in cache.get("report")
assert "report" not in cache
"""


FLASK = """
import datetime, flask, flask_caching, flask_session, pytest
from raft_py.flask import RaftCache

app, url = flask.Flask("app"), "raft://__main__.node"
app.config.update(CACHE_TYPE="raft_py.flask.RaftCache", CACHE_RAFT_URL=url)
app.config.update(SESSION_TYPE="cachelib", SESSION_CACHELIB=RaftCache(url), TESTING=True)
flask_session.Session(app)
extension = flask_caching.Cache(app)
cache, node = extension.cache, solo(request_timeout=60, max_value_bytes=4096).start()

@app.get("/<int:size>")
def visit(size):
    flask.session.update(visits=flask.session.get("visits", 0) + 1, cart="x" * size)
    return str(flask.session["visits"])

assert cache.set_many({"a": None, 2: [2], "large": bytes(5000)}, datetime.timedelta(days=1)) == ["a", 2]
assert (cache.has("a"), cache.has("large"), cache.get_many("2", "b")) == (True, False, [[2], None])
assert (cache.add("a", 1), cache.add("b", 1), cache.set("b", bytes(5000))) == (False, True, False)
assert (cache.delete("a"), cache.delete("b"), cache.delete_many(2), node.keys()) == (True, False, [2], [])
assert (cache.inc("n", 5), cache.dec("n"), cache.set("a", 1, 0), cache.set("b", 1, -1)) == (5, 4, True, True)
assert [item.lease for item in node.items()] == [None] * 6
count = extension.memoize()(lambda: cache.inc("n"))
browser = app.test_client()
assert (browser.get("/1").text, count(), count(), cache.clear(), count()) == ("1", 5, 5, True, 1)
pytest.raises(TooLargeError, browser.get, "/5000")
assert browser.get("/1").text == "2"
for options in ({"host": "localhost"}, {"max_bytes": 0}, {"prefix": ""}):
    pytest.raises(ConfigError, RaftCache, url, **options)
"""


LOCAL_READS = """
import asyncio, flask, flask_caching, flask_session, pytest, raft_py.django, raft_py.flask
from unittest import mock
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from raft_py._adapters.cache_connection import CacheConnection

def is_local(call, *arguments):
    read = CacheConnection.read_locally
    with mock.patch.object(CacheConnection, "read_locally", autospec=True, side_effect=read) as spy:
        call(*arguments)
    return spy.called

class SessionStore(raft_py.django.SessionStore):
    cache_key_prefix = "custom"

node = solo(request_timeout=60).start()
settings.configure(SESSION_ENGINE="__main__")
cache = raft_py.django.RaftCache(node, {"OPTIONS": {"LOCAL_READS": True}})
keys = ["page", "django.contrib.sessions.cache1", "django.contrib.sessions.cached_db1", "custom1"]
awaited = lambda key: asyncio.run(cache.aget(key))
for read in (cache.get, cache.has_key, lambda key: cache.get_many(["a", key]), awaited):
    assert [is_local(read, key) for key in keys] == [True, False, False, False]
cache.set("n", 0.5)
assert not is_local(cache.incr, "n") and not is_local(cache.lock("lock").locked)
assert not is_local(raft_py.django.RaftCache(node, {}).get, "page")
pytest.raises(ImproperlyConfigured, raft_py.django.RaftCache, node, {"OPTIONS": {"LOCAL_READS": "no"}})

app = flask.Flask("app")
app.config.update(CACHE_TYPE="raft_py.flask.RaftCache", CACHE_RAFT_URL=node)
app.config.update(CACHE_OPTIONS={"local_reads": True})
cache = flask_caching.Cache(app).cache
app.config.update(SESSION_TYPE="cachelib", SESSION_CACHELIB=cache, SESSION_KEY_PREFIX="custom", TESTING=True)
flask_session.Session(app)
app.get("/")(lambda: flask.session.setdefault("id", os.urandom(8).hex()))
browser = app.test_client()
assert browser.get("/").text == browser.get("/").text and not is_local(browser.get, "/")
assert is_local(cache.get, "page")
with app.app_context():
    assert all(is_local(read, "page") for read in (cache.get, cache.has, cache.get_many))
"""


@pytest.mark.parametrize(
    "program",
    [EACH_METHOD, OLD_LIMITS, SESSIONS, OUTAGE, DJANGO_REDIS, FLASK, LOCAL_READS],
    ids=[
        "each method",
        "old limits",
        "sessions survive errors",
        "outage",
        "django-redis",
        "flask",
        "local reads",
    ],
)
def test_blocking_and_async_calls(program: str, packages: Path) -> None:
    env = environment()
    env["PYTHONPATH"] += f":{packages}"
    subprocess.run(command(program), env=env, check=True, timeout=300)


CELERY_APPLICATION = """
from celery import Celery
from django.core.cache import cache

app = Celery("mysite")
app.config_from_object("django.conf:settings", namespace="CELERY")

@app.task
def read(key):
    return cache.get(key)
"""
REQUEST = """
from django.contrib.sessions.middleware import SessionMiddleware
from django.core.cache import cache, caches
from mysite.celery import read

cache.set("name", "Raft")
assert read.delay("name").get(timeout=120) == "Raft"
session = SessionMiddleware(print).SessionStore()
session.create()
cache.clear()
assert session.cache_key in caches["sessions"]
"""


def test_the_settings_of_the_guides_replace_redis(packages: Path, tmp_path: Path) -> None:
    env, (port,) = {"PYTHONPATH": str(packages), "HOME": str(tmp_path)}, free_ports(1)
    run = partial(subprocess.run, cwd=tmp_path, env=env, check=True, timeout=300)
    run([sys.executable, "-m", "django", "startproject", "mysite", "."])
    state, settings = block_with(GUIDE, "# state.py"), block_with(GUIDE, "# settings.py")
    (tmp_path / "state.py").write_text(state.text.replace("7300", str(port)))
    (tmp_path / "mysite/celery.py").write_text(CELERY_APPLICATION)
    with (tmp_path / "mysite/settings.py").open("a") as file:
        file.write(block_with(REPOSITORY / "docs/guides/celery.md", "# settings.py").text)
        file.write(settings.text)
    # As with the program `celery`, -P keeps the working directory out of the import path.
    arguments = [sys.executable, "-P", "-m", "celery", "--app", "mysite", "worker", "--concurrency", "1"]
    env["DJANGO_SETTINGS_MODULE"] = "mysite.settings"
    worker = Process(arguments, tmp_path / "log", tmp_path, env)
    try:
        run([sys.executable, "manage.py", "shell", "-c", REQUEST])
    finally:
        kill_group(worker)
        print(worker.output())


CLEARING_TESTS = """
from django.core.cache import cache
from django.test import SimpleTestCase

class First(SimpleTestCase):
    def test_clear(self):
        cache.clear()

class Second(First):
    pass
"""


def test_the_guide_shows_a_cache_entry_that_tests_leave_alone(packages: Path, tmp_path: Path) -> None:
    (temporary := tmp_path / "tmp").mkdir()
    env = {"PYTHONPATH": str(packages), "HOME": str(tmp_path), "TMPDIR": str(temporary)}
    run, port = partial(subprocess.run, cwd=tmp_path, env=env, check=True, timeout=300), free_ports(1)[0]
    run([sys.executable, "-m", "django", "startproject", "mysite", "."])
    state, settings = block_with(GUIDE, "# state.py"), block_with(GUIDE, "# settings.py")
    command = block_with(GUIDE, "manage.py shell")
    page = blocks(REPOSITORY / "docs/libraries/web-applications.md")
    (isolation,) = [block.text for block in page if block.title == "Tests" and block.is_program]
    (tmp_path / "state.py").write_text(isolation + state.text.replace("7300", str(port)))
    (tmp_path / "tests.py").write_text(CLEARING_TESTS)
    with (tmp_path / "mysite/settings.py").open("a") as file:
        file.write(settings.text)
    arguments = [sys.executable, *shlex.split(command.text)[1:]]
    shell = Process(arguments, tmp_path / "log", tmp_path, env, stdin=subprocess.PIPE)

    def has_entry() -> bool:
        return not is_free(port) and "greeting" in str(fetch(port, "/api/keys"))

    try:
        eventually(has_entry, "the node has the entry", 120, 0.2)
        for options in ([], ["--parallel", "2"]):
            run([sys.executable, "manage.py", "test", "tests", *options])
            assert has_entry()
            assert list(temporary.iterdir()) == []
        shell.child.communicate(b"\n", timeout=120)
        assert shell.wait() == 0
    finally:
        shell.kill()
        print(shell.output())
