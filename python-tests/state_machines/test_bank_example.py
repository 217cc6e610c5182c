"""examples/python on real processes. Money survives crashes, snapshots, restarts and new members."""

import http.client
import importlib.util
import random
import socket
import sys
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, Cluster, MakeCluster, Node, eventually
from raft_harness.c_node import CNode
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_py import BadRequestError, OtherStateMachineError, RaftClient

EXAMPLES = REPOSITORY / "examples/python"
MONEY = 1_000_000


class ExampleNode(CNode):
    """A node in one of the example programs, which takes commands on stdin."""

    script = "bank.py"

    def command(self) -> list[str | Path]:
        return [sys.executable, EXAMPLES / self.script, self.node_id, str(self.port), *self.members()]

    def members(self) -> list[str]:
        return ["--peers", self.cluster.peers]

    def wait_ready(self) -> None:
        eventually(lambda: "\n" in self.log_text(), f"{self} runs")


class JoiningExampleNode(ExampleNode):
    def members(self) -> list[str]:
        return ["--join", self.cluster.nodes[0].address]


class Bank(Cluster):
    def _make_nodes(self, size: int) -> list[Any]:
        return [ExampleNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]

    def start(self, timeout: float = TIMEOUT) -> "Bank":
        super().start(timeout)
        for node in self.nodes:
            node.wait_ready()  # type: ignore[attr-defined]
        return self


def _module(name: str) -> Any:
    spec = importlib.util.spec_from_file_location(name, EXAMPLES / f"{name}.py")
    assert spec
    assert spec.loader
    module = importlib.util.module_from_spec(spec)
    sys.modules[name] = module
    spec.loader.exec_module(module)
    return module


bank = _module("bank")


