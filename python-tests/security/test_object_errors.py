"""The errors of objects can contain their data, so a token with prefixes does not see them."""

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import solo
from raft_py import RaftClient, RaftError, RaftNode, replicated
from raft_py.database import Database

ROOT, SECRET = "the-token-of-all-nodes", "card 4111"
STREAMS = ["/api/dashboard/events", "/api/dashboard/events?changes"]
REPORTS = ["/api/status", "/api/why", "/api/dashboard/objects", *STREAMS]


class Payments:
    def apply(self, card: str) -> None:
        raise OSError(card)


class FailingSnapshots(Payments):
    is_broken = False

    def snapshot(self) -> None:
        if FailingSnapshots.is_broken:
            raise OSError(SECRET)

    def restore(self, _: None) -> None:
        pass


def read(address: str, path: str, token: str) -> str:
    """Returns a response, or the first event of a stream that has the node's status."""
    with closing(HTTPConnection(address, timeout=TIMEOUT)) as connection:
        connection.request("GET", path, headers={"authorization": f"Bearer {token}"})
        with connection.getresponse() as response:
            body = (
                next(line for line in response if b"Payments" in line) if path in STREAMS else response.read()
            )
    return body.decode()


@contextmanager
def node_and_tokens(directory: Path, **settings: object) -> Iterator[tuple[RaftNode, str, str]]:
    """Yields a node, a token with prefixes, and one without."""
    (directory / "token").write_text(ROOT)
    (directory / "token").chmod(0o600)
    with (
        solo(token_file=directory / "token", **settings) as node,
        RaftClient([node.address], timeout=TIMEOUT, token=ROOT) as admin,
    ):
        limited = admin.add_token("limited", role="read", prefixes=["app/"])
        yield node, limited, admin.add_token("unlimited", role="read")


def test_a_token_with_prefixes_sees_that_an_object_has_halted_but_not_why(tmp_path: Path) -> None:
    with node_and_tokens(tmp_path, state_machine=Payments()) as (node, limited, unlimited):
        with pytest.raises(RaftError):
            node.propose(SECRET)
        for path in REPORTS:
            assert SECRET in read(node.address, path, unlimited), path
            report = read(node.address, path, limited)
            assert ("halted" in report, SECRET in report) == (True, False), path
        readiness = read(node.address, "/readyz", limited)
        assert ("failed" in readiness, SECRET in readiness) == (True, False)


def test_the_metrics_address_does_not_show_why_an_object_has_halted() -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    # Without tokens, because client certificates or the address may protect the main port.
    with solo(state_machine=Payments(), metrics_address=address) as node:
        with pytest.raises(RaftError):
            node.propose(SECRET)
        assert "failed" in read(address, "/readyz", "")
        for path in ("/health", "/livez", "/readyz", "/metrics"):
            assert SECRET not in read(address, path, ""), path


@pytest.mark.full
def test_a_token_with_prefixes_sees_a_failed_snapshot_in_the_history_but_not_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # From version 6 on, the node may abandon the snapshot to heal the object before it learns the error.
    settings = {"state_machine": FailingSnapshots(), "data_dir": tmp_path / "data", "max_cluster_version": 5}
    with node_and_tokens(tmp_path, **settings) as (node, limited, unlimited):
        monkeypatch.setattr(FailingSnapshots, "is_broken", True)
        with pytest.raises(RaftError):
            node.snapshot()
        eventually(lambda: SECRET in read(node.address, "/api/history", unlimited), "it has the error")
        history = read(node.address, "/api/history", limited)
        assert ('"step":"failed"' in history, SECRET in history) == (True, False)


RELEASE = threading.Event()


class SlowPayments(Database):
    tables = "CREATE TABLE cards (number)"
    command_timeout = None

    @replicated
    def add(self) -> None:
        self.db.execute("INSERT INTO cards VALUES ('card 4111')")
        RELEASE.wait(2 * TIMEOUT)


@pytest.mark.full
def test_a_token_with_prefixes_sees_a_slow_command_but_not_its_sql(tmp_path: Path) -> None:
    payments = SlowPayments()
    settings = {"state_machine": payments, "data_dir": tmp_path / "data"}
    with node_and_tokens(tmp_path, **settings) as (node, limited, unlimited), ThreadPoolExecutor(1) as pool:
        pool.submit(payments.add)
        try:
            eventually(lambda: SECRET in read(node.address, "/api/why", unlimited), "it reports the SQL")
            for path in REPORTS:
                report = read(node.address, path, limited)
                assert ("slow" in report, SECRET in report) == (True, False), path
        finally:
            RELEASE.set()


def test_reports_and_logs_escape_the_control_characters_of_an_exception(
    caplog: pytest.LogCaptureFixture,
) -> None:
    escaped = r"größe\nforged\r\x1b[2J\u202e"
    with solo(state_machine=Payments()) as node:
        with pytest.raises(RaftError):
            node.propose("größe\nforged\r\x1b[2J\u202e")
        eventually(lambda: "forged" in caplog.text, "the error is logged")
        why = json.loads(read(node.address, "/api/why", ""))
        for text in (why["summary"], node.status()["problems"][0]["detail"], "".join(caplog.messages)):
            assert text.count(escaped) == text.count("forged") > 0
            assert "\n  Traceback" in text
