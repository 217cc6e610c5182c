"""Finds the programs and Python packages that workloads need, and names their versions."""

import os
import platform
from collections.abc import Iterable
from importlib import metadata

from bench_targets import version
from bench_tools import etcd_binary, load_generator
from raft_harness import server_binary
from redis_servers import redis_version
from suite_model import Workload


def describe(need: str) -> str | None:
    """Exits if it is missing. Load generators have no version."""
    if need.startswith("raft-bench"):
        load_generator(need)
        return None
    if need == "raft-server":
        return f"{version(server_binary())} (`{server_binary().parent.name}` profile)"
    if need == "etcd":
        os.environ["ETCD_BIN"] = str(etcd_binary())
        return version(etcd_binary()).replace(" Version:", "")
    if need == "redis-server":
        return f"Redis {redis_version()}"
    try:
        found = f"{'redis-py' if need == 'redis' else need} {metadata.version(need)}"
    except metadata.PackageNotFoundError:
        raise SystemExit(
            f"{need} is not installed: pip install {'.' if need == 'raft_py' else need}"
        ) from None
    return f"{found} on Python {platform.python_version()}" if need == "raft_py" else found


def versions(workloads: Iterable[Workload]) -> str:
    needs = dict.fromkeys(need for one in workloads for need in one.needs)
    return ", ".join(filter(None, map(describe, needs)))
