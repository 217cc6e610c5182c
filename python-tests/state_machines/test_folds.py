"""A `datetime` or `time` keeps its `fold` from cluster version 9 on. Below it, nothing differs from 0.12."""

import asyncio
import shutil
from datetime import UTC, datetime, time
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.process import REPOSITORY
from raft_harness.python_binding import solo
from raft_py import Batch, OverloadedError, RaftClient, RaftNode, call_async, latest, replicated
from raft_py._objects.machine_host import MachineHost
from raft_py.database import Database, OnDisk
from raft_py.testing import open_database

SECOND = datetime(2026, 11, 1, 1, 30, fold=1)
VALUES = [SECOND, SECOND.replace(microsecond=5, tzinfo=UTC), SECOND.time(), time(1, 30)]
FOLDS = {8: [0, 0, 0, 0], 9: [1, 1, 1, 0]}


def folds(values: list[Any]) -> list[int]:
    assert values == VALUES, "a comparison ignores the fold"
    return [value.fold for value in values]


class Calls:
    errors = (ValueError,)

    @replicated
    def receive(self, values: list[Any]) -> list[int]:
        return folds(values)

    @replicated
    def create(self) -> list[Any]:
        return VALUES

    @replicated
    def fail(self) -> None:
        raise ValueError(VALUES)

    def echo(self, values: Any) -> Any:
        return values


class Agenda(Calls):
    def __init__(self) -> None:
        self.values: list[Any] = []

    @replicated
    def store(self) -> None:
        self.values = list(VALUES)


class Table(Calls, Database):
    tables = "CREATE TABLE notes (text TEXT)"


class Files(Calls, OnDisk):
    def open(self, folder: Path) -> str | None:
        self.mark = folder / "mark"
        return self.mark.read_text() if self.mark.exists() else None

    def save(self, mark: str) -> None:
        self.mark.write_text(mark)

    def copy(self, folder: Path) -> None:
        shutil.copy(self.mark, folder)


def await_level(node: RaftNode, level: int) -> None:
    eventually(lambda: node.status()["level"] == level, "the cluster version rises")


def check_calls(calls: Calls, level: int) -> None:
    assert calls.receive(VALUES) == FOLDS[level]
    assert folds(calls.create()) == FOLDS[level]
    with pytest.raises(ValueError, match="datetime") as raised:
        calls.fail()
    assert folds(raised.value.args[0]) == FOLDS[level]


@pytest.mark.parametrize(
    "kind", [Agenda, *(pytest.param(kind, marks=pytest.mark.full) for kind in (Table, Files))]
)
def test_calls_keep_a_fold_from_cluster_version_9(tmp_path: Path, kind: type[Calls]) -> None:
    node = solo(data_dir=tmp_path)
    settings: dict[str, Any] = {"peers": node.peers, "data_dir": tmp_path, "request_timeout": TIMEOUT}
    # The last start has no log entry that raises the version.
    for level in (8, 9, 9):
        calls = kind()
        with RaftNode("solo", node.port, shared={"it": calls}, max_cluster_version=level, **settings) as node:
            await_level(node, level)
            check_calls(calls, level)
            node.snapshot()


@pytest.mark.full
@pytest.mark.parametrize("level", [8, 9])
def test_a_client_sends_a_fold_only_from_cluster_version_9(level: int) -> None:
    texts = ['{"$time":"01:30:00 fold=1"}', {"$time": "01:30:00 fold=1"}, {"$time": "1 fold=1", "b": 1}]
    with solo(shared={"it": Agenda()}, max_cluster_version=level) as node:
        await_level(node, level)
        with RaftClient([node.address], timeout=TIMEOUT, shared={"it": (agenda := Agenda())}):
            check_calls(agenda, level)
            assert folds(agenda.echo(VALUES)) == FOLDS[level]
            assert agenda.echo(texts) == texts
            assert asyncio.run(call_async(agenda.receive, VALUES)) == FOLDS[level]
            batch = Batch()
            batch.add(agenda.receive, VALUES)
            batch.add(agenda.receive, VALUES)
            assert batch.execute() == [FOLDS[level]] * 2


@pytest.mark.full
def test_a_fold_is_not_dropped_because_the_cluster_version_is_unknown(monkeypatch) -> None:
    with solo(shared={"it": Agenda()}) as node:
        await_level(node, 10)
        with RaftClient([node.address], timeout=TIMEOUT, shared={"it": (agenda := Agenda())}) as client:
            handle = client._backend.handle()
            native = Mock(wraps=handle.native)
            native.status.side_effect = OverloadedError("too many requests")
            with monkeypatch.context() as patch:
                patch.setattr(handle, "native", native)
                with pytest.raises(OverloadedError):
                    agenda.receive(VALUES)
            assert agenda.receive(VALUES) == FOLDS[9]


@pytest.mark.full
def test_the_first_call_of_a_new_node_and_a_restart_keep_a_fold(tmp_path: Path) -> None:
    with solo(data_dir=tmp_path, state_machine=(agenda := Agenda())) as node:
        assert agenda.receive(VALUES) == FOLDS[9]
        agenda.store()
        node.snapshot()
    with RaftNode("solo", node.port, peers=node.peers, data_dir=tmp_path, state_machine=(agenda := Agenda())):
        assert folds(latest(agenda, timeout=TIMEOUT).values) == FOLDS[9]


@pytest.mark.full
def test_a_database_without_a_node_keeps_a_fold() -> None:
    with open_database(Table()) as table:
        check_calls(table, 9)


def test_below_cluster_version_9_a_replica_has_the_released_encodings() -> None:
    host = MachineHost(Agenda())
    host.level_raised(8)
    commands = [b'{"call":"receive","args":[{"$time":"01:30:00 fold=1"}]}', b'{"call":"store"}']
    refusal, _ = host.apply(list(enumerate(commands, 1)))
    assert '{\\"$time\\": …} has a content that is not valid' in refusal.decode().replace("\\u2026", "…")
    assert b"fold" not in host.snapshot()


def test_a_golden_snapshot_has_folds() -> None:
    golden = (REPOSITORY / "raft-py/tests/golden/object-snapshot/v9/snapshot.json").read_bytes()
    written = MachineHost(Agenda())
    written.level_raised(9)
    written.apply([(3, b'{"call":"store"}')])
    assert written.snapshot() == golden
    restored = MachineHost(agenda := Agenda())
    restored.restore(golden)
    assert folds(agenda.values) == FOLDS[9]
    assert restored.snapshot() == golden
