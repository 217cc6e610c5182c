"""A renewed certificate must stay usable: by clients of the advertised host, and by the node's user."""

import os
import sys

import pytest
from raft_harness import eventually
from raft_harness.tls import Certificates, TlsCluster

pytestmark = pytest.mark.full

HOST = "127.0.0.2"


@pytest.mark.skipif(sys.platform != "linux", reason=f"needs {HOST}")
def test_a_reload_that_stops_covering_the_advertised_host_is_rejected(make_cluster):
    cluster = make_cluster(1, kind=TlsCluster, arguments=["--host", HOST])
    node, directory = cluster[0], cluster.certificates.directory
    node.host = HOST
    node.start()
    message = f"does not cover the advertised host {HOST}"
    eventually(lambda: message in node.log_text(), "it is reported at startup")
    assert "correct this node's address in the peer list" in node.log_text()
    Certificates.make(directory, f"node_0={HOST}", "node_0=old.example")
    node.wait_healthy()
    assert "certificate" not in node.problem_codes()

    Certificates.make(directory, "node_0=old.example")
    eventually(lambda: message in str(node.why()), "the reload is rejected")
    node.http.close()
    assert node.metrics()["raft_certificate_failed"] == 1, "over a new connection"

    Certificates.make(directory, f"node_0={HOST}")
    eventually(lambda: "certificate" not in node.problem_codes(), "other hosts may be dropped")


def test_a_renewed_key_keeps_its_owner_and_its_groups_access(tmp_path):
    Certificates.make(tmp_path, "a")
    key = tmp_path / "a.key"
    owner = (4321, 4322) if os.geteuid() == 0 else (key.stat().st_uid, key.stat().st_gid)
    os.chown(key, *owner)
    key.chmod(0o644)
    Certificates.make(tmp_path, "a")
    assert (key.stat().st_uid, key.stat().st_gid, key.stat().st_mode & 0o777) == (*owner, 0o640)
