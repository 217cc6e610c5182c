"""Workloads that measure the time from the failure of the leader to the next acknowledged write.

The clock starts just before the signal. It stops when another node acknowledges a write that was sent after
it. A new write goes to each of these nodes every millisecond, on connections that stay open. After 50 ms, the
pause between writes grows to 2 % of the time that has passed. None is cancelled, and a write that a node
still forwards to the dead leader does not delay the next one.
"""

import contextlib
import json
import math
import os
import selectors
import signal
import socket
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from suite_cluster import Deployment, Link, deploy
from suite_model import OURS, Row, Run, Workload

WRITE_INTERVAL = 0.001
TRIAL_TIMEOUT = 20
# Our default election timeout. etcd needs at least five heartbeats within it.
EQUAL_TIMEOUTS = ("--election-timeout", "150", "--heartbeat-interval", "30")


class WriteProbe:
    """Connections to some nodes, with at most one write in flight each. More open when all are busy."""

    MOST = 1000

    def __init__(
        self, ports: Sequence[int], write: Callable[[str], tuple[str, object]], each: int = 64
    ) -> None:
        self.ports, self.write = ports, write
        self.selector = selectors.DefaultSelector()
        self.free: list[list[socket.socket]] = [[connect(port) for _ in range(each)] for port in ports]
        self.counts: dict[int, int] = {}
        for n, sockets in enumerate(self.free):
            for one in sockets:
                self.selector.register(one, selectors.EVENT_READ, n)

    def send(self, key: str) -> None:
        """Sends a write to each node."""
        path, fields = self.write(key)
        body = json.dumps(fields)
        request = (
            f"POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n"
            f"content-length: {len(body)}\r\n\r\n{body}"
        ).encode()
        for n, sockets in enumerate(self.free):
            if not sockets and len(self.selector.get_map()) < self.MOST:
                sockets.append(connect(self.ports[n]))
                self.selector.register(sockets[0], selectors.EVENT_READ, n)
            if sockets:
                with contextlib.suppress(OSError):
                    sockets.pop().send(request)

    def receive(self, wait: float) -> float | None:
        """Returns the time of the first acknowledgement, if one arrives in time."""
        for ready, _ in self.selector.select(wait):
            one, n = ready.fileobj, ready.data
            assert isinstance(one, socket.socket)
            now = time.perf_counter()
            try:
                status = int(one.recv(65536).split(b" ", 2)[1])
            except (OSError, IndexError, ValueError):
                status = 0
                self.selector.unregister(one)
            self.counts[status] = self.counts.get(status, 0) + 1
            if status == 200:
                return now
            if status:
                self.free[n].append(one)
        return None

    def close(self) -> None:
        for key in list(self.selector.get_map().values()):
            assert isinstance(key.fileobj, socket.socket)
            key.fileobj.close()
        self.selector.close()


def connect(port: int) -> socket.socket:
    one = socket.create_connection(("127.0.0.1", port), timeout=5)
    one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    one.setblocking(False)
    return one


def wait_until_stopped(pid: int) -> None:
    """Waits until the kernel has stopped or killed the process, so that it cannot serve the first write."""
    while True:
        try:
            state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
        except OSError:
            return
        if state in "TZX":
            return


def trial(cluster: Deployment, failure: signal.Signals, resumes: bool) -> float:
    """Returns how long a client could not write, in seconds. Then resumes or restarts the old leader."""
    leader = cluster.leader()
    process = cluster.processes[leader]
    probe = WriteProbe([port for n, port in enumerate(cluster.ports) if n != leader], cluster.native_write)
    for n in range(5):
        cluster.clients[leader].post(*cluster.native_write(f"before/{n}")).ok()
    began = time.perf_counter()
    os.kill(process.pid, failure)
    wait_until_stopped(process.pid)
    acknowledged, n, due = None, 0, began
    while acknowledged is None:
        now = time.perf_counter()
        assert now < began + TRIAL_TIMEOUT, f"no write in {TRIAL_TIMEOUT} s; statuses: {probe.counts}"
        if now >= due:
            probe.send(f"after/{n % 100}")
            n, due = n + 1, max(due + WRITE_INTERVAL, now + (now - began) / 50)
        acknowledged = probe.receive(max(0.0, due - time.perf_counter()))
    probe.close()
    if resumes:
        process.send(signal.SIGCONT)
    else:
        cluster.restart(leader)
    cluster.wait_ready()
    return acknowledged - began


def measure(
    failure: signal.Signals,
    link: Link | None,
    run: Run,
    resumes: bool = False,
    etcd_options: Sequence[str] = (),
) -> None:
    # Each trial of etcd takes seconds.
    trials = run.scaled(50 if run.system == OURS and link is None else 10)
    with deploy(run, link=link, etcd_options=etcd_options) as cluster:
        took = []
        for _ in range(trials):
            # Timeouts adapt to the link, so the restarted node has to measure it first.
            time.sleep(1 if link else 0)
            took.append(1000 * trial(cluster, failure, resumes))
    run.record("median", took)
    run.record("p90", sorted(took)[math.ceil(0.9 * trials) - 1])


def workloads(name: str, failure: signal.Signals) -> list[Workload]:
    near = [
        Row("median", f"Leader gets {failure.name}: next write, median", "ms"),
        Row("p90", "… p90", "ms"),
    ]
    far = [
        Row("median", f"Leader gets {failure.name}, 100 ms round trip: next write, median", "ms"),
        Row("p90", "… ninth fastest of 10 trials", "ms"),
    ]
    return [
        Workload(name, partial(measure, failure, None), near, seconds=50),
        Workload(f"{name}-100ms", partial(measure, failure, Link(100)), far, seconds=60, group="failover"),
    ]


WORKLOADS = [
    *workloads("failover-kill", signal.SIGKILL),
    *workloads("failover-pause", signal.SIGSTOP),
    Workload(
        "failover-pause-equal",
        partial(measure, signal.SIGSTOP, None, etcd_options=EQUAL_TIMEOUTS),
        [Row("median", "Leader gets SIGSTOP, equal timeouts: next write, median", "ms")],
        seconds=30,
    ),
    Workload(
        "failover-stalls",
        partial(measure, signal.SIGSTOP, None, resumes=True),
        [Row("median", "Leaders pause and resume again and again: next write, median", "ms")],
        seconds=70,
    ),
]
