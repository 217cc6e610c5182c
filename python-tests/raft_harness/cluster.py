"""A cluster of `raft-server` processes in a temporary directory."""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from raft_harness.http import Http, Unreachable
from raft_harness.ports import free_ports
from raft_harness.process import Process, server_binary
from raft_harness.waiting import TIMEOUT, eventually

if TYPE_CHECKING:
    from typing import Self

PAGE_SIZE = 1000
# For tests that assert that there was no election: a busy host must not cause one.
LONG_ELECTION_TIMEOUTS = ("--election-timeout-min", "1000", "--election-timeout-max", "2000")
# The environment of nodes at which no request may time out, unless it has its own timeout.
LONG_REQUEST_TIMEOUT = {"RAFT_REQUEST_TIMEOUT": f"{TIMEOUT}s"}

# The type of the `make_cluster` fixture.
MakeCluster = Callable[..., "Cluster"]


class Node:
    """One member. Its data directory persists across restarts of its process."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        self.cluster, self.node_id, self.port = cluster, node_id, port
        self.host = "127.0.0.1"
        self.http = Http(self.host, port)
        self.log = cluster.directory / f"{node_id}.log"
        self.data = cluster.directory / "raft-data" / node_id
        self.binary: Path | None = None
        """The server for its next start, if that is not the one under test."""
        self.process: Process | None = None
        self.paused = False
        self._log_start = 0

    def __repr__(self) -> str:
        return f"<{self.node_id} on {self.port}>"

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.running

    def command(self) -> list[str | Path]:
        peers = ["--peers", self.cluster.peers]
        return [self.binary or server_binary(), self.node_id, str(self.port), *peers, *self.cluster.arguments]

    def start(self) -> Node:
        """Starts the process without waiting for it to respond."""
        assert not self.running, f"{self} runs already"
        self.http.close()
        self.http.headers = self.cluster.headers
        self._log_start = self.log.stat().st_size if self.log.exists() else 0
        self.process = Process(self.command(), self.log, self.cluster.directory, self.cluster.env)
        self.paused = False
        return self

    def log_text(self) -> str:
        """Its log output since the last start."""
        return self.log.read_bytes()[self._log_start :].decode(errors="replace")

    def kill(self) -> None:
        """kill -9."""
        assert self.process is not None
        self.process.kill()
        self.http.close()

    def stop(self) -> int:
        """Sends SIGTERM and returns the exit code."""
        assert self.process is not None
        self.process.send(signal.SIGTERM)
        self.http.close()
        return self.process.wait()

    def pause(self) -> None:
        assert self.process is not None
        self.process.send(signal.SIGSTOP)
        # On a busy host, its threads keep running for a while.
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        self.paused = True

    def resume(self) -> None:
        assert self.process is not None
        self.process.send(signal.SIGCONT)
        self.paused = False

    def wipe(self) -> None:
        """Removes the data directory, as a replaced disk would."""
        assert not self.running, f"{self} must be stopped first"
        shutil.rmtree(self.data)

    def copy_data(self, to: Path) -> None:
        """Copies the data directory. A running node is paused meanwhile, so that the copy is consistent."""
        must_pause = self.running and not self.paused
        if must_pause:
            self.pause()
        shutil.copytree(self.data, to)
        if must_pause:
            self.resume()

    def take_disk_image(self) -> None:
        """Saves the data directory for `restore_disk_image`, as a snapshot of a virtual machine would."""
        self.copy_data(self.data.with_suffix(".image"))

    def restore_disk_image(self) -> None:
        """Rolls the data directory back to the image, which is consumed."""
        self.wipe()
        self.data.with_suffix(".image").rename(self.data)

    def status(self) -> dict[str, Any]:
        found: dict[str, Any] = self.http.get("/api/status").ok()
        return found

    def why(self) -> dict[str, Any]:
        found: dict[str, Any] = self.http.get("/api/why").ok()
        return found

    def problem_codes(self) -> list[str]:
        """The codes in `/api/why`, the most important first."""
        return [reason["code"] for reason in self.why()["reasons"]]

    def problem_codes_if_reachable(self) -> list[str]:
        return if_reachable(self.problem_codes) or []

    def member_roles(self) -> dict[str, str]:
        """The role of each member, as this node reports it."""
        members = self.http.get("/api/members").ok()["members"]
        return {member["node_id"]: member["role"] for member in members}

    def metrics(self) -> dict[str, float]:
        """Its metrics, keyed by name and labels in the exposition format."""
        return self.http.metrics()

    def wait_written(self, timeout: float = TIMEOUT) -> None:
        """Waits until its disk has no pending write."""
        writes = 'raft_queue_length{queue="disk"}'
        eventually(lambda: not self.metrics()[writes], f"the disk of {self} has written", timeout)

    def is_healthy(self) -> bool:
        return self.running and self.http.get("/health").status == 200

    def wait_healthy(self, timeout: float = TIMEOUT) -> Node:
        """Waits until it knows a leader."""
        eventually(lambda: if_reachable(self.is_healthy), f"{self} is healthy", timeout)
        return self

    def wait_without_leader(self, timeout: float = TIMEOUT) -> None:
        """Waits until it reports that it has no leader."""
        eventually(
            lambda: if_reachable(lambda: self.http.get("/health").status == 503),
            f"{self} knows no leader",
            timeout,
        )

    def wait_responding(self, timeout: float = TIMEOUT) -> Node:
        """Waits until it responds to HTTP, whether or not it is healthy."""
        eventually(lambda: self.running and if_reachable(self.status), f"{self} answers", timeout)
        return self

    def set_eventually(self, key: str, value: Any, timeout: float = TIMEOUT) -> None:
        """Retries a write until it is acknowledged. An attempt expires if it goes to a leader that hangs."""
        body = {"key": key, "value": value}
        eventually(
            lambda: if_reachable(lambda: self.http.post("/api/set?timeout_ms=5000", body).status == 200),
            f"{self} writes {key}",
            timeout,
        )

    def store(self) -> dict[str, Any]:
        """The node's own store, read page by page with stale reads."""
        found: dict[str, Any] = {}
        after = ""
        while True:
            paging = f"limit={PAGE_SIZE}" + (f"&after={quote(after, safe='')}" if after else "")
            page = self.http.get(f"/api/state_machine?consistency=stale&{paging}").ok()["state_machine"]
            if not page:
                return found
            assert not found.keys() & page.keys(), "pages overlap"
            found |= page
            after = max(page, key=str.encode)


