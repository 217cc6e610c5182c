"""Which edits change the fingerprint of a replicated class, and what nodes report about it."""

import importlib
import sys
import types
from contextlib import ExitStack

import pytest
from raft_harness import eventually
from raft_harness.ports import free_ports
from raft_py import RaftNode
from raft_py._objects.class_fingerprint import fingerprint_classes
from raft_py.batteries import ReplCounter, ReplDict

STATE = '''
import os
from dataclasses import dataclass
from raft_py import replicated
from . import taxes
from .pricing import discount

LIMIT = 100
RATES = {"eur": 1}
RATES["usd"] = 2
RATES.update(gbp=3)
PROCESS = os.getpid(), __file__
amount = "a global with the name of a parameter"

@dataclass
class Item:
    colour: str = "red"

def rounded(value, digits=2):
    return round(value, digits)

HANDLERS = {}

def handler(function):
    HANDLERS[function.__name__] = function
    return function

@handler
def refund():
    return "refunded"

class Rule:
    pass

class Minimum(Rule):
    least = 17

class Base:
    def handle(self, name):
        return HANDLERS[name](), Rule.__subclasses__()

    def describe(self):
        return f"{self.total!r:>{LIMIT}} in total"

class Shop(Base):
    """Sells things."""
    fee = 7

    def __init__(self, bonus):
        self.total = bonus

    @replicated
    def sell(self, amount):
        # Large orders are refused.
        if amount <= LIMIT:
            self.total += rounded(amount * RATES["usd"] * taxes.RATE - discount()) + self.fee

    @property
    def process(self):
        return PROCESS[0]

shop = Shop(bonus=11)

def view():
    return "hello"
'''
FILES = {
    "__init__.py": "",
    "state.py": STATE,
    "pricing.py": "BASE = 13\ndef discount():\n    return BASE\ndef unused():\n    return 'never'\n",
    "taxes.py": "RATE = 1.19\nOTHER = 'rate'\n",
}
EDITS = {
    "amount <= LIMIT": "amount < LIMIT",
    "LIMIT = 100": "LIMIT = 101",
    '"eur": 1': '"eur": 4',
    '["usd"] = 2': '["usd"] = 5',
    "gbp=3": "gbp=6",
    '"red"': '"blue"',
    "digits=2": "digits=3",
    "round(value, digits)": "round(-value, digits)",
    "in total": "in all",
    "fee = 7": "fee = 8",
    "PROCESS[0]": "PROCESS[1]",
    "BASE = 13": "BASE = 14",
    "1.19": "1.07",
    "bonus=11": "bonus=12",
    "refunded": "returned",
    "least = 17": "least = 18",
}
HARMLESS_EDITS = {
    "# Large orders": "\n\n        # Big orders",
    "Sells things": "Has a docstring",
    '"hello"': '"goodbye"',
    "import discount": "import unused, discount",
    "'never'": "'ever'",
    "'rate'": "'value'",
    "a global with": "something with",
}


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Imports an edited copy of the files from another path, and returns its module `state`."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    packages = []

    def load(old="", new=""):
        assert any(old in text for text in FILES.values())
        packages.append(package := tmp_path / f"edited_shop_{len(packages)}")
        package.mkdir()
        for name, text in FILES.items():
            (package / name).write_bytes((text.replace(old, new) if old else text).encode())
        importlib.invalidate_caches()
        return importlib.import_module(f"{package.name}.state")

    yield load
    for name in [name for name in sys.modules if name.startswith("edited_shop_")]:
        del sys.modules[name]


def of(module):
    return fingerprint_classes([module.Shop])


def test_equal_source_has_one_fingerprint_on_every_version_of_python(load):
    assert of(load()) == of(load("\n", "\r\n")) == 0xB51031138F9B4A5D


def test_only_the_code_that_a_class_can_reach_counts(load):
    original = of(load())
    assert [old for old, new in EDITS.items() if of(load(old, new)) == original] == []
    assert [old for old, new in HARMLESS_EDITS.items() if of(load(old, new)) != original] == []


def test_a_file_that_was_edited_after_its_import_does_not_count_as_loaded(load, tmp_path):
    stale, edited = load(), load("amount <= LIMIT", "amount < LIMIT")
    (tmp_path / "edited_shop_0/state.py").write_text(STATE.replace("amount <= LIMIT", "amount < LIMIT"))
    assert of(stale) != of(edited)


def test_code_without_a_file_has_a_fingerprint_too(monkeypatch):
    cell = STATE.replace("from . import taxes", "").replace("from .pricing import discount", "")

    def in_notebook(old="", new=""):
        monkeypatch.setitem(sys.modules, "notebook", notebook := types.ModuleType("notebook"))
        exec(cell.replace(old, new).replace("__file__", "''"), vars(notebook))
        return of(notebook)

    original = in_notebook()
    # Only a file shows the arguments of a constructor, and which subclasses are current.
    edits = {old: new for old, new in EDITS.items() if old in cell and old not in ("bonus=11", "least = 17")}
    assert [old for old, new in edits.items() if in_notebook(old, new) == original] == []
    assert in_notebook("import os", "\n\nimport os") == in_notebook('"hello"', '"goodbye"') == original


def test_the_classes_of_the_package_differ_by_name():
    assert fingerprint_classes([ReplDict]) != fingerprint_classes([ReplCounter])


@pytest.mark.full
def test_members_report_different_code_until_it_is_equal_again(load, tmp_path):
    ports = {"abc"[n]: port for n, port in enumerate(free_ports(3))}
    peers = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    with ExitStack() as stack:

        def start(name, *edit):
            shared = {"hits": ReplCounter(), "shop": load(*edit).shop}
            node = RaftNode(name, ports[name], peers=peers, data_dir=tmp_path / name, shared=shared)
            return stack.enter_context(node)

        def reports(node):
            return [it["detail"] for it in node.explain()["reasons"] if it["code"] == "code_differs"]

        nodes = [start("a"), start("b"), start("c", "fee = 7", "fee = 8")]
        old, new = f"{of(load()):016x}", f"{of(load('fee = 7', 'fee = 8')):016x}"
        expected = [f"Members run different code for shop: a has {old}, b has {old}, c has {new}"]
        eventually(lambda: all(reports(node) == expected for node in nodes), "every member says so")
        assert "code_differs" in [problem["code"] for problem in nodes[0].status()["problems"]]
        nodes.pop().stop()
        nodes.append(start("c", '"hello"', '"goodbye"'))
        eventually(lambda: not any(node.explain()["reasons"] for node in nodes), "all are healthy", 60)
