"""A large replicated dictionary on one durable node, with raft_py or PySyncObj.

As a script, it takes a library, a phase, a port and a count, and prints its measurements as JSON. It uses the
current directory, and exits without stopping its node.
"""

from __future__ import annotations

import json
import os
import pickle
import statistics
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple

TIMEOUT = 100
ENTRIES_PER_CALL = 1000
SNAPSHOTS = 3


class Dictionary(NamedTuple):
    """What the benchmark does with a node."""

    data: Any
    update: Callable[[dict[str, Any]], object]
    snapshot: Callable[[], object]
    address: str = ""


def open_raft_py(port: int) -> Dictionary:
    from raft_py import RaftNode
    from raft_py.batteries import ReplDict

    data: ReplDict[str, Any] = ReplDict()
    node = RaftNode("a", port, single=True, data_dir="a", state_machine=data, request_timeout=TIMEOUT)
    node.start(timeout=TIMEOUT)
    return Dictionary(data, data.update, node.snapshot, node.address)


def open_pysyncobj(port: int) -> Dictionary:
    """It has a journal, which it does not sync, and forks for a snapshot."""
    import pysyncobj.batteries  # type: ignore[import-not-found]

    data = pysyncobj.batteries.ReplDict()
    timers = {"appendEntriesPeriod": 0.001, "autoTickPeriod": 0.001, "raftMinTimeout": 0.15}
    settings = pysyncobj.SyncObjConf(fullDumpFile="dump", journalFile="log", raftMaxTimeout=0.3, **timers)
    node = pysyncobj.SyncObj(f"127.0.0.1:{port}", [], settings, consumers=[data])

    def snapshot() -> None:
        node.forceLogCompaction()
        while not Path("dump").exists():
            time.sleep(0.01)
        time.sleep(0.2)  # It then truncates its journal.

    return Dictionary(data, partial(data.update, sync=True, timeout=TIMEOUT), snapshot)


def records(start: int, stop: int) -> dict[str, Any]:
    return {f"user:{n}": {"name": f"name {n}", "age": n % 90} for n in range(start, stop)}


def seconds_of(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def fill(dictionary: Dictionary, count: int) -> None:
    for start in range(0, count, ENTRIES_PER_CALL):
        dictionary.update(records(start, min(count, start + ENTRIES_PER_CALL)))


def longest(step: Callable[[], object], is_done: threading.Event) -> float:
    """Repeats a step without a gap, and returns the longest time from one end to the next."""
    slowest, last = 0.0, time.perf_counter()
    while not is_done.is_set():
        step()
        now = time.perf_counter()
        slowest, last = max(slowest, now - last), now
    return slowest


def observe_snapshot(dictionary: Dictionary) -> tuple[float, float, float]:
    """Returns a snapshot's duration, the slowest write, and the longest pause of a thread that sleeps."""
    is_done = threading.Event()

    def write() -> None:
        dictionary.update({"small": 1})
        time.sleep(0.001)

    with ThreadPoolExecutor(2) as pool:
        observers = [pool.submit(longest, step, is_done) for step in (write, partial(time.sleep, 0.001))]
        try:
            duration = seconds_of(dictionary.snapshot)
        finally:
            is_done.set()
    return duration, observers[0].result(), observers[1].result()


def measure_fill(start: Callable[[], Dictionary], count: int) -> dict[str, float]:
    dictionary = start()
    dictionary.update({"small": 0})  # This waits for the election.
    took = seconds_of(lambda: fill(dictionary, count))
    dictionary.snapshot()
    peak_kib = Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0]
    return {"fill": 1000 * took, "memory": int(peak_kib) / 1024}


def measure_restart(start: Callable[[], Dictionary], count: int) -> dict[str, float]:
    began = time.perf_counter()
    dictionary = start()
    dictionary.update({"small": 1})
    took = time.perf_counter() - began
    assert len(dictionary.data) == count + 1, f"the restart has left {len(dictionary.data)} entries"
    return {"restart": 1000 * took}


def measure_snapshot(start: Callable[[], Dictionary], count: int) -> dict[str, float | list[float]]:
    dictionary = start()
    fill(dictionary, count)
    rounds = [observe_snapshot(dictionary) for _ in range(SNAPSHOTS)]
    duration, write, pause = ([1000 * it for it in times] for times in zip(*rounds, strict=True))
    state = records(0, count)
    pickled = statistics.median(seconds_of(lambda: pickle.dumps(state)) for _ in range(SNAPSHOTS))
    return {"duration": duration, "write": write, "pause": pause, "pickle": 1000 * pickled}


def measure_pages(start: Callable[[], Dictionary], count: int) -> dict[str, float | list[float]]:
    """The CPU time of a page includes that of its HTTP client."""
    dictionary = start()
    fill(dictionary, count)
    dictionary.snapshot()  # So no automatic one begins during the measurement.
    client, headers = HTTPConnection(dictionary.address), {"content-type": "application/json"}

    def cpu_ms(offset: int) -> float:
        began = time.process_time()
        client.request("POST", "/api/inspect", json.dumps({"offset": offset}), headers)
        assert json.load(client.getresponse())["rows"][0][0] == f"user:{offset}"
        return 1000 * (time.process_time() - began)

    last, middle = ([cpu_ms(offset) for _ in range(9)] for offset in (max(0, count - 50), count // 2))
    pickled = seconds_of(partial(pickle.dumps, records(0, count)))
    return {"last-page": last, "middle-page": middle, "pickle": 1000 * pickled}


LIBRARIES = {"raft_py": open_raft_py, "PySyncObj": open_pysyncobj}
PHASES = {
    "fill": measure_fill,
    "restart": measure_restart,
    "snapshot": measure_snapshot,
    "pages": measure_pages,
}


def main() -> None:
    library, phase, port, count = sys.argv[1:]
    print(json.dumps(PHASES[phase](partial(LIBRARIES[library], int(port)), int(count))), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
