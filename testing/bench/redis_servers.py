"""Starts Redis servers that sync each write."""

import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench_targets import version
from raft_harness import Process, eventually
from raft_harness.ports import free_ports
from raft_harness.tls import Certificates

REDIS = "Redis"
NEEDS_REDIS = ("redis-server", "redis")


def redis_version() -> str:
    """Exits unless PATH has a server with WAITAOF."""
    binary = shutil.which("redis-server")
    found = re.search(r"v=((\d+)\.(\d+)\S*)", version(Path(binary))) if binary else None
    if not found or (int(found[2]), int(found[3])) < (7, 2):
        has = f"redis-server {found[1]}" if found else "no redis-server"
        raise SystemExit(f"PATH has {has}: install Redis 7.2 or later, for example from conda-forge")
    return found[1]


@contextmanager
def redis_server(
    parent: Path, primary: int | None = None, certificates: Certificates | None = None
) -> Iterator[tuple[int, int]]:
    """Starts a server, or a replica of the one at the port `primary`. Returns its port and process ID.

    With certificates, it accepts only TLS, and presents the one named `redis`.
    """
    port = free_ports(1)[0]
    (directory := parent / f"{REDIS}{port}").mkdir()
    options = f"--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always"
    options += f" --replicaof 127.0.0.1 {primary}" if primary else " --repl-diskless-sync-delay 0"
    if certificates:
        own = certificates.directory / "redis"
        options += f" --port 0 --tls-port {port} --tls-auth-clients no"
        options += f" --tls-cert-file {own}.crt --tls-key-file {own}.key"
    server = Process(["redis-server", *options.split(), "--save", ""], directory / "server.log", directory)
    try:
        eventually(lambda: "Ready to accept" in server.output(), "Redis starts")
        yield port, server.pid
    finally:
        server.kill()
