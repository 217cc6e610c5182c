"""A member warns a node when another process calls in its name."""

from contextlib import closing
from http.client import HTTPConnection

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.peer_messages import STREAM


@pytest.mark.full
def test_a_restarted_node_is_not_reported_as_a_duplicate(make_cluster):
    node = make_cluster(1).start()[0]

    def warn(address, process):
        """Returns the node's own process ID."""
        with closing(HTTPConnection(node.host, node.port, timeout=TIMEOUT)) as connection:
            headers = {**STREAM, "raft-duplicate": address, "raft-process": process}
            connection.request("GET", "/raft/stream", headers=headers)
            response = connection.getresponse()
            assert response.status == 101
            return response.getheader("raft-process")

    own = warn("copy-1:1", "1")
    warn("itself:1", own)
    warn("copy-2:1", "1")
    eventually(lambda: "another process at copy-2:1" in node.log_text(), "a copy is logged")
    assert "itself:1" not in node.log_text()
