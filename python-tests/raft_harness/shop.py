"""Runs examples/python/shop on three hosts, under load."""

import abc
import runpy
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY, Process
from raft_harness.web_servers import kill_group

EXAMPLE = REPOSITORY / "examples/python/shop"
HOSTS = "abc"
gunicorn = runpy.run_path(str(EXAMPLE / "run.py"))["gunicorn"]


class ShopHosts(abc.ABC):
    """The servers are killed at the end of a `with` block."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ports, self.node_ports = (dict(zip(HOSTS, free_ports(3), strict=True)) for _ in range(2))
        self.peers = {host: f"127.0.0.1:{port}" for host, port in self.node_ports.items()}
        self.servers: dict[str, Process] = {}
        self.is_over = threading.Event()
        self._pool = ThreadPoolExecutor(len(HOSTS))

    @abc.abstractmethod
    def place_orders(self, host: str) -> None:
        """Runs one customer until `is_over` is set."""

    @contextmanager
    def under_load(self) -> Iterator[None]:
        customers = self._pool.map(self.place_orders, HOSTS)
        yield
        self.is_over.set()
        list(customers)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over.set()
        for server in self.servers.values():
            kill_group(server)
        self._pool.shutdown()
