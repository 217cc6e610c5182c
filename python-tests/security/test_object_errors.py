"""The errors of objects can contain their data, so a token with prefixes does not see them."""

from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
from raft_harness import TIMEOUT
from raft_harness.python_binding import solo
from raft_py import RaftClient, RaftError

ROOT, SECRET = "the-token-of-all-nodes", "card 4111"
STREAMS = ["/api/dashboard/events", "/api/dashboard/events?changes"]
REPORTS = ["/api/status", "/api/why", "/api/dashboard/objects", *STREAMS]


class Payments:
    def apply(self, card: str) -> None:
        raise OSError(card)


def read(address: str, path: str, token: str) -> str:
    """Returns a response, or the first event of a stream that has the node's status."""
    with closing(HTTPConnection(address, timeout=TIMEOUT)) as connection:
        connection.request("GET", path, headers={"authorization": f"Bearer {token}"})
        with connection.getresponse() as response:
            body = (
                next(line for line in response if b"Payments" in line) if path in STREAMS else response.read()
            )
    return body.decode()


def test_a_token_with_prefixes_sees_that_an_object_has_halted_but_not_why(tmp_path: Path) -> None:
    (tmp_path / "token").write_text(ROOT)
    (tmp_path / "token").chmod(0o600)
    with (
        solo(state_machine=Payments(), token_file=tmp_path / "token") as node,
        RaftClient([node.address], timeout=TIMEOUT, token=ROOT) as admin,
    ):
        limited = admin.add_token("limited", role="read", prefixes=["app/"])
        unlimited = admin.add_token("unlimited", role="read")
        with pytest.raises(RaftError):
            node.propose(SECRET)
        for path in REPORTS:
            assert SECRET in read(node.address, path, unlimited), path
            report = read(node.address, path, limited)
            assert ("halted" in report, SECRET in report) == (True, False), path
        readiness = read(node.address, "/readyz", limited)
        assert ("failed" in readiness, SECRET in readiness) == (True, False)
