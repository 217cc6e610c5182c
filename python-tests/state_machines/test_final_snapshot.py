"""A graceful stop takes a snapshot, so that edited code replays nothing. After a crash, it warns."""

import logging
import re
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from logging.handlers import BufferingHandler

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.cli import run_advised_command
from raft_harness.ports import free_ports
from raft_py import DataDirectoryError, FailedError, RaftNode, latest, replicated
from raft_py.database import Database

WARNING = "bank replays commands that ran with"


class Bank:
    def __init__(self):
        self.total = 0

    @replicated
    def deposit(self, amount):
        self.total += amount


class LimitedBank(Bank):
    @replicated
    def deposit(self, amount):
        if amount <= 100:
            self.total += amount


class Notes(Database):
    tables = "CREATE TABLE notes (text TEXT)"

    @replicated
    def add(self):
        self.db.execute("INSERT INTO notes DEFAULT VALUES")


class Host:
    def __init__(self, directory):
        self.data_dir, (self.port,) = directory / "data", free_ports(1)

    def node(self, bank, **more):
        settings = {"single": True, "data_dir": self.data_dir, "request_timeout": TIMEOUT, **more}
        return RaftNode("a", self.port, shared={"bank": bank}, **settings).start(timeout=TIMEOUT)

    def total(self, kind):
        with self.node(bank := kind()):
            return latest(bank).total

    def deposit_without_a_snapshot(self, amount):
        with self.node(bank := Bank(), snapshot_mib=0):
            bank.deposit(amount)

    def snapshots(self):
        return sorted(path.name for path in self.data_dir.glob("snapshot-*[0-9]"))


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def test_an_edit_after_a_graceful_stop_keeps_acknowledged_calls(host, caplog):
    for kind, total in [(Bank, 500), (LimitedBank, 500), (Bank, 1000), (LimitedBank, 1000)]:
        with host.node(bank := kind()):
            bank.deposit(500)
            assert bank.total == total
    assert WARNING not in caplog.text


@pytest.mark.full
def test_a_stop_without_new_commands_takes_no_snapshot(host):
    with host.node(bank := Bank()):
        bank.deposit(1)
    before = host.snapshots()
    with host.node(Bank()) as node:
        node.set("only", "the store")
    assert host.snapshots() == before != []


@pytest.mark.parametrize(("mib", "snapshots"), [(1, 1), (257, 0)])
@pytest.mark.full
def test_a_stop_does_not_copy_a_large_database(host, mib, snapshots):
    shared = {"bank": (bank := Bank()), "notes": Notes()}
    with RaftNode(
        "a", host.port, single=True, data_dir=host.data_dir, shared=shared, request_timeout=60
    ) as node:
        shared["notes"].add()  # Registering a database causes a snapshot, which must not follow this one.
        node.snapshot()
        before = host.snapshots()
        with (host.data_dir / "database-notes/current/sparse").open("wb") as file:
            file.truncate(mib << 20)
        bank.deposit(1)
    assert len({*host.snapshots()} - {*before}) == snapshots


@pytest.mark.full
def test_every_member_takes_its_snapshot(tmp_path):
    ports = {"abc"[n]: port for n, port in enumerate(free_ports(3))}
    peers = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    for kind in (Bank, LimitedBank):
        banks = {name: kind() for name in ports}
        settings = {"peers": peers, "request_timeout": TIMEOUT}
        nodes = [
            RaftNode(it, ports[it], data_dir=tmp_path / it, shared={"bank": banks[it]}, **settings).start()
            for it in ports
        ]
        try:
            banks["a"].deposit(500)
            assert [latest(bank).total for bank in banks.values()] == [500] * 3
        finally:
            for node in nodes:
                node.stop()


@pytest.mark.full
def test_a_replay_by_other_code_is_reported_and_a_rollback_undoes_it(host, caplog):
    host.deposit_without_a_snapshot(500)
    assert host.total(LimitedBank) == 0
    eventually(lambda: f"{WARNING} the earlier code, so" in caplog.text, "it warns")
    assert "Otherwise, run the earlier code again, and take it there" in caplog.text
    caplog.clear()
    with host.node(Bank()) as node:
        node.snapshot()
    assert host.total(LimitedBank) == 500
    assert WARNING not in caplog.text


