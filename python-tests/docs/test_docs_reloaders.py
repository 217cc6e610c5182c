"""Edits classes and a Database under the real development servers."""

import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException
from pathlib import Path

import pytest
from raft_harness import Process, eventually
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.web_servers import fetch, kill_group

STATE = """
from dataclasses import dataclass
from raft_py import RaftNode, replicated
from raft_py.database import Database
import pricing
from pricing import shipping

TAX = 1000
EXTRAS = {"wrapping": 2000}

@dataclass
class Item:
    weight: int = 3000

def fee(handling=4000):
    return handling + 5000

class Priced:
    deposit = 6000

    @property
    def price(self):
        return 7000 + self.deposit + TAX + EXTRAS["wrapping"] + Item().weight + fee()

class Bank(Priced):
    def __init__(self):
        self.amounts = []

    @replicated
    def pay(self):
        self.amounts.append(self.price + shipping() + pricing.RATE + 10000)

    def paid(self):
        return self.amounts

class Ledger(Priced, Database):
    tables = "CREATE TABLE payments (amount INTEGER)"

    @replicated
    def pay(self):
        self.db.execute("INSERT INTO payments VALUES (? + 10000)", (self.price + shipping() + pricing.RATE,))

    def paid(self):
        return [amount for (amount,) in self.db.execute("SELECT amount FROM payments ORDER BY rowid")]

bank, ledger = Bank(), Ledger()
shared = {"bank": bank, "ledger": ledger}
node = RaftNode("a", PORT, single=True, shared=shared, workers=True, request_timeout=60).start()

def pay():
    bank.pay(), ledger.pay()
    return {"bank": bank.paid(), "ledger": ledger.paid()}

def loaded():
    return {"price": Priced().price + shipping() + pricing.RATE + 10000}
"""
ACCOUNTS = """
from raft_py import RaftNode, replicated

class Accounts:
    def __init__(self):
        self.emails = {}

    @replicated
    def sign_up(self, username, email):
        return self.emails.setdefault(username, email) == email and 500

    def email_of(self, username):
        return self.emails.get(username)

accounts = Accounts()
node = RaftNode("accounts", PORT, single=True, shared={"accounts": accounts}, workers=True).start()
accounts.sign_up("ann", "ann@example.com")

def pay():
    result = accounts.sign_up("500", "a@example.com")
    return {"result": result, "emails": [accounts.email_of(str(n)) for n in range(5 * 100, result + 1)]}

def loaded():
    return {"price": 500}
"""
PRICING = "RATE = 8000\n\ndef shipping():\n    return 9000\n"
FLASK = """
import flask, state
app = flask.Flask(__name__)
app.get("/")(state.loaded), app.get("/pay")(state.pay)
"""
FASTAPI = """
import contextlib, fastapi, state

@contextlib.asynccontextmanager
async def lifespan(app):
    with state.node:
        yield

app = fastapi.FastAPI(lifespan=lifespan)
app.get("/")(state.loaded), app.get("/pay")(state.pay)
"""
URLS = """
import state
from django.http import JsonResponse
from django.urls import path
urlpatterns = [path("", lambda _: JsonResponse(state.loaded()))]
urlpatterns += [path("pay", lambda _: JsonResponse(state.pay()))]
"""
SERVERS = {
    "flask": "-m flask --app flask_app run --debug --port {port}",
    "django": "manage.py runserver {port}",
    "uvicorn": "-m uvicorn fastapi_app:app --reload --port {port}",
}
# Each number is in another kind of place. An edit adds a term to one of them, and so raises the price by 1.
EDITS = [(f"{n}000", f"{n}000 + 1") for n in range(1, 11)]
EDITS += [(f"{n}000 + 1", f"{n}000 + 2") for n in range(1, 11)]


def edit(directory: Path, old: str, new: str) -> None:
    for file in (directory / "state.py", directory / "pricing.py"):
        text = file.read_text()
        edited = re.sub(rf"\b{re.escape(old)}\b", new, text)
        if edited != text:
            (directory / "edited").write_text(edited)
            (directory / "edited").replace(file)


@contextmanager
def serving(framework: str, tmp_path: Path, state: str, fastapi: str) -> Iterator[int]:
    """Runs a development server, and yields its port. No edit may cause a replay."""
    subprocess.run([REPOSITORY / ".ci/venv", "target/frameworks", "python-tests/frameworks.txt"], check=True)
    packages = next(REPOSITORY.glob("target/frameworks/lib/*/site-packages"))
    env = {"PYTHONPATH": str(packages), "HOME": str(tmp_path), "PYTHONDONTWRITEBYTECODE": "1"}
    node_port, port = free_ports(2)
    files = {"state.py": state.replace("PORT", str(node_port)), "pricing.py": PRICING}
    files |= {"flask_app.py": FLASK, "fastapi_app.py": fastapi}
    if framework == "django":
        start = [sys.executable, "-m", "django", "startproject", "mysite", "."]
        subprocess.run(start, cwd=tmp_path, env=env, check=True)
        # The reloader's parent imports the models too.
        settings = (tmp_path / "mysite/settings.py").read_text()
        settings += "INSTALLED_APPS = ['mysite']\nMIDDLEWARE = []\n"
        files |= {"mysite/urls.py": URLS, "mysite/models.py": "import state", "mysite/settings.py": settings}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    command = [sys.executable, *SERVERS[framework].format(port=port).split()]
    server = Process(command, tmp_path / "log", tmp_path, env)
    try:
        yield port
        assert "replays commands" not in server.output()
    finally:
        kill_group(server)
        print(server.output())


def await_reload(port: int, price: int) -> None:
    def has_loaded() -> bool:
        with suppress(OSError, HTTPException, ValueError):
            return fetch(port) == {"price": price}
        return False

    eventually(has_loaded, f"it reloads with the price {price}", 120, 0.2)


@pytest.mark.long
@pytest.mark.deadline(1200)
@pytest.mark.parametrize("framework", SERVERS)
def test_twenty_edits_take_effect_and_keep_the_data(framework: str, tmp_path: Path) -> None:
    with serving(framework, tmp_path, STATE, FASTAPI) as port:
        prices = []
        for price, (old, new) in enumerate([("no edit", ""), *EDITS], 55000):
            wait_for_reloader()
            edit(tmp_path, old, new)
            await_reload(port, price)
            prices.append(price)
            assert fetch(port, "/pay") == {"bank": prices, "ledger": prices}


@pytest.mark.long
@pytest.mark.deadline(1200)
@pytest.mark.parametrize("framework", SERVERS)
def test_a_class_that_is_called_during_its_import_survives_ten_edits(framework: str, tmp_path: Path) -> None:
    # Each edit changes the result of `sign_up`, so a replay would halt the object.
    with serving(framework, tmp_path, ACCOUNTS, FASTAPI.replace("lifespan=lifespan", "")) as port:
        for price in range(500, 511):
            wait_for_reloader()
            edit(tmp_path, str(price - 1), str(price))
            await_reload(port, price)
            assert fetch(port, "/pay") == {"result": price, "emails": ["a@example.com"] * (price - 499)}


def wait_for_reloader() -> None:
    """Reloaders poll once a second, and miss an edit before their first poll. Nothing reports that poll."""
    time.sleep(2.5)
