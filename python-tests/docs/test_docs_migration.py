"""Pastes the settings of docs/migration/redis.md into projects that were configured for Redis."""

import inspect
import re
import subprocess
import sys
from pathlib import Path

import pytest
from raft_harness import Process
from raft_harness.doc_runner import FILE, blocks
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.web_servers import kill_group
from raft_py.django_settings import replace_redis

PAGE = REPOSITORY / "docs/migration/redis.md"
FILES = {
    name[1]: block.text
    for page in (REPOSITORY / "docs/getting-started/three-hosts.md", PAGE)
    for block in blocks(page)
    if (name := FILE.match(block.text)) and name[1] in ("state.py", "raft_settings.py", "raft_wsgi.py")
}
REDIS_SETTINGS = """
REDIS = "redis://:hunter2@127.0.0.1:1"
CELERY_BROKER_URL = CELERY_RESULT_BACKEND = f"{REDIS}/0"
CELERY_BROKER_PASSWORD = "hunter2"
CELERY_BROKER_TRANSPORT_OPTIONS = {"sentinel_kwargs": {"password": "hunter2"}}
CACHES = {
    "default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": REDIS, "OPTIONS": {"PASSWORD": ""}},
    "pages": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": REDIS, "TIMEOUT": None},
    "avatars": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
}
SESSION_ENGINE = "django.contrib.sessions.backends.cache"
CHANNEL_LAYERS = {"default": {"BACKEND": "channels_redis.core.RedisChannelLayer", "CONFIG": {"hosts": []}}}
"""
CELERY_APPLICATION = """
from celery import Celery

app = Celery("mysite")
app.config_from_object("django.conf:settings", namespace="CELERY")

@app.task
def add(a, b):
    return a + b
"""

pytestmark = [pytest.mark.full, pytest.mark.deadline(400)]


class Project:
    """A Django project with the tutorial's state.py, and the page's modules."""

    def __init__(self, directory: Path) -> None:
        self.directory, port = directory, free_ports(1)[0]
        venv = [REPOSITORY / ".ci/venv", "target/frameworks", "python-tests/frameworks.txt"]
        subprocess.run(venv, check=True)
        packages = next(REPOSITORY.glob("target/frameworks/lib/*/site-packages"))
        self.env = {"PYTHONPATH": f"{packages}:{directory}", "HOME": str(directory), "NODE": "dev"}
        self.python("-m", "django", "startproject", "mysite", ".")
        self.env["DJANGO_SETTINGS_MODULE"] = "raft_settings"
        self.append("mysite/settings.py", REDIS_SETTINGS)
        self.append("mysite/celery.py", CELERY_APPLICATION)
        for name, text in FILES.items():
            self.append(name, text.replace("7300", str(port)))

    def append(self, name: str, text: str) -> None:
        with (self.directory / name).open("a") as file:
            file.write(text)

    def python(self, *arguments: str) -> None:
        subprocess.run([sys.executable, *arguments], cwd=self.directory, env=self.env, check=True)


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


USE_EVERYTHING = """
import asyncio, raft_wsgi, state
from asgiref.testing import ApplicationCommunicator
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import get_channel_layer
from django.contrib.sessions.middleware import SessionMiddleware
from django.core.cache import caches
from mysite.celery import add, app

class Consumer(AsyncWebsocketConsumer):
    groups = ["news"]

    async def notify(self, event):
        await self.send(event["text"])

async def main():
    browser = ApplicationCommunicator(Consumer.as_asgi(), {"type": "websocket"})
    await browser.send_input({"type": "websocket.connect"})
    await browser.receive_output(60)
    await get_channel_layer().group_send("news", {"type": "notify", "text": "hello"})
    assert (await browser.receive_output(60))["text"] == "hello"

asyncio.run(main())
for name in ("default", "pages", "avatars"):
    caches[name].set("key", name)
SessionMiddleware(print).SessionStore().create()
add.delay(1, 2)
assert app.conf.result_backend == "raft://state.node?global_keyprefix=mysite/celery/"
assert state.node.keys() == state.node.keys("mysite/")
assert {key.split("/")[1] for key in state.node.keys()} == {"cache", "celery", "channels", "sessions"}
assert {key.split("/")[2] for key in state.node.keys("mysite/cache/")} == {"default", "pages"}
assert caches["pages"].default_timeout is None
"""


