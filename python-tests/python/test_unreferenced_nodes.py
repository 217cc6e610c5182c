"""A started node runs without a reference, until a new node needs its port, directory or objects.

Each test runs a program of its own, because nothing else ends such a node.
"""

import re
import textwrap

import pytest
from raft_harness.python_binding import run

pytestmark = pytest.mark.full

SETUP = """
import gc, os, socket, weakref
from raft_harness.ports import free_ports
from raft_py import DataDirectoryError, ListenError, Lock, RaftClient, RaftNode
from raft_py.batteries import ReplCounter

ports = free_ports(3)
client = RaftClient([f"127.0.0.1:{ports[0]}"], timeout=30)

def start(number=0, size=1, port=None, **settings):
    peers = {f"n{n}": f"127.0.0.1:{port or ports[n]}" for n in range(size)}
    settings.update(peers=peers, ephemeral="data_dir" not in settings, request_timeout=30)
    return RaftNode(f"n{number}", port or ports[number], **settings).start()
"""

PROGRAMS = {
    "keeps running": """
        counter = ReplCounter()
        node = weakref.ref(start(state_machine=counter))
        start(port=ports[1])
        gc.collect()
        assert counter.add(2) == 2
        client.set("k", 1)
        node().stop()
        gc.collect()
        assert node() is None, "a stopped node is freed"
    """,
    "same port": """
        start().set("k", 1)
        cycle = [start()]
        cycle.append(cycle)
        del cycle
        assert start().get("k") is None
    """,
    "same directory": """
        start(data_dir="data").set("k", 1)
        os.symlink("data", "link")
        assert start(port=ports[1], data_dir="link").get("k") == 1
    """,
    "same object": """
        counter = ReplCounter()
        start(state_machine=counter)
        start(port=ports[1], state_machine=counter)
        assert counter.add(2) == 2
    """,
    "same port of another address": """
        first = weakref.ref(start())
        peers = {"b": f"127.0.0.2:{ports[0]}"}
        RaftNode("b", ports[0], host="127.0.0.2", peers=peers, ephemeral=True).start()
        assert first().is_running
    """,
    "a referenced node is not replaced": """
        node = start(data_dir="data")
        for settings in ({}, {"port": ports[1], "data_dir": "data"}):
            try:
                start(**settings)
            except (ListenError, DataDirectoryError):
                continue
            raise AssertionError(settings)
        del node
        gc.collect()
        client.set("k", 1)
    """,
    "a start that must fail stops nothing": """
        start(data_dir="data").set("k", 1)
        taken = socket.create_server(("127.0.0.1", ports[2]))
        for reason, arguments in {"has the data of n0": (1, 2), "cannot listen": (0, 1, ports[2])}.items():
            try:
                start(*arguments, data_dir="data")
            except (ListenError, DataDirectoryError) as error:
                assert reason in str(error), error
            else:
                raise AssertionError(reason)
            assert client.get("k") == 1
    """,
    "an unreferenced lock does not keep its node": """
        import warnings
        warnings.simplefilter("ignore", ResourceWarning)
        Lock(start(), "x", on_lost=lambda: None).acquire()
        assert start().keys() == []
    """,
    "a new cluster has no old data": """
        old = [weakref.ref(start(n, 3, data_dir=f"data/{n}")) for n in range(3)]
        client.set("k", 1)
        os.rename("data", "discarded")
        start(0, 3, data_dir="data/0")
        assert [node() for node in old] == [None] * 3
        for n in (1, 2):
            start(n, 3, data_dir=f"data/{n}")
        assert client.get("k") is None
    """,
    "a restarted member keeps its peers": """
        for n in range(3):
            start(n, 3, data_dir=f"data/{n}")
        client.set("k", 1)
        assert start(0, 3, data_dir="data/0").get("k") == 1
    """,
}


@pytest.mark.parametrize("name", PROGRAMS)
def test_an_unreferenced_node(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    done = run(SETUP + textwrap.dedent(PROGRAMS[name]))
    # On a slow disk, a node has time to say that it waits for its peers.
    lines = [line for line in done.stderr.splitlines() if not re.search(r" code=\w+ node=n\d$", line)]
    unexpected = [line for line in lines if not line.startswith("raft_py: stopped n")]
    assert (done.returncode, unexpected) == (0, [])


def test_a_replacement_warns_without_logging_configured():
    (warning,) = run(SETUP + "start(); start()").stderr.splitlines()
    assert warning.startswith("raft_py: stopped n0 at ")