@pytest.mark.full
@pytest.mark.parametrize("has_prompt", [True, False])
def test_a_snapshot_accepts_a_replay_by_other_code(host, caplog, has_prompt):
    host.deposit_without_a_snapshot(500)
    with host.node(bank := LimitedBank()) as node:
        eventually(lambda: "call node.snapshot()" in caplog.text, "it warns")
        if has_prompt:
            node.snapshot()
        else:
            run_advised_command(caplog.text, node.address)
        bank.deposit(7)
        bank.deposit(200)
    assert host.total(Bank) == 7


@pytest.mark.full
def test_a_replay_by_another_version_of_python_is_reported(host, caplog):
    host.deposit_without_a_snapshot(500)
    history = host.data_dir / "database-bank/results/code"
    history.write_text(history.read_text().partition("Python")[0] + "Python 3.8\n")
    assert host.total(Bank) == 500
    eventually(lambda: f"{WARNING} Python 3.8, so" in caplog.text, "it warns")


@pytest.mark.full
def test_the_advice_after_a_replay_has_broken_a_migration_recovers_the_data(host):
    class Renamed:
        version = 2

        def __init__(self):
            self.balance = 0

        def run_version(self, version):
            if version == self.version:
                self.balance = vars(self).pop("total")

        @replicated
        def deposit(self, amount):
            self.balance += amount

    host.deposit_without_a_snapshot(500)
    with host.node(bank := Renamed()), pytest.raises(FailedError, match="run_version"):
        bank.deposit(0)
    with pytest.raises(DataDirectoryError, match="give the earlier code that version") as refused:
        host.node(Bank())
    assert "other members" not in str(refused.value)
    with host.node(type("Bank", (Bank,), {"version": 2, "run_version": lambda *_: None})()) as node:
        node.snapshot()
    Renamed.version = 3
    with host.node(bank := Renamed()):
        assert latest(bank).balance == 500


@pytest.mark.full
def test_the_advice_after_a_crash_and_two_edits_recovers_the_data(host):
    class Renamed(Bank):
        deposit = None

    host.deposit_without_a_snapshot(50)
    with host.node(bank := LimitedBank()):
        bank.deposit(7)
    with host.node(bank := Renamed()), pytest.raises(FailedError, match="last worked") as halted:
        latest(bank)
    with host.node(LimitedBank()) as node:
        run_advised_command(str(halted.value), node.address)
    assert host.total(Renamed) == 57


@pytest.mark.full
@pytest.mark.parametrize("has_database", [False, True], ids=["alone", "beside a database"])
def test_a_stop_under_traffic_leaves_nothing_to_replay(tmp_path, caplog, has_database):
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}

    def start(name, bank, notes):
        shared = {"bank": bank, "notes": notes} if has_database else {"bank": bank}
        port = int(peers[name].rpartition(":")[2])
        settings = {"peers": peers, "data_dir": tmp_path / name, "request_timeout": TIMEOUT}
        return RaftNode(name, port, shared=shared, **settings)

    def repeat(call):
        while not is_over.is_set():
            call()

    is_over = threading.Event()
    bank, notes = Bank(), Notes()
    calls = [lambda: bank.deposit(1)] * 3 + [notes.add] * 3 * has_database
    with start("a", bank, notes), start("b", Bank(), Notes()), ThreadPoolExecutor(len(calls)) as pool:
        traffic = [pool.submit(repeat, call) for call in calls]
        try:
            for kind in [Bank, LimitedBank] * 2:
                with start("c", edited := kind(), Notes()):
                    edited.deposit(1)
        finally:
            is_over.set()
    assert [call.exception() for call in traffic] == [None] * len(calls)
    assert WARNING not in caplog.text
    assert "without a snapshot" not in caplog.text


def test_a_snapshot_follows_a_pause_in_the_commands(host):
    with host.node(bank := Bank()) as node:
        bank.deposit(500)
        applied = node.status()["last_applied"]
        eventually(lambda: node.status()["snapshot_index"] >= applied, "it takes a snapshot")


class BankInCents(Bank):
    version = 2

    def run_version(self, _version):
        self.total *= 100


