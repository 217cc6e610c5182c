"""Nodes in the test's process that can be restarted with other shared objects."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raft_py import RaftNode

from raft_harness.http import Http, Response
from raft_harness.ports import free_ports
from raft_harness.waiting import TIMEOUT, eventually

if TYPE_CHECKING:
    from typing import Self


class ObjectCluster:
    """The nodes are n0, n1 and so on. They stop at the end of a `with` block."""

    def __init__(self, directory: Path, size: int, **settings: Any) -> None:
        self.directory, self.ports = directory, free_ports(size)
        peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(self.ports)}
        # A busy host must not change the leader.
        timing = {"election_timeout_min": 1000, "election_timeout_max": 2000} if size > 1 else {}
        self._settings: dict[str, Any] = {"peers": peers, "request_timeout": TIMEOUT, **timing, **settings}
        self.nodes: dict[int, RaftNode] = {}
        self.objects: dict[int, dict[str, Any]] = {}

    def deploy(self, n: int, **classes: Callable[[], object]) -> RaftNode:
        """Starts or restarts a node with an object of each class."""
        if n in self.nodes:
            self.nodes[n].stop()
        shared = self.objects[n] = {name: make() for name, make in classes.items()}
        directory = self.directory / str(n)
        self.nodes[n] = RaftNode(f"n{n}", self.ports[n], data_dir=directory, shared=shared, **self._settings)
        return self.nodes[n].start()

    def restart_all(self, **classes: Callable[[], object]) -> None:
        """Stops all nodes before it starts any."""
        self.__exit__()
        for n in range(len(self.ports)):
            self.deploy(n, **classes)

    def get(self, n: int, path: str) -> Response:
        with closing(Http("127.0.0.1", self.ports[n])) as http:
            return http.get(path)

    def await_ready(self, n: int, query: str = "") -> None:
        eventually(lambda: self.get(n, f"/readyz{query}").ok(), f"n{n} is ready", interval=0.1)

    def problems(self, n: int) -> set[str]:
        return {problem["code"] for problem in self.nodes[n].status().get("problems", [])}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes.values():
            node.stop()
