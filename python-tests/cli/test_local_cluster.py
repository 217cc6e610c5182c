"""`raft-server cluster`: a whole local cluster as real processes, in one command, with no orphans."""

import os
import re
import shutil
import signal
import socket
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from raft_harness import Http, Process, Unreachable, eventually, server_binary
from raft_harness.cli import raft_server
from raft_harness.ports import free_ports
from raft_harness.procfs import descendants, is_alive


def consecutive_ports(count: int) -> int:
    """The first port of a range of free ports."""
    for _ in range(1000):
        (first,) = free_ports(1)
        try:
            socks = []
            for port in range(first, first + count):
                sock = socket.socket()
                socks.append(sock)
                sock.bind(("127.0.0.1", port))
        except OSError:
            continue
        finally:
            for sock in socks:
                sock.close()
        return first
    raise AssertionError("no free ports in a row")


class LocalClusterProcess:
    """A running `raft-server cluster`."""

    def __init__(self, directory: Path, size: int) -> None:
        self.first = consecutive_ports(size + 1)
        self.dashboard = self.first + size
        self.ports = list(range(self.first, self.first + size))
        command: list[str | Path] = [server_binary(), "cluster", "--nodes", str(size)]
        ports = ["--base-port", str(self.first), "--dashboard-port", str(self.dashboard)]
        self.process = Process([*command, *ports], directory / "out", directory)

    def ready(self) -> bool:
        assert self.process.running, self.process.output()
        try:
            return all(Http("127.0.0.1", port).get("/health").status == 200 for port in self.ports)
        except Unreachable:
            return False

    def says(self, *words: str) -> bool:
        """Whether its output contains one of these."""
        return any(word in self.process.output() for word in words)

    def wait(self) -> "LocalClusterProcess":
        eventually(self.ready, "every node of the cluster is healthy")
        return self


@pytest.fixture
def local(tmp_path: Path) -> Iterator[LocalClusterProcess]:
    one = LocalClusterProcess(tmp_path, 3).wait()
    yield one
    left = descendants(one.process.pid)
    one.process.kill()
    eventually(lambda: not any(map(is_alive, left)), "its nodes ended with it")


def test_it_serves_and_tells_what_to_try(local: LocalClusterProcess) -> None:
    for port in local.ports:
        Http("127.0.0.1", port).set_key("k", port).ok()
        eventually(partial(local.says, f":{port}"), "it names every address")
    eventually(partial(local.says, "client"), "it says what to try")
    assert len(descendants(local.process.pid)) == 3, "a process each"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_ctrl_c_stops_all(local: LocalClusterProcess, number: signal.Signals) -> None:
    nodes = descendants(local.process.pid)
    assert len(nodes) == 3
    local.process.send(number)
    assert local.process.wait() == 0
    assert not any(map(is_alive, nodes))


def test_kill_9_of_the_command_leaves_no_orphans(local: LocalClusterProcess) -> None:
    nodes = descendants(local.process.pid)
    os.kill(local.process.pid, signal.SIGKILL)
    eventually(lambda: not any(map(is_alive, nodes)), "no orphans")


def test_what_was_written_is_there_the_next_time(tmp_path: Path) -> None:
    first = LocalClusterProcess(tmp_path, 3).wait()
    Http("127.0.0.1", first.ports[0]).set_key("k", "v").ok()
    first.process.send(signal.SIGINT)
    assert first.process.wait() == 0
    ports = ["--base-port", str(first.first), "--no-dashboard"]
    second_command: list[str | Path] = [server_binary(), "cluster", *ports]
    second = Process(second_command, tmp_path / "out2", tmp_path)
    http = Http("127.0.0.1", first.ports[1])

    def value() -> bool:
        try:
            return bool(http.get_key("k").json().get("value") == "v")
        except Unreachable:
            return False

    eventually(value, f"the value is there again: {second.output()}")
    second.kill()


@pytest.mark.parametrize("size", [1, 5])
def test_other_sizes(tmp_path: Path, size: int) -> None:
    one = LocalClusterProcess(tmp_path, size).wait()
    assert len(descendants(one.process.pid)) == size
    one.process.send(signal.SIGINT)
    assert one.process.wait() == 0


def test_a_node_that_dies_is_reported(local: LocalClusterProcess) -> None:
    victim = descendants(local.process.pid)[0]
    os.kill(victim, signal.SIGKILL)
    eventually(partial(local.says, "stopped", "ended", "killed", "died"), "it says that a node ended")


def test_it_tells_who_leads_after_a_pause_of_the_leader(local: LocalClusterProcess, tmp_path: Path) -> None:
    eventually(partial(local.says, "Try, in another terminal"), "it says what to try")
    health = eventually(lambda: Http("127.0.0.1", local.first).get("/health").ok(), "there is a leader")
    leader = int((tmp_path / "raft-data" / health["leader_id"] / "lock").read_text())

    def names_new_leader() -> bool:
        # After a split vote, the term rises by more than one.
        named = re.findall(r"(node_\d) leads now, in term (\d+)", local.process.output())
        return any(name != health["leader_id"] and int(term) > health["term"] for name, term in named)

    os.kill(leader, signal.SIGSTOP)
    try:
        eventually(names_new_leader, "it names the new leader")
    finally:
        os.kill(leader, signal.SIGCONT)


def test_bad_arguments(tmp_path: Path) -> None:
    for arguments in (["--nodes", "0"], ["--nodes", "x"], ["--nonsense"]):
        done = raft_server("cluster", *arguments, directory=tmp_path)
        assert (done.code, done.out) == (2, "")


def run_once(directory, size):
    local = LocalClusterProcess(directory, size).wait()
    Http("127.0.0.1", local.first).set_key("k", "v").ok()
    local.process.send(signal.SIGINT)
    assert local.process.wait() == 0


@pytest.mark.parametrize(("before", "after"), [(3, [5, 4, 1]), (1, [3])])
def test_another_size_on_the_same_data_is_refused(tmp_path, before, after):
    run_once(tmp_path, before)
    for size in after:
        ports = ["--base-port", str(consecutive_ports(size)), "--no-dashboard"]
        error = raft_server("cluster", "--nodes", str(size), *ports, directory=tmp_path).one_line_error()
        assert "the data in raft-data" in error
        assert f"give --nodes {before} to use that data, or --data-dir" in error
        assert len(list((tmp_path / "raft-data").iterdir())) == before


def test_a_deleted_data_directory_is_not_taken_for_another_size(tmp_path):
    run_once(tmp_path, 3)
    shutil.rmtree(tmp_path / "raft-data/node_0")
    again = LocalClusterProcess(tmp_path, 3)
    eventually(lambda: len(descendants(again.process.pid)) == 3, "it starts the nodes")
    assert not again.says("also a member")
    again.process.kill()


def test_members_that_it_does_not_start_are_named(tmp_path):
    run_once(tmp_path, 3)
    fewer = LocalClusterProcess(tmp_path, 2).wait()
    assert fewer.says("node_2 is also a member")
    fewer.process.kill()