def test_two_modules_move_a_packaged_application(project: Project) -> None:
    project.python("-c", USE_EVERYTHING)


def test_local_settings_move_a_package_that_reads_a_setting_during_its_import(project: Project) -> None:
    project.append("mysite/__init__.py", "from django.conf import settings\nsettings.CELERY_BROKER_URL\n")
    project.append("mysite/settings.py", "from .local_settings import *\n")
    project.append("mysite/local_settings.py", f"TIME_ZONE = 'Europe/Oslo'\n{FILES['raft_settings.py']}")
    project.env["DJANGO_SETTINGS_MODULE"] = "mysite.settings"
    project.python("-c", USE_EVERYTHING)
    project.python("-c", "import mysite.settings as it; assert it.TIME_ZONE == 'Europe/Oslo'")


@pytest.mark.parametrize("engine", ["db", "cached_db", "cache"])
def test_settings_that_did_not_name_redis_stay(project: Project, engine: str) -> None:
    kept = {
        "SESSION_ENGINE": f"django.contrib.sessions.backends.{engine}",
        "SESSION_CACHE_ALIAS": "avatars",
        "CELERY_BROKER_URL": "amqp://rabbitmq",
        "CELERY_RESULT_BACKEND": "django-db",
        "CHANNEL_LAYERS": {"default": {"BACKEND": "channels.layers.InMemoryChannelLayer"}},
    }
    project.append("mysite/settings.py", f"globals().update({kept})")
    project.python("-c", f"import raft_settings; assert {kept}.items() <= vars(raft_settings).items()")


def test_a_cache_can_stay_on_redis(project: Project) -> None:
    (line,) = re.findall(r"`(from \S+ import CACHES)`", PAGE.read_text())
    project.append("raft_settings.py", f"\n{line}\n")
    program = """
import raft_settings as new, mysite.settings as old
assert new.CACHES["default"]["BACKEND"] == "django_redis.cache.RedisCache" and new.CACHES == old.CACHES
assert new.CELERY_BROKER_URL.startswith("raft://")
"""
    project.python("-c", program)


TWO_APPLICATIONS = """
import os, subprocess, sys, raft_wsgi, state
from django.core.cache import cache
from mysite.celery import add, app

# The worker gets Redis's URL from its environment, as from a Compose file that nobody has edited.
env = {**os.environ, "CELERY_BROKER_URL": "redis://:hunter2@127.0.0.1:1/0"}
env["CELERY_RESULT_BACKEND"] = env["CELERY_BROKER_URL"]
other = "from mysite.celery import add; from django.core.cache import cache; add.delay(3, 4); cache.set(1, 1)"
subprocess.run([sys.executable, "-c", other], env={**env, "DJANGO_SETTINGS_MODULE": "other"}, check=True)
arguments = [sys.executable, "-m", "celery", "--app", "mysite", "worker", "--pool", "solo"]
worker = subprocess.Popen(arguments, env=env, stdout=open("log", "w"), stderr=subprocess.STDOUT)
try:
    assert add.delay(1, 2).get(timeout=120) == 3
    (stats,) = app.control.inspect(timeout=120, limit=1).stats().values()
finally:
    worker.terminate()
    worker.wait()
assert stats["total"] == {"mysite.celery.add": 1}
assert cache.get(1) is None and state.node.keys("other/cache/")
log = open("log").read()
assert "still name Redis: REDIS." in log and "hunter2" not in f"{stats} {log}"
"""


def test_applications_share_neither_tasks_nor_entries_and_reveal_no_password(project: Project) -> None:
    project.append("other.py", FILES["raft_settings.py"].replace('"mysite/"', '"other/"'))
    project.python("-c", TWO_APPLICATIONS)


