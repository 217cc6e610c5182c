"""An operator undoes a delete of 130,000 keys with the commands of the manual.

The nodes are embedded in a Python application with an object, and require TLS and tokens.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from raft_harness import LONG_ELECTION_TIMEOUTS, TIMEOUT, Process, eventually, server_binary
from raft_harness.cli import run
from raft_harness.doc_runner import sessions
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.tls import Certificates

KEYS = 130_000
NAMES = ["node_0", "node_1", "node_2"]
APPLICATION = """
import json, logging, signal, sys
from raft_py import RaftNode, Tls, replicated

class Quotas:
    def __init__(self):
        self.used = 0

    @replicated
    def use(self):
        self.used += 1

logging.basicConfig(level=logging.INFO)
name = sys.argv[1]
peers = json.loads(sys.argv[2])
tls = Tls("certs/ca.crt", f"certs/{name}.crt", f"certs/{name}.key")
port = int(peers[name].rpartition(":")[2])
quotas = Quotas()
with RaftNode(name, port, peers=peers, tls=tls, token_file="token", shared={"quotas": quotas}):
    quotas.use()
    print("the application runs", flush=True)
    signal.pause()
"""


class Operator:
    """A shell in the directory that has the nodes' logs."""

    def __init__(self, directory: Path, endpoints: str) -> None:
        self.directory = directory
        self.env = {
            "PATH": f"{server_binary().parent}:/usr/bin:/bin",
            "RAFT_ENDPOINTS": endpoints,
            "RAFT_TLS_CA": "certs/ca.crt",
            "RAFT_TOKEN_FILE": "token",
        }

    def run(self, command: str, **env: str) -> str:
        done = run(["bash", "-c", command], self.directory, {**self.env, **env}, timeout=5 * TIMEOUT)
        assert done.code == 0, done
        return done.out


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    Certificates.make(tmp_path / "certs", *NAMES)
    (tmp_path / "token").write_text("0123456789abcdef" * 2)
    (tmp_path / "token").chmod(0o600)
    (tmp_path / "app.py").write_text(APPLICATION)
    peers = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(3), strict=True)}
    env = {
        "RAFT_ELECTION_TIMEOUT_MIN": LONG_ELECTION_TIMEOUTS[1],
        "RAFT_ELECTION_TIMEOUT_MAX": LONG_ELECTION_TIMEOUTS[3],
        "RAFT_REQUEST_TIMEOUT": f"{TIMEOUT}s",
    }
    nodes = [
        Process([sys.executable, "app.py", name, json.dumps(peers)], tmp_path / f"{name}.log", tmp_path, env)
        for name in NAMES
    ]
    try:
        eventually(lambda: all("the application runs" in node.output() for node in nodes), "all nodes run")
        yield Operator(tmp_path, ",".join(peers.values()))
    finally:
        for node in nodes:
            node.kill()


def guide(words: str) -> str:
    """Returns the guide's command that has these words, with a timeout for a busy host."""
    page = REPOSITORY / "docs/operations/backup-and-recovery.md"
    (session,) = [session for session in sessions(page) if session.title == "Undo a delete"]
    lines = [line for step in session.steps for line in step.command.splitlines()]
    (command,) = [line for line in lines if words in line]
    return command.replace("raft-server client", f"raft-server client --timeout {TIMEOUT}s")


@pytest.mark.long
@pytest.mark.deadline(900)
def test_a_large_delete_is_undone_from_the_history_and_from_a_backup(operator: Operator) -> None:
    client = f"raft-server client --timeout {TIMEOUT}s"
    records = [
        {"key": f"users/{n:06}", "value": {"name": f"user {n}", "bio": "x" * 100}} for n in range(KEYS)
    ]
    (operator.directory / "initial.json").write_text(json.dumps(records))
    operator.run(f"{client} import initial.json")
    operator.run(f"{client} tokens add app --role write --prefix users/ >app.token")
    operator.run("raft-server backup --output backup")
    assert f"; {KEYS} keys; " in operator.run("raft-server backup --verify backup")
    records[7]["value"] = "newer"

    def delete_and_write_again() -> int:
        printed = operator.run(f"{client} delete --prefix users/", RAFT_TOKEN_FILE="app.token")
        operator.run(f"{client} set users/000007 newer", RAFT_TOKEN_FILE="app.token")
        return int(printed.split()[-1])

    def import_and_compare() -> None:
        assert operator.run(guide("--if-absent")).startswith(f"imported {KEYS - 1} keys")
        assert json.loads(operator.run(f"{client} export")) == records

    def logged_batches() -> dict[int, int]:
        lines = operator.run(guide("grep -h") + " || true")
        return {
            int(at): int(count) for count, at in re.findall(r"count=(\d+) revision=(\d+) token=app ", lines)
        }

    printed_revision = delete_and_write_again()
    eventually(lambda: sum(logged_batches().values()) == KEYS, "all batches are logged")
    revision = min(logged_batches())
    assert revision == printed_revision
    operator.run(guide("--revision"), revision=str(revision))
    import_and_compare()

    delete_and_write_again()
    operator.run(guide("--from-backup"), RAFT_TLS_CA="", RAFT_TOKEN_FILE="", RAFT_ENDPOINTS="")
    import_and_compare()