def _pay(client: RaftClient, count: int, random: random.Random) -> int:
    """Makes payments among ten accounts. Returns how many were refused."""
    names = ["cash", *(f"account{n}" for n in range(9))]
    refused = 0
    for _ in range(count):
        payment = bank.Payment(*random.sample(names, 2), random.randrange(1, MONEY // 2))
        try:
            client.propose(payment, timeout=TIMEOUT)
        except bank.InsufficientFunds as error:
            refused += error.args[0] == payment.source
    return refused


@pytest.mark.deadline(240)
@pytest.mark.full
def test_money_is_conserved(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=Bank).start()
    choice = random.Random(1)
    with RaftClient([node.address for node in cluster], state_machine=bank.Bank) as client:
        assert 0 < _pay(client, 100, choice) < 100

        victim = cluster.wait_for_leader()
        victim.kill()
        _pay(client, 50, choice)
        assert client.query(None) == MONEY
        assert client.snapshot(timeout=TIMEOUT).bytes > 0
        _pay(client, 50, choice)
        cluster.start()
        assert client.query(None) == MONEY
        before = [client.query(f"account{n}") for n in range(9)]

        cluster.kill_all()
        cluster.start()
        assert [client.query(f"account{n}", timeout=TIMEOUT) for n in range(9)] == before
        _pay(client, 20, choice)

        newcomer = JoiningExampleNode(cluster, "node_3", free_ports(1)[0])
        cluster.nodes.append(newcomer)
        newcomer.start().wait_healthy()
        newcomer.wait_ready()
        cluster.wait_settled()
        for node in cluster.nodes:
            assert isinstance(node, ExampleNode)
            assert node.ask("total") == f"all have {MONEY}"
        with RaftClient([newcomer.address], state_machine=bank.Bank, consistency="stale") as its:
            assert its.query(None) == MONEY, "the new member has the state itself"
            assert [its.query(f"account{n}") for n in range(9)] == [
                client.query(f"account{n}") for n in range(9)
            ]


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Any:
    with Bank(tmp_path_factory.mktemp("bank")) as cluster:
        yield cluster.start()


@pytest.mark.full
def test_the_commands_of_the_example(shared: Bank) -> None:
    first, second, _ = shared.nodes
    assert isinstance(first, ExampleNode)
    assert isinstance(second, ExampleNode)
    assert first.ask("pay cash ann 100") == "cash has 999900 left"
    assert second.ask("balance ann") == "ann has 100"
    assert second.ask("pay ann bob 150") == "ann lacks 50"
    assert second.ask("pay ann bob much").startswith("use: pay SOURCE TARGET AMOUNT")
    assert first.ask("total") == f"all have {MONEY}"


@pytest.mark.full
def test_a_client_that_sends_anything(shared: Bank) -> None:
    with RaftClient([shared[0].address]) as client:
        for command in (None, 5, {"op": "x"}, {"$Payment": 1}, b"\xff", ["cash", "ann", 1]):
            with pytest.raises(BadRequestError, match="at least 1"):
                client.propose(command)
        with pytest.raises(OtherStateMachineError):
            client.propose(1, on="shop")
    for node in shared:
        node.wait_healthy()


def test_http_clients_use_the_same_bank(shared: Bank) -> None:
    def propose(key: str) -> Any:
        path = f"/api/propose?timeout_ms={1000 * TIMEOUT}"
        return http.post(path, payment, {"idempotency-key": key}).ok()["answer"]

    def query(account: str) -> Any:
        return http.post(f"/api/query?timeout_ms={1000 * TIMEOUT}", account).ok()

    http = shared[2].http
    payment = {"$Payment": {"source": "cash", "target": "eve", "amount": 7}}
    left = propose("first")
    assert query("eve") == {"answer": 7}
    assert query("cash") == {"answer": left}
    payment["$Payment"]["source"] = "nobody"
    poor = {"type": "InsufficientFunds", "args": ["nobody", 7]}
    assert propose("second") == {"$error": poor}


class Counter(ExampleNode):
    script = "counter.py"

    def members(self) -> list[str]:
        return [self.cluster.peers]


class Lock(Counter):
    script = "lock.py"


class Storage(Counter):
    script = "kvstorage_http.py"

    def command(self) -> list[str | Path]:
        self.http_port = free_ports(1)[0]
        script, *rest = super().command()[1:]
        return [sys.executable, script, str(self.http_port), *rest]


def _three(kind: type[ExampleNode]) -> type[Cluster]:
    class Three(Cluster):
        def _make_nodes(self, size: int) -> list[Any]:
            return [kind(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]

    return Three


def _has_printed(node: Node, text: str) -> bool:
    return text in node.log_text()


@pytest.mark.full
def test_counter(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=_three(Counter)).start()
    for node in cluster:
        eventually(partial(_has_printed, node, "the counter is"), f"{node} has counted", 60)
    assert "added 10: (600, " in cluster.logs(200), "three nodes have added 10 twenty times"
    for node in cluster:
        assert node.wait_healthy().running, "a slower node would have lost its quorum"


def _serves_http(node: Any) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", node.http_port)) == 0


@pytest.mark.full
def test_kvstorage_http(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=_three(Storage)).start()
    eventually(lambda: all(map(_serves_http, cluster)), "the programs listen")

    def ask(node: Any, method: str, body: str | None = None) -> tuple[int, str]:
        connection = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=TIMEOUT)
        connection.request(method, "/key", body and body.encode())
        answer = connection.getresponse()
        text = answer.read().decode()
        connection.close()
        return answer.status, text

    assert ask(cluster[0], "GET")[0] == 404
    assert ask(cluster[1], "POST", "é") == (201, "")
    assert ask(cluster[1], "GET") == (200, "é"), "a node sees its own writes at once"
    eventually(lambda: {ask(node, "GET") for node in cluster} == {(200, "é")}, "every node has it")
    assert ask(cluster[2], "DELETE") == (200, "é")


@pytest.mark.full
def test_lock(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(kind=_three(Lock)).start()
    first, second, _ = cluster.nodes
    assert isinstance(first, Lock)
    assert isinstance(second, Lock)
    for node in (first, second):
        node.wait_ready()
    assert first.ask("acquire printer") == "acquired"
    assert second.ask("acquire printer") == "node_0 has it"
    assert second.ask("release printer") == "released"
    assert second.ask("check printer") == "node_0", "only its owner can release it"
    first.ask("release printer")
    assert second.ask("acquire printer") == "acquired"
    second.kill()
    eventually(lambda: first.ask("acquire printer") == "acquired", "it expires", 30, interval=0.5)