class JoiningNode(Node):
    """A node that starts with `--join` instead of `--peers`."""

    def command(self) -> list[str | Path]:
        join = ["--join", self.cluster.endpoints]
        return [self.binary or server_binary(), self.node_id, str(self.port), *join, *self.cluster.arguments]


def delete_at_once(data: Path) -> None:
    """Deletes the directory of a running node, which could add a snapshot to it during a plain `rmtree`."""
    shutil.rmtree(data.rename(data.with_suffix(".deleted")))


def if_reachable(attempt: Any) -> Any:
    try:
        return attempt()
    except Unreachable:
        return None


class Cluster:
    """The nodes of one cluster, as a context manager that kills their processes."""

    def __init__(
        self,
        directory: Path,
        size: int = 3,
        arguments: Sequence[str] = (),
        env: Mapping[str, str] | None = None,
    ) -> None:
        self.directory = directory
        self.arguments = list(arguments)
        self.env = {"RAFT_LOG_LEVEL": "info", **(env or {})}
        # The headers that the nodes' `http` clients send, from their next start on.
        self.headers: Mapping[str, str] = {}
        directory.mkdir(parents=True, exist_ok=True)
        self.nodes = self._make_nodes(size)

    def _make_nodes(self, size: int) -> list[Node]:
        return [Node(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes)

    def __getitem__(self, n: int) -> Node:
        return self.nodes[n]

    def __len__(self) -> int:
        return len(self.nodes)

    @property
    def peers(self) -> str:
        return ",".join(f"{node.node_id}={node.address}" for node in self.nodes)

    @property
    def endpoints(self) -> str:
        return ",".join(node.address for node in self.nodes)

    @property
    def majority(self) -> int:
        return len(self.nodes) // 2 + 1

    @property
    def alive(self) -> list[Node]:
        """Nodes whose process runs and is not paused."""
        return [node for node in self.nodes if node.running and not node.paused]

    def others(self, *but: Node) -> list[Node]:
        return [node for node in self.nodes if node not in but]

    def start(self, timeout: float = TIMEOUT) -> Self:
        """Starts the nodes that are not running, and waits until all report that their start is complete."""
        for node in self.nodes:
            if not node.running:
                node.start()
        self.wait_healthy(timeout)
        eventually(lambda: if_reachable(self._is_ready), "all nodes have completed their start", timeout)
        return self

    def _is_ready(self) -> bool:
        responses = [node.http.get("/api/status") for node in self.alive]
        # etcd has no such route, and some tests have no token for it.
        statuses = [response.ok() for response in responses if response.status == 200]
        supported = min((status["latest_level"] for status in statuses), default=0)
        # Releases before 0.7.0 report only the cluster version.
        return all(
            it["readiness"]["complete"] if "readiness" in it else it["level"] >= supported for it in statuses
        )

    def wait_healthy(self, timeout: float = TIMEOUT) -> None:
        for node in self.alive:
            node.wait_healthy(timeout)

    def kill_all(self) -> None:
        for node in self.nodes:
            if node.process is not None:
                node.process.send(signal.SIGKILL)
        for node in self.nodes:
            if node.process is not None:
                node.kill()

    def close(self) -> None:
        """Kills every process."""
        self.kill_all()
        for node in self.nodes:
            node.http.close()

    def leader(self) -> Node | None:
        """The node that a quorum, including itself, recognises as the leader of the same term."""
        views: dict[tuple[str, int], set[str]] = {}
        leads: set[tuple[str, int]] = set()
        for node in self.alive:
            status = if_reachable(node.status)
            if status is None or status["leader_id"] is None:
                continue
            view = (status["leader_id"], status["term"])
            views.setdefault(view, set()).add(node.node_id)
            if status["state"] == "leader" and status["leader_id"] == node.node_id:
                leads.add(view)
        for view in leads:
            if len(views[view]) >= self.majority:
                return self.by_id(view[0])
        return None

    def by_id(self, node_id: str) -> Node:
        return next(node for node in self.nodes if node.node_id == node_id)

    def wait_for_leader(self, timeout: float = TIMEOUT) -> Node:
        return eventually(self.leader, "a majority follows one leader", timeout)

    def followers(self) -> list[Node]:
        return self.others(self.wait_for_leader())

    def wait_settled(self, timeout: float = TIMEOUT) -> None:
        """Waits until every running node has applied the last entry of the same log.

        Equal applied indexes are not enough: a new leader commits earlier entries only together with the
        first entry of its own term.
        """

        def applied() -> bool:
            statuses = [if_reachable(node.status) for node in self.alive]
            if None in statuses:
                return False
            ends = {(s["last_applied"], s["last_log_index"], s["term"]) for s in statuses}
            return len(ends) == 1 and all(applied == last for applied, last, _ in ends)

        eventually(applied, "all nodes have applied the same log", timeout)

    def wait_stored(self) -> None:
        """Waits until every running node also has the log on its disk. It may apply an entry before that."""
        self.wait_settled()
        for node in self.alive:
            node.wait_written()

    def assert_stores_equal(self, timeout: float = TIMEOUT) -> dict[str, Any]:
        """All running nodes hold the same store; returns it."""
        self.wait_settled(timeout)
        first, *others = [(node, node.store()) for node in self.alive]
        for node, store in others:
            wrong = {key for key in store.keys() | first[1].keys() if store.get(key) != first[1].get(key)}
            assert not wrong, f"{node} and {first[0]} differ in {len(wrong)} keys: {sorted(wrong)[:5]}"
        return first[1]

    def logs(self, last: int = 60) -> str:
        """The last lines of every node's log."""
        parts = []
        for node in self.nodes:
            if node.log.exists():
                lines = node.log.read_text(errors="replace").splitlines()
                parts.append(f"-- {node.node_id} (port {node.port}, {len(lines)} lines)")
                parts.extend(lines[-last:])
        return "\n".join(parts)
