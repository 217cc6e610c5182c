"""What earlier releases have derived from the names of private modules stays valid."""

import pickle

import pytest
import raft_py
from raft_py._objects.machine_protocol import MachineProtocol
from raft_py.batteries import ReplLockManager
from raft_py.database import StatementError

# Written by 0.5.0.
CHANGE = (
    b"ccopy_reg\n_reconstructor\np0\n(craft_py._watch\nChange\np1\nc__builtin__\ntuple\np2\n(Vk\np3\nI1\nI2\n"
    b"I00\ng0\n(craft_py._requests\nKeyValue\np4\ng2\n(g3\nI0\nI1\nI1\nI1\nNtp5\ntp6\nRp7\ntp8\ntp9\nRp10\n."
)


def test_a_pickled_change_loads() -> None:
    assert pickle.loads(CHANGE) == raft_py.Change("k", 1, 2, False, raft_py.KeyValue("k", 0, 1, 1, 1))


@pytest.mark.parametrize("name", ["Condition", "Key", "KeyValue", "Operation", "Prefix", "Transacted"])
def test_a_pickle_finds_the_class_of_a_request(name: str) -> None:
    assert pickle.loads(f"craft_py._requests\n{name}\n.".encode()) is getattr(raft_py, name)


def test_a_pickled_statement_error_loads() -> None:
    error = pickle.loads(b"craft_py._sql_errors\nStatementError\n(Vno such table\ntR.")
    assert (type(error), error.args) == (StatementError, ("no such table",))


def test_a_pickled_defaultdict_of_a_restored_state_loads() -> None:
    factory = b"(craft_py._collections_codec\n_CopyOf\no(V_default\nI7\ndb"
    assert pickle.loads(b"ccollections\ndefaultdict\n(" + factory + b"tR.")["missing"] == 7


def test_the_lock_manager_keeps_its_pickled_name_and_its_commands() -> None:
    assert pickle.loads(b"craft_py._locks\nReplLockManager\n.") is ReplLockManager
    command = MachineProtocol(ReplLockManager).encode_command({"call": "_release", "args": ["a", "b"]})
    assert command == b'{"call":"_release","args":["a","b"]}'
