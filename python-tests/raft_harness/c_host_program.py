"""Hosts libraft as a C program would: SIGPIPE has its default action, which kills the process.

python -m raft_harness.c_host_program LIBRARY PORT server-side|client-side|stop-during-start|leaks
"""

import os
import signal
import socket
import struct
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raft_harness.libraft import STATUS, Library

VALUE = b"x" * 500_000
REQUESTS = b"GET /api/get/large HTTP/1.1\r\nHost: x\r\n\r\n" * 50


def server_side(raft: Library, port: int) -> None:
    """HTTP clients request large responses, and close or reset the connection while the node sends them."""
    node = raft.node(port)
    with raft.client_of(node) as local:
        raft.ok("raft_client_set", local, b"large", VALUE, len(VALUE), 30_000, None)
    for n in range(60):
        with socket.create_connection(("127.0.0.1", port)) as asking:
            if n % 3 == 0:
                asking.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            asking.sendall(REQUESTS)
            if n % 2:
                asking.recv(1000)
    raft.write(node, b"still", b"here")
    raft.raft_node_free(node)


def client_side(raft: Library, _port: int) -> None:
    """The client sends a large request to an endpoint that disconnects in the middle of it."""
    endpoint = socket.create_server(("127.0.0.1", 0))

    def go_away() -> None:
        while True:
            connection, _ = endpoint.accept()
            connection.recv(100)
            connection.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
            connection.recv(100)
            # EOF followed by a reset makes the next write raise SIGPIPE.
            connection.shutdown(socket.SHUT_WR)
            connection.close()

    threading.Thread(target=go_away, daemon=True).start()
    client = raft.client(endpoint.getsockname()[1])
    for _ in range(30):
        status = raft.raft_client_set(client, b"k", VALUE, len(VALUE), 100, None)
        assert status in (STATUS["RAFT_OUTCOME_UNKNOWN"], STATUS["RAFT_TIMEOUT"], STATUS["RAFT_PROTOCOL"]), (
            status
        )
    raft.raft_client_free(client)


def stop_during_start(raft: Library, port: int) -> None:
    """A thread that waits for SIGTERM stops the node while another one is blocked on a log that is a FIFO."""

    def interrupt_a_start() -> None:
        for file in files():
            if file.name.startswith("log-"):
                file.unlink()
                os.mkfifo(file)
        with ThreadPoolExecutor() as pool:
            starting = pool.submit(raft.raft_node_start, node)
            time.sleep(0.3)
            raft.ok("raft_node_stop", node, 0)
            assert starting.result() == STATUS["RAFT_SHUTTING_DOWN"]

    def end_the_log() -> None:
        pipes = [os.open(file, os.O_RDWR) for file in files() if file.is_fifo()]
        for file in files():
            file.unlink()
        for pipe in pipes:
            os.write(pipe, bytes(60_000))
            os.close(pipe)

    def files() -> list[Path]:
        return [file for file in Path(directory).iterdir() if not file.is_dir()]

    with tempfile.TemporaryDirectory() as directory:
        config = raft.made("raft_node_config_new", b"n", port)
        raft.ok("raft_node_config_set_peers", config, b"n=127.0.0.1:%d" % port)
        raft.ok("raft_node_config_set_data_dir", config, directory.encode())
        node = raft.made("raft_node_open", config)
        raft.ok("raft_node_start", node)
        raft.ok("raft_node_stop", node, 0)
        # Stopping does not wait for the blocked read of the log. The next start does.
        interrupt_a_start()
        threading.Timer(0.3, end_the_log).start()
        raft.ok("raft_node_start", node)
        raft.ok("raft_node_stop", node, 0)
        # Stopping waits for a start that finishes soon.
        threading.Timer(0.5, end_the_log).start()
        interrupt_a_start()
        socket.create_server(("127.0.0.1", port)).close()
        raft.raft_node_free(node)
        raft.raft_node_config_free(config)


def leaks(raft: Library, port: int) -> None:
    """Forty rounds of all calls leak no thread and no file descriptor."""

    threads = count_proc_entries("task")

    def a_round() -> tuple[int, int]:
        node, client = raft.node(port), raft.client(port)
        raft.ok("raft_client_set_text", client, b"k", b"v", 30_000, None)
        with raft.client_of(node) as local:
            raft.raft_value_free(raft.made("raft_client_get", local, b"k", 0, 0))
        if port % 2:
            raft.ok("raft_node_stop", node, 0)
        raft.raft_node_free(node)
        raft.raft_client_free(client)
        # The kernel still lists a thread for a moment after it was joined.
        for _ in range(100):
            if count_proc_entries("task") == threads:
                break
            time.sleep(0.01)
        return count_proc_entries("fd"), count_proc_entries("task")

    before = a_round()
    after = [a_round() for _ in range(40)]
    assert set(after) == {before}, (before, after)


def count_proc_entries(what: str) -> int:
    """How many descriptors (fd) or threads (task) this process has."""
    return sum(1 for _ in Path("/proc/self", what).iterdir())


def dispositions() -> dict[str, int]:
    """The signals this process catches, ignores and blocks; not 32 and 33, which are the C library's own."""
    status = Path("/proc/self/status").read_text()
    masks = (line.split() for line in status.splitlines() if line.startswith(("SigCgt", "SigIgn", "SigBlk")))
    return {name: int(mask, 16) & ~(0b11 << 31) for name, mask in masks}


MODES = {
    "server-side": server_side,
    "client-side": client_side,
    "stop-during-start": stop_during_start,
    "leaks": leaks,
}

if __name__ == "__main__":
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    before = dispositions()
    MODES[sys.argv[3]](Library(Path(sys.argv[1])), int(sys.argv[2]))
    assert dispositions() == before, f"{before} became {dispositions()}"
    print("alive")
