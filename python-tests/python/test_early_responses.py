"""A refusal keeps its type, whatever has happened to the client's pooled connection."""

from pathlib import Path

import pytest
from raft_harness import TIMEOUT, MakeCluster
from raft_harness.proxy import ThrottlingProxy
from raft_py import RaftClient, TooLargeError, UnauthorizedError

# More than the sockets buffer.
LARGE = bytes(20 << 20)


@pytest.mark.parametrize("error", [TooLargeError, pytest.param(UnauthorizedError, marks=pytest.mark.full)])
def test_no_request_waits_behind_a_refused_body(
    make_cluster: MakeCluster, tmp_path: Path, error: type[Exception]
) -> None:
    (tmp_path / "root").write_text(root := "a-root-token-that-is-long-enough")
    node = make_cluster(1, arguments=["--token-file", tmp_path / "root"])[0].start().wait_healthy()
    with (
        RaftClient([node.address], token=root, timeout=TIMEOUT) as admin,
        # The node stops waiting for the body long before it has passed.
        ThrottlingProxy(node.port, 500_000) as proxy,
        RaftClient(
            [f"127.0.0.1:{proxy.port}"], token=admin.add_token("app", "write"), timeout=TIMEOUT
        ) as app,
    ):
        app.set("small", 1)
        if error is UnauthorizedError:
            admin.revoke_token("app")
        for _ in range(3):
            with pytest.raises(error):
                app.set("large", LARGE)


def test_a_large_write_is_refused_after_the_node_has_closed_the_connection(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).start()[0]
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        for value in (bytes(1_600_000), LARGE):
            client.set("small", 1)
            node.stop()
            node.start().wait_healthy()
            with pytest.raises(TooLargeError):
                client.set("large", value)