@pytest.mark.full
def test_a_stop_after_a_migration_takes_a_snapshot(host):
    with host.node(bank := Bank()):
        bank.deposit(5)
    assert host.total(BankInCents) == 500
    assert host.total(type("Bank", (Bank,), {"version": 2, "run_version": lambda *_: None})) == 500


@pytest.mark.full
@pytest.mark.parametrize("settings", [{}, {"snapshot_mib": 0}], ids=["snapshot", "log"])
def test_the_advice_for_a_rollback_loses_nothing(host, settings):
    def start(**shared):
        more = {"single": True, "data_dir": host.data_dir, "request_timeout": TIMEOUT, **settings}
        return RaftNode("a", host.port, shared=shared, **more).start(timeout=TIMEOUT)

    with start(bank=(bank := LimitedBank())):
        bank.deposit(5)
    with start(bank=(bank := BankInCents()), added=(added := Bank())):
        bank.deposit(200)
        added.deposit(3)
    with pytest.raises(DataDirectoryError, match=r"keep the object in the program.*would delete its data"):
        start(bank=BankInCents())
    with pytest.raises(DataDirectoryError, match=r"take a snapshot with it\. Then copy its version and migr"):
        start(bank=LimitedBank(), added=Bank())
    with start(bank=BankInCents(), added=Bank()) as node:
        node.snapshot()
    earlier = type("Bank", (LimitedBank,), {"version": 2, "run_version": BankInCents.run_version})
    with start(bank=(bank := earlier()), added=(added := Bank())):
        assert (latest(bank).total, latest(added).total) == (700, 3)


@pytest.mark.full
def test_the_advice_for_a_renamed_attribute_works_with_and_without_data(host, caplog):
    class RenamedBank(Bank):
        def __init__(self):
            self.balance = 0

    with host.node(bank := Bank()):
        bank.deposit(5)
    with host.node(RenamedBank()):
        statement = eventually(lambda: re.search("`(self.balance = .*)`", caplog.text), "it warns")[1]
    RenamedBank.version, RenamedBank.run_version = 2, lambda self, _: exec(statement, {"self": self})
    for balance in (5, 0):
        with host.node(bank := RenamedBank()):
            assert vars(latest(bank)) == {"balance": balance}
        shutil.rmtree(host.data_dir)


@pytest.mark.full
def test_the_advice_to_merge_keeps_the_commands_from_before_and_after_a_rename(host, caplog):
    class MergedBank:
        def __init__(self):
            self.balance = 0

        def run_version(self, _):
            self.balance += vars(self).pop("total", 0)

        @replicated
        def deposit(self, amount):
            self.balance += amount

    for bank in Bank(), MergedBank():
        with host.node(bank):
            bank.deposit(5)
    eventually(lambda: "merge the two values" in caplog.text, "it warns")
    MergedBank.version = 2
    with host.node(bank := MergedBank()):
        assert vars(latest(bank)) == {"balance": 10}


def slow_bank(wait):
    class SlowBank(Bank):
        is_stopping = False

        def snapshot(self):
            if SlowBank.is_stopping:
                wait()
            return {"total": self.total, "padding": "x" * (2 << 20)}  # Too large for early snapshots.

    return SlowBank()


@pytest.mark.full
def test_a_stop_gives_up_a_snapshot_that_takes_too_long(host, monkeypatch):
    monkeypatch.setattr(logging.root, "handlers", [])
    monkeypatch.setattr(logging, "lastResort", stderr := BufferingHandler(100))
    release = threading.Event()
    node = host.node(bank := slow_bank(release.wait))
    bank.deposit(1)
    type(bank).is_stopping = True
    try:
        node.stop(timeout=60)
    finally:
        release.set()
    assert host.snapshots() == []
    eventually(lambda: any("without a snapshot" in it.msg for it in stderr.buffer), "it warns", 5)
    with host.node(bank := slow_bank(release.wait)):
        assert latest(bank).total == 1


@pytest.mark.long
def test_a_stop_completes_a_snapshot_of_two_seconds(host):
    with host.node(bank := slow_bank(lambda: threading.Event().wait(2))):
        bank.deposit(1)
        type(bank).is_stopping = True
    with host.node(Bank()) as node:
        assert node.status()["snapshot_index"] > 0