def test_all_pages_give_a_new_project_the_same_settings() -> None:
    pages = [REPOSITORY / "README.md", *REPOSITORY.glob("docs/**/*.md")]
    shown = [block.text for page in pages for block in blocks(page) if "CACHES = " in block.text]
    lines = {tuple(re.findall(r"(?m)^(?:RAFT|CACHES|SESSION_\w+)\b.*", text)) for text in shown}
    assert len({"\n".join(it).replace("raft://state.node", "raft://") for it in lines}) == 1, lines


FILL = """
import os, sqlite3, sys, flask, flask_caching, flask_session, raft_py.flask, raft_wsgi, state
from django.contrib.auth.models import User
from django.core.cache import caches
from django.test import Client
from mysite.celery import add

URL, (quota, max_keys, caching, cachelib, session) = "raft://state.node", sys.argv[1:]
app, config = flask.Flask("app"), {"URL": URL, "raft_py": raft_py}
exec(f"{caching}\\n{session}", config)
app.config.from_mapping(config)
flask_session.Session(app)
app.get("/<name>")(lambda name: flask.session.setdefault("user", name))
filled = [caches["default"], caches["pages"], flask_caching.Cache(app).cache, eval(cachelib)]

def log_in(name):
    django_browser, flask_browser = Client(), app.test_client()
    django_browser.force_login(User.objects.create(username=name, is_staff=True))
    flask_browser.get(f"/{name}")
    return lambda: (django_browser.get("/admin/").status_code, flask_browser.get("/x").text) == (200, name)

ann_is_logged_in = log_in("ann")
value = os.urandom(300_000)
for n in range(10 * int(quota) // len(value) + 1):
    cache = filled[n % len(filled)]
    cache.set(f"key{n}", value, 3600)
    assert cache.has_key(f"key{n}") if hasattr(cache, "has_key") else cache.has(f"key{n}")
assert ann_is_logged_in() and log_in("bob")()
for first in range(0, int(max_keys), 500):
    assert filled[first // 500 % 2].set_many({str(n): "" for n in range(first, first + 500)}, 3600) == []
assert ann_is_logged_in() and log_in("eve")()
assert add.delay(1, 2).get(timeout=120) == 3
assert list(sqlite3.connect("db.sqlite3").execute("SELECT status FROM celery_taskmeta")) == [("SUCCESS",)]
"""


def settings_in_row(use: str) -> str:
    """The code in the first sentence of a replacement in the page's table."""
    (cell,) = re.findall(rf"(?m)^\| {re.escape(use)} \| (.*) \|$", PAGE.read_text())
    return "\n".join(re.findall(r"`(.*?)`", cell.partition(". ")[0]))


@pytest.mark.deadline(1800)
@pytest.mark.parametrize("divisor", [16, pytest.param(1, marks=pytest.mark.long)])
def test_logins_and_tasks_work_after_caching_ten_times_the_quota(project: Project, divisor: int) -> None:
    def scaled(text: str) -> str:
        """Divides the store's quotas and the caches' limits alike."""
        return re.sub(r"\d+ << 20|(?<=max_store_mib=)\d+|(?<=max_keys=)\w+", rf"(\g<0>) // {divisor}", text)

    default = inspect.signature(replace_redis).parameters["max_bytes"].default
    limit = f"max_bytes={default // divisor}, prefix="
    for path in (project.directory / name for name in FILES):
        path.write_text(scaled(path.read_text()).replace("prefix=", limit))
    results = 'CELERY_RESULT_BACKEND = "db+sqlite:///db.sqlite3"\nALLOWED_HOSTS = ["testserver"]\n'
    project.append("mysite/settings.py", results)
    project.python("manage.py", "migrate")
    ((mib, keys),) = re.findall(r"max_store_mib=(\d+), max_keys=(\w+)", FILES["state.py"])
    quotas = [str(quota // divisor) for quota in (int(mib) << 20, int(keys))]
    rows = map(settings_in_row, ["Flask-Caching", "cachelib's `RedisCache`", "Flask-Session"])
    arguments = [sys.executable, "-m", "celery", "--app", "mysite", "worker", "--concurrency", "1"]
    worker = Process(arguments, project.directory / "log", project.directory, project.env)
    try:
        project.python("-c", FILL, *quotas, *map(scaled, rows))
    finally:
        kill_group(worker)
        print(worker.output())
