"""Kubernetes' control plane on each system, in the scenario of python-tests/etcd/test_kubernetes.py."""

from dataclasses import asdict

from bench_tools import etcd_binary
from raft_harness.kubernetes import scenario
from raft_harness.kubernetes_setup import unavailable_reason
from suite_model import ETCD, Row, Run, Workload


def measure(run: Run) -> None:
    if reason := unavailable_reason():
        raise RuntimeError(reason)
    etcd = etcd_binary() if run.system == ETCD else None
    with scenario(run.directory / run.system, run.scale, etcd) as kubernetes:
        for metric, value in asdict(kubernetes.run()).items():
            run.record(metric, value)


ROWS = [
    Row("cpu_seconds", "Kubernetes through faults: CPU time of all nodes", "s"),
    Row("peak_mib", "… peak memory of a node", "MiB"),
    Row("missed_events", "… events missed"),
    Row("relists", "… relists"),
    Row("failed_writes", "… failed writes"),
    Row("failed_lists", "… failed paginated lists"),
]
WORKLOADS = [Workload("kubernetes", measure, ROWS, seconds=600)]
