"""The servers, clients and programs of one measurement. They end with its process."""

import os
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path
from typing import Any

import redis
from raft_harness import Cluster, Process
from raft_harness.ports import free_ports
from raft_harness.tls import TlsCluster
from raft_py import RaftClient, RaftNode, Tls
from redis_servers import redis_server
from suite_cluster import Deployment, deploy
from suite_model import Run

TIMEOUT = 60
"""The seconds that a request may take."""


class NotInBuildError(Exception):
    """The measured build lacks a command or a program."""


class Trial:
    """Starts each server when it is first used."""

    def __init__(self, size: int, directory: Path) -> None:
        self.size = size
        self.directory = directory
        self.stack = ExitStack()

    @cached_property
    def address(self) -> str:
        """That of a single `raft-server`."""
        return self.stack.enter_context(Cluster(self.directory / "raft", 1)).start().endpoints

    @cached_property
    def client(self) -> RaftClient:
        return self._connect(self.address)

    def client_of_three(self) -> RaftClient:
        cluster = self.stack.enter_context(Cluster(self.directory / "three")).start()
        return self._connect(cluster.wait_for_leader().address)

    def client_with_tls(self) -> RaftClient:
        cluster = self.stack.enter_context(TlsCluster(self.directory / "tls", 1)).start()
        return self._connect(cluster.endpoints, tls=Tls(cluster.certificates.authority))

    def _connect(self, address: str, **options: Any) -> RaftClient:
        client = self.stack.enter_context(RaftClient([address], timeout=TIMEOUT, **options))
        client.get("connect")
        return client

    @cached_property
    def port(self) -> int:
        """That of the embedded node."""
        return free_ports(1)[0]

    def node(self, **options: Any) -> RaftNode:
        """Starts an embedded node, or restarts it."""
        node = self.stack.enter_context(embedded_node(self.directory, self.port, **options))
        node.get("connect")
        return node

    def deployment(self, system: str, nodes: int = 1) -> Deployment:
        """Starts servers with etcd's API."""
        return self.stack.enter_context(deploy(Run(system, 1, self.directory), nodes))

    @cached_property
    def redis_port(self) -> int:
        return self.stack.enter_context(redis_server(self.directory))[0]

    @property
    def redis_url(self) -> str:
        return f"redis://127.0.0.1:{self.redis_port}"

    @cached_property
    def redis(self) -> redis.Redis:
        client = redis.Redis(port=self.redis_port, protocol=2, socket_timeout=TIMEOUT)
        client.ping()
        return client

    def program(self, *command: str | Path) -> "Program":
        return Program(self.stack, command)

    def python(self, code: str) -> Process:
        """Starts a process that can import the benchmark."""
        environment = {"PYTHONPATH": os.pathsep.join(sys.path)}
        process = Process([sys.executable, "-c", code], self.directory / "python.log", env=environment)
        self.stack.callback(process.kill)
        return process


def embedded_node(directory: Path, port: int, **options: Any) -> RaftNode:
    return RaftNode(
        "solo", port, single=True, data_dir=directory / "node", request_timeout=TIMEOUT, **options
    )


class Program:
    """A process that reads lines of an operation and a size, and responds to each with a count."""

    def __init__(self, stack: ExitStack, command: Sequence[str | Path]) -> None:
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)
        stack.callback(self.process.kill)
        self.run("get", 0)

    def run(self, operation: str, size: int) -> int:
        print(operation, size, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        assert line, f"the program exited with {self.process.wait()} in {operation}"
        return int(line)
