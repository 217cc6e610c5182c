"""The check that keeps the subpackages of `raft_py` away from each other's private members."""

from pathlib import Path

import pytest
from private_members import violations

OWNER = "class Store:\n    def __init__(self):\n        self._calls = 1\n"


@pytest.mark.parametrize(
    ("subpackage", "source", "count"),
    [
        ("_node", "store._calls", 1),
        ("_node", "hasattr(store, '_calls')", 1),
        ("_node", "from raft_py._kv.store import _calls", 1),
        ("_node", "self._calls, super()._calls, store.calls, row._replace", 0),
        ("_kv", "store._calls", 0),
    ],
)
@pytest.mark.full
def test_only_the_owner_and_its_subclasses_use_a_private_member(
    tmp_path: Path, subpackage: str, source: str, count: int
) -> None:
    for name, text in {"_kv/store.py": OWNER, f"{subpackage}/user.py": source}.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert len(list(violations(tmp_path))) == count
