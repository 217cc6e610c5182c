"""Kubernetes' API server and controller manager on our nodes and on etcd, through the same faults.

RAFT_KUBERNETES_SCALE=0.01 shrinks the 20,000 objects and the 300 MB of Secrets.
"""

import os
from dataclasses import asdict

import pytest
from bench_tools import etcd_binary
from raft_harness.kubernetes import scenario
from raft_harness.kubernetes_setup import unavailable_reason

SCALE = float(os.environ.get("RAFT_KUBERNETES_SCALE", "1"))

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def _kubernetes_can_run():
    if reason := unavailable_reason():
        pytest.skip(reason)


@pytest.mark.deadline(900)
def test_kubernetes_moves_from_etcd_and_kubeadm_accepts_the_nodes(tmp_path):
    with scenario(tmp_path, min(SCALE, 0.02), etcd=etcd_binary()) as on_etcd:
        on_etcd.check_migration()


@pytest.mark.deadline(3600)
def test_kubernetes_survives_faults_as_well_as_on_etcd(tmp_path):
    binary = etcd_binary()
    with scenario(tmp_path / "raft", SCALE) as on_ours:
        ours = on_ours.run()
        on_ours.check_restore()
    with scenario(tmp_path / "etcd", SCALE, etcd=binary) as on_etcd:
        etcd = on_etcd.run()

    print(f"{'':<15}{'ours':>10}{'etcd':>10}{'ratio':>8}")
    for name, value in asdict(ours).items():
        other = getattr(etcd, name)
        print(f"{name:<15}{value:>10.6g}{other:>10.6g}" + (f"{value / other:>8.2f}" if other else ""))
    assert ours.missed_events == 0
    assert ours.relists <= etcd.relists
    assert ours.failed_writes <= etcd.failed_writes
    assert ours.failed_lists <= etcd.failed_lists
