"""A replica knows the classes that its module imports lazily, although it has never used them."""

import importlib
import sys

import pytest
from raft_py._objects.machine_host import MachineFailure, MachineHost

pytestmark = pytest.mark.skipif(sys.version_info < (3, 15), reason="needs Python 3.15")

MODELS = """
from dataclasses import dataclass

@dataclass
class Order:
    number: int
"""
SHOP = """
lazy from lazy_models import {imported}
lazy from lazy_library import Chart

class Shop:
    def apply(self, order):
        self.order = order
        return order.number
"""
ORDER = b'{"$Order":{"number":7}}'


@pytest.fixture
def make_host(tmp_path, monkeypatch):
    def make(imported="Order", models=MODELS):
        (tmp_path / "lazy_models.py").write_text(models)
        (tmp_path / "lazy_library.py").write_text("Chart = None")
        (tmp_path / "lazy_shop.py").write_text(SHOP.format(imported=imported))
        monkeypatch.syspath_prepend(tmp_path)
        host = MachineHost(importlib.import_module("lazy_shop").Shop())
        host.level_raised(9)
        return host

    yield make
    for name in ("lazy_models", "lazy_library", "lazy_shop"):
        sys.modules.pop(name, None)


@pytest.mark.parametrize("imported", ["Order", "Order as Purchase"])
def test_a_command_imports_only_its_class(make_host, imported):
    assert make_host(imported).apply([(1, ORDER)]) == [b"7"]
    assert "lazy_library" not in sys.modules


def test_a_snapshot_imports_its_class(make_host):
    host = make_host()
    host.restore(b'[1,{"order":%s}]' % ORDER)
    assert host.machine.order.number == 7


@pytest.mark.parametrize("error", ["ValueError", "KeyError", "ImportError"])
def test_a_failed_import_halts_the_object(make_host, error):
    host = make_host(models=f"raise {error}('no settings')")
    with pytest.raises(MachineFailure, match=r"cannot import Order in lazy_shop.*no settings"):
        host.apply([(1, ORDER)])
