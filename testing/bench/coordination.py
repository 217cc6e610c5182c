#!/usr/bin/env python3
"""Compares transactions, watches and locks with etcd, on the same machine in the same run.

Both clusters have three nodes and run all the time. They are asked in turn (A B A B), and the output has
medians. It needs the package raft_py.
"""

import argparse
import base64
import statistics
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, Protocol

from bench_tools import EtcdCluster, etcd_binary, machine_notes, run_load, scratch_directory
from raft_harness import Cluster, Http
from raft_py import Lock, RaftClient

NAME = "lock"


class DistributedLock(Protocol):
    """A lock that one client can acquire and release."""

    def take(self) -> None: ...

    def give_back(self) -> None: ...


class RaftLock:
    """The lock of raft_py."""

    def __init__(self, endpoints: str) -> None:
        self._lock = Lock(RaftClient(endpoints.split(",")), NAME, 60)

    def take(self) -> None:
        self._lock.acquire()

    def give_back(self) -> None:
        self._lock.release()


class EtcdLock:
    """The lock of etcd, over the same kind of connection as its other requests here."""

    def __init__(self, endpoints: str) -> None:
        host, _, port = endpoints.partition(",")[0].partition(":")
        self._http = Http(host, int(port))
        self._lease = self._post("/v3/lease/grant", {"TTL": 60})["ID"]
        self._key = ""

    def _post(self, path: str, body: dict[str, Any]) -> Any:
        return self._http.post(path, body, timeout=60).ok()

    def take(self) -> None:
        name = base64.b64encode(NAME.encode()).decode()
        self._key = self._post("/v3/lock/lock", {"name": name, "lease": self._lease})["key"]

    def give_back(self) -> None:
        self._post("/v3/lock/unlock", {"key": self._key})


def pass_lock(make: Callable[[str], DistributedLock], endpoints: str, seconds: float) -> list[float]:
    """Two clients contend for one lock. Returns the seconds from each release until the other has it."""
    given = 0.0
    passed: list[float] = []
    end = time.monotonic() + seconds
    clients = [make(endpoints), make(endpoints)]

    def work(client: DistributedLock) -> None:
        nonlocal given
        while time.monotonic() < end:
            client.take()
            if given:
                passed.append(time.monotonic() - given)
            time.sleep(0.01)  # the other one is waiting by now
            given = time.monotonic()
            client.give_back()

    threads = [threading.Thread(target=work, args=(client,)) for client in clients]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return passed


def watched(target: str, endpoints: str, options: argparse.Namespace) -> tuple[float, float]:
    """Returns the changes a second that all watchers received, and the writes a second meanwhile."""
    result: dict[str, Any] = {}

    def watch() -> None:
        result.update(
            run_load(
                "watch", target, endpoints, connections=options.watchers, seconds=options.seconds, warmup=2
            )
        )

    thread = threading.Thread(target=watch)
    thread.start()
    time.sleep(0.5)
    load = run_load("put", target, endpoints, connections=64, seconds=options.seconds + 1, warmup=1)
    thread.join()
    if result["ended_early"]:
        raise SystemExit(f"{target}: {result['ended_early']} watches ended early")
    return result["changes_per_second"], load["operations_per_second"]


def report(what: str, raft: list[float], etcd: list[float], unit: str) -> None:
    ours, theirs = statistics.median(raft), statistics.median(etcd)
    print(f"| {what} | {ours:,.2f} {unit} | {theirs:,.2f} {unit} | {ours / theirs:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=5, help="length of each measurement")
    parser.add_argument("--rounds", type=int, default=3, help="measurements of each kind and server")
    parser.add_argument("--watchers", type=int, default=10, help="how many watch all keys")
    options = parser.parse_args()
    notes = machine_notes()
    with ExitStack() as stack:
        directory = stack.enter_context(scratch_directory())
        cluster = stack.enter_context(Cluster(directory / "raft")).start()
        cluster.wait_for_leader()
        binary = etcd_binary()
        etcd = stack.enter_context(EtcdCluster(directory / "etcd", binary))
        version = subprocess.run([binary, "--version"], capture_output=True, text=True, check=True).stdout
        endpoints = {"raft": cluster.endpoints, "etcd": etcd.endpoints}
        rates: dict[tuple[str, str], list[float]] = {}
        for _ in range(options.rounds):
            for connections in (1, 64, 256):
                for target, addresses in endpoints.items():
                    route = "leader" if connections == 1 else "all"
                    figures = run_load(
                        "txn",
                        target,
                        addresses,
                        connections=connections,
                        seconds=options.seconds,
                        route=route,
                    )
                    if figures["errors"]:
                        raise SystemExit(f"{target}: {figures['errors']}")
                    rates.setdefault((f"transactions, {connections} connections", target), []).append(
                        figures["operations_per_second"]
                    )
            for target, addresses in endpoints.items():
                changes, writes = watched(target, addresses, options)
                rates.setdefault((f"changes to {options.watchers} watchers", target), []).append(changes)
                rates.setdefault(("writes meanwhile", target), []).append(writes)
            for target, make in (("raft", RaftLock), ("etcd", EtcdLock)):
                passed = pass_lock(make, endpoints[target], options.seconds)
                rates.setdefault(("passing a lock", target), []).append(statistics.median(passed) * 1000)
    print("\n".join([*notes, version.splitlines()[0]]))
    print(f"medians of {options.rounds} rounds of {options.seconds:g} s each\n")
    print("| | here | etcd | ratio |\n| --- | --- | --- | --- |")
    for what in dict.fromkeys(what for what, _ in rates):
        unit = "ms" if what == "passing a lock" else "/s"
        report(what, rates[what, "raft"], rates[what, "etcd"], unit)


if __name__ == "__main__":
    main()
