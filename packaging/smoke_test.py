#!/usr/bin/env python3
"""Installs packages in a temporary directory, and writes and reads a key with each: smoke_test.py PACKAGE...

A package is a file from packaging/build (server archive, Debian package, C library, wheel or sdist), or
anything else that pip installs, such as a directory or a git+https:// URL. This script needs only the
standard library of Python 3.9, and runs on Linux, macOS and Windows.
"""

from __future__ import annotations

import contextlib
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

WINDOWS = os.name == "nt"
EXE = ".exe" if WINDOWS else ""
# Settings of the caller must not redirect the nodes or the import.
ENVIRONMENT = {
    name: value for name, value in os.environ.items() if not name.startswith(("RAFT_", "PYTHONPATH"))
}
STEP_SECONDS = 120
BUILD_SECONDS = 3600

PYTHON_PROGRAM = """
import asyncio, sys
from raft_py import AsyncRaftClient, RaftClient, RaftNode

endpoints, port = sys.argv[1].split(","), int(sys.argv[2])

async def read():
    async with AsyncRaftClient(endpoints, timeout=60) as client:
        return await client.get("language")

with RaftClient(endpoints, timeout=60) as client:
    client.set("language", "Python")
    print(client.get("name"), asyncio.run(read()))
with RaftNode("solo", port, peers={"solo": f"127.0.0.1:{port}"}) as node:
    node.set("name", "embedded", timeout=60)
    print(node.get("name"))
"""

C_PROGRAM = """
#include <stdio.h>
#include <stdlib.h>
#include <raft.h>

int main(int argc, char **argv)
{
    raft_node_config *config = NULL;
    raft_node *node = NULL;
    raft_client *client = NULL;
    raft_value *value = NULL;
    int failed = argc != 3 || raft_node_config_new("solo", atoi(argv[1]), &config)
                 || raft_node_config_set_peers(config, argv[2]) || raft_node_open(config, &node)
                 || raft_node_start(node) || raft_node_client(node, &client)
                 || raft_client_set_text(client, "name", "Raft", 60000, NULL)
                 || raft_client_get(client, "name", RAFT_CONSISTENCY_DEFAULT, 60000, &value);
    puts(failed ? raft_last_error_message() : raft_value_data(value));
    raft_value_free(value);
    raft_client_free(client);
    raft_node_free(node);
    raft_node_config_free(config);
    return failed;
}
"""


def run(
    directory: Path, *command: str | Path, expect: str | None = None, timeout: int = STEP_SECONDS
) -> None:
    """Runs a command, and exits unless it succeeds and prints the expected words."""
    words = [str(word) for word in command]
    done = subprocess.run(
        words,
        cwd=directory,
        env=ENVIRONMENT,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        timeout=timeout,
        check=False,
    )
    if done.returncode != 0:
        sys.exit(f"{words} failed with exit code {done.returncode}:\n{done.stdout}{done.stderr}")
    if expect is not None and done.stdout.split() != expect.split():
        sys.exit(f"{words} printed {done.stdout!r} instead of {expect!r}")


def free_ports(count: int) -> range:
    """Returns consecutive free ports, below the ephemeral range."""
    for first in random.sample(range(20_000, 32_000), 100):
        ports = range(first, first + count)
        with contextlib.suppress(OSError), contextlib.ExitStack() as sockets:
            for port in ports:
                sockets.enter_context(socket.socket()).bind(("127.0.0.1", port))
            return ports
    sys.exit(f"found no {count} consecutive free ports on 127.0.0.1")


@contextlib.contextmanager
def cluster(server: Path, directory: Path) -> Iterator[str]:
    """Runs three nodes, writes and reads the key `name` with the CLI, and yields the endpoints."""
    ports = free_ports(3)
    endpoints = ",".join(f"127.0.0.1:{port}" for port in ports)
    command = [str(server), "cluster", "--no-dashboard", "--base-port", str(ports[0])]
    process = subprocess.Popen(command, cwd=directory, env=ENVIRONMENT, stdin=subprocess.DEVNULL)
    try:
        options = ["--endpoints", endpoints, "--timeout", "60000"]
        run(directory, server, "client", "set", "name", "Raft", *options)
        run(directory, server, "client", "get", "name", *options, expect="Raft")
        yield endpoints
    finally:
        if WINDOWS and process.poll() is None:
            # terminate() would not reach the processes below pip's launcher.
            subprocess.run(["taskkill", "/F", "/T", "/PID", str(process.pid)], check=False)
        process.terminate()
        process.wait(STEP_SECONDS)


def check_server(package: Path, directory: Path) -> None:
    unpacked = directory / "unpacked"
    if package.suffix == ".deb":
        run(directory, "dpkg-deb", "--extract", package, unpacked)
        server = unpacked / "usr/bin/raft-server"
    else:
        shutil.unpack_archive(package, unpacked)
        (server,) = unpacked.glob(f"*/raft-server{EXE}")
    with cluster(server, directory):
        pass


def check_library(package: Path, directory: Path) -> None:
    shutil.unpack_archive(package, directory)
    include, lib = directory / "usr/local/include", directory / "usr/local/lib"
    (directory / "program.c").write_text(C_PROGRAM)
    (private,) = [
        line.split()[1:]
        for line in (lib / "pkgconfig/raft.pc").read_text().splitlines()
        if line.startswith("Libs.private:")
    ]
    linkages = {
        "shared": [f"-L{lib}", "-lraft", f"-Wl,-rpath,{lib}"],
        "static": [lib / "libraft.a", *private],
    }
    for name, flags in linkages.items():
        (directory / name).mkdir()
        program = directory / name / "program"
        run(directory, "cc", "program.c", f"-I{include}", *flags, "-o", program)
        (port,) = free_ports(1)
        run(program.parent, program, str(port), f"solo=127.0.0.1:{port}", expect="Raft")


def check_python(requirement: str, directory: Path) -> None:
    run(directory, sys.executable, "-m", "venv", "venv")
    programs = directory / "venv" / ("Scripts" if WINDOWS else "bin")
    python = programs / f"python{EXE}"
    # Without the cache, pip cannot substitute a wheel that it built earlier.
    options = ["--no-index"] if requirement.endswith(".whl") else ["--no-cache-dir"]
    run(directory, python, "-m", "pip", "install", *options, requirement, timeout=BUILD_SECONDS)
    with cluster(programs / f"raft-server{EXE}", directory) as endpoints:
        (port,) = free_ports(1)
        run(directory, python, "-c", PYTHON_PROGRAM, endpoints, str(port), expect="Raft Python embedded")


def check(package: str, directory: Path) -> None:
    if "://" in package:
        check_python(package, directory)
        return
    path = Path(package).resolve()
    if not path.exists():
        sys.exit(f"{package} does not exist: give a file from packaging/build, a directory or a URL")
    if path.is_file() and path.name.startswith("raft-server"):
        check_server(path, directory)
    elif path.is_file() and path.name.startswith("libraft-"):
        check_library(path, directory)
    else:
        check_python(str(path), directory)


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    for package in sys.argv[1:]:
        directory = Path(tempfile.mkdtemp(prefix="raft-smoke-test-"))
        try:
            check(package, directory)
        finally:
            # On Windows, a node that was just killed may still have its files open.
            shutil.rmtree(directory, ignore_errors=True)
        print(f"passed: {package}", flush=True)


if __name__ == "__main__":
    main()
