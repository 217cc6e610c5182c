"""The store and named objects in one cluster: from Python, over HTTP and in the CLI."""

import asyncio
import socket
import tarfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any, ClassVar

import pytest
from raft_harness import TIMEOUT, Http, eventually
from raft_harness.cli import raft_server
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS
from raft_harness.python_binding import solo
from raft_py import (
    AsyncRaftClient,
    BadRequestError,
    ConfigError,
    DataDirectoryError,
    ForbiddenError,
    Lock,
    OtherStateMachineError,
    RaftClient,
    RaftNode,
    UnauthorizedError,
    latest,
    replicated,
)
from raft_py.batteries import ReplCounter, ReplDict
from raft_py.database import Database
from raft_py.testing import RaftCluster

INC = {"call": "inc"}
GET = {"call": "get"}


class SoldOutError(Exception):
    pass


class Tickets:
    errors = (SoldOutError,)

    def apply(self, seat: int) -> int:
        raise SoldOutError(seat)


class Ledger(Database):
    tables = "CREATE TABLE payments (amount INTEGER)"

    @replicated
    def pay(self, amount: int) -> None:
        self.db.execute("INSERT INTO payments VALUES (?)", (amount,))

    def total(self) -> Any:
        return self.db.execute("SELECT sum(amount) FROM payments").fetchone()[0]


class Stuck:
    """Its commands block until the test releases them."""

    may_go: ClassVar[threading.Event] = threading.Event()

    def apply(self, _command: None) -> bool:
        return self.may_go.wait(2 * TIMEOUT)


@pytest.fixture(scope="module")
def cluster() -> Iterator[RaftCluster]:
    shared = {"hits": ReplCounter, "users": ReplDict, "tickets": Tickets, "stuck": Stuck}
    with RaftCluster(ReplCounter, shared=shared, request_timeout=TIMEOUT) as started:
        yield started


def test_each_part_has_a_state_of_its_own(cluster: RaftCluster) -> None:
    here, there, _ = cluster.shared
    with Lock(cluster[0], "locks/users", TIMEOUT):
        here["users"]["ann"] = {"age": 30}
        cluster[0].set("limits", {"cpu": 2})
    assert cluster.state_machines[0].add(100) == 100
    assert latest(there["users"])["ann"] == {"age": 30}
    assert latest(there["hits"]).get() < 100
    assert cluster[2].get("limits") == {"cpu": 2}
    status = cluster[0].status()
    assert [part["name"] for part in status["objects"]] == [
        "ReplCounter",
        "hits",
        "stuck",
        "tickets",
        "users",
    ]
    assert status["state_machine"]["name"] == "ReplCounter"


def test_clients_name_the_object(cluster: RaftCluster) -> None:
    endpoints = [cluster[1].address]

    async def with_asyncio() -> tuple[int, int]:
        async with AsyncRaftClient(endpoints, timeout=TIMEOUT, shared={"tickets": Tickets}) as client:
            with pytest.raises(SoldOutError):
                await client.propose(7, on="tickets")
            return await client.propose(INC, on="hits"), await client.query(GET, on="hits")

    with RaftClient(endpoints, timeout=TIMEOUT, shared={"tickets": Tickets}) as client:
        hits = client.propose(INC, on="hits")
        assert client.query(GET, on="hits", consistency="stale") <= client.query(GET, on="hits") == hits
        with pytest.raises(SoldOutError):
            client.propose(7, on="tickets")
        for caller in (client, cluster[0]):
            with pytest.raises(OtherStateMachineError, match='tickets, users: this node has no object "hit"'):
                caller.propose(INC, on="hit")
        with pytest.raises(BadRequestError, match="cannot be named"):
            client.query(GET, on="hits&consistency=stale")
    assert asyncio.run(with_asyncio()) == (hits + 1, hits + 1)


def test_http_and_the_cli_name_the_object(cluster: RaftCluster) -> None:
    door = Http("127.0.0.1", cluster[2].port)
    hits = door.post("/api/propose?on=hits", INC, {"idempotency-key": "once"}).ok()["answer"]
    assert door.post("/api/query?on=hits", GET).ok() == {"answer": hits}
    assert door.post("/api/query?on=", GET).code == "other_state_machine"
    assert b'raft_object_waiting{object="hits"}' in door.get("/metrics").body
    door.close()
    client = ("client", "--endpoints", cluster[0].address, f"--timeout={TIMEOUT}s")
    assert raft_server(*client, "propose", "--on", "hits", '{"call":"inc"}').out == f"{hits + 1}\n"
    assert raft_server(*client, "query", "--on", "hits", '{"call":"get"}').out == f"{hits + 1}\n"
    assert 'no object "hit"' in raft_server(*client, "query", "--on", "hit", "1").one_line_error()


@pytest.mark.full
def test_no_other_part_waits_for_an_object(cluster: RaftCluster) -> None:
    def all_wait() -> bool:
        return all(node.status()["objects"][2]["waiting"] for node in cluster)

    Stuck.may_go.clear()
    with ThreadPoolExecutor() as pool:
        stuck = pool.submit(cluster[0].propose, None, on="stuck", timeout=100)
        try:
            eventually(all_wait, "the command has reached all copies")
            for node, shared in zip(cluster, cluster.shared, strict=True):
                # More commands than lie between two digests.
                revisions = [node.set("n", n) for n in range(30)]
                with node.watch(key="n", since=node.set("other", 0)) as changes, Lock(node, "locks/n"):
                    assert node.set("n", 30) > revisions[-1]
                    assert next(changes).value == 30
                assert shared["hits"].inc() == latest(shared["hits"]).get()
                with node.lease(20) as lease:
                    node.set("mine", 1, lease=lease)
            cluster[0].set("brief", 1, ttl=0.05)
            eventually(lambda: cluster[1].get("brief") is None, "its time is up")
            assert not stuck.done()
        finally:
            Stuck.may_go.set()
        assert stuck.result()


@pytest.mark.full
def test_a_rolling_restart_adds_an_object(tmp_path: Path) -> None:
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(free_ports(3))}

    def start(name: str, **shared: object) -> RaftNode:
        port = int(peers[name].partition(":")[2])
        settings: dict[str, Any] = {"peers": peers, "data_dir": tmp_path / name, "request_timeout": 20}
        return RaftNode(name, port, state_machine=ReplCounter(), shared=shared, **settings).start()

    nodes = {name: start(name) for name in peers}
    try:
        nodes["n0"].set("k", nodes["n0"].propose(INC))
        for name in peers:
            nodes[name].stop()
            nodes[name] = start(name, hits=(hits := ReplCounter()))
            nodes[name].propose(INC)
            if name == "n0":
                eventually(lambda: "object_unused" in str(nodes["n0"].explain()), "it says why")
                assert "A plain raft-server cannot run objects" in str(nodes["n0"].explain())
                with pytest.raises(OtherStateMachineError, match=r"once all members have it: n\d lacks it"):
                    hits.inc()
        assert (hits.inc(), nodes["n0"].query(GET), nodes["n0"].get("k")) == (1, 4, 1)
        nodes["n2"].stop()
        with pytest.raises(DataDirectoryError, match="the log has the shared object hits") as refused:
            start("n2")
        assert str(tmp_path / "n2") in str(refused.value)
        assert nodes["n0"].propose(INC, on="hits") == 2
    finally:
        for node in nodes.values():
            node.stop()


@pytest.mark.full
def test_the_data_of_an_earlier_release_gets_the_store_and_objects(tmp_path: Path) -> None:
    """0.2.0 wrote it for a ReplCounter: a snapshot after add(40), and add(2) in the log."""
    with tarfile.open(PYTHON_TESTS / "data/counter-0.2.0.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # since Python 3.11.4
        archive.extractall(tmp_path)
    counter, hits = ReplCounter(), ReplCounter()
    node = solo(data_dir=tmp_path / "solo", state_machine=counter, shared={"hits": hits})
    with node, Lock(node, "lock"):
        node.set("k", latest(counter).get() + hits.inc())
        node.snapshot()
    with node:
        assert (counter.inc(), hits.inc(), node.get("k")) == (43, 2, 43)


@pytest.mark.full
def test_an_object_that_hangs_leaves_connections_to_the_store() -> None:
    Stuck.may_go.clear()
    with solo(shared={"stuck": Stuck()}, max_connections=8) as node, ExitStack() as doors:
        doors.callback(Stuck.may_go.set)
        node.set("k", 1)

        def connect() -> Http:
            door = Http("127.0.0.1", node.port)
            doors.callback(door.close)
            return door

        head = b"POST /api/propose?on=stuck HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n"
        for _ in range(4):
            caller = doors.enter_context(socket.create_connection(("127.0.0.1", node.port)))
            caller.sendall(head + b"content-length: 4\r\n\r\nnull")
        eventually(lambda: node.status()["objects"][0]["waiting"] == 4, "it has its share")
        assert connect().post("/api/propose?on=stuck", 1).code == "overloaded"
        assert connect().get_key("k").ok()["value"] == 1


@pytest.mark.parametrize("is_founded", [False, True])
@pytest.mark.full
def test_a_backup_has_all_parts(tmp_path: Path, is_founded: bool) -> None:
    def make(data_dir: Path) -> tuple[RaftNode, Ledger, Ledger, ReplCounter]:
        ins, outs, hits = Ledger(), Ledger(), ReplCounter()
        shared = {"ins": ins, "outs": outs} if is_founded else {"ins": ins, "outs": outs, "hits": hits}
        return (
            solo(data_dir=data_dir, state_machine=hits if is_founded else None, shared=shared),
            ins,
            outs,
            hits,
        )

    node, ins, outs, hits = make(tmp_path / "old")
    with node:
        ins.pay(5)
        outs.pay(3)
        node.set("k", hits.add(7))
        assert raft_server("backup", "--output", tmp_path / "backup", "--endpoints", node.address).code == 0
        ins.pay(10)
    with node:
        assert (latest(ins).total(), latest(outs).total(), latest(hits).get()) == (15, 3, 7)
        assert '"args":[10],"wait":true} for ins' in raft_server("replay", "--log", tmp_path / "old").out
    node, ins, outs, hits = make(tmp_path / "new")
    done = raft_server("restore", tmp_path / "backup", "solo", node.address, "--data-dir", tmp_path / "new")
    assert done.code == 0, done
    with node:
        assert (latest(ins).total(), latest(outs).total(), hits.inc(), node.get("k")) == (5, 3, 8, 7)
        node.set("k", 8)


@pytest.mark.full
def test_objects_need_a_token_for_all_keys(tmp_path: Path) -> None:
    (tmp_path / "token").write_text(root := "0123456789abcdef")
    hits = ReplCounter()
    with solo(shared={"hits": hits}, token_file=tmp_path / "token") as node:
        with RaftClient([node.address], token=root) as admin:
            reader = admin.add_token("reader", "read")
            narrow = admin.add_token("narrow", "write", ["hits"])
            assert (hits.inc(), admin.propose(INC, on="hits")) == (1, 2)
        for token, error in ((reader, ForbiddenError), (narrow, ForbiddenError), (None, UnauthorizedError)):
            with RaftClient([node.address], token=token) as client, pytest.raises(error):
                client.propose(INC, on="hits")
        with RaftClient([node.address], token=reader) as client:
            assert client.query(GET, on="hits") == latest(hits).get() == 2


class Meddler:
    """Accesses another object, which is at a different log index on each node."""

    meddle: ClassVar[Callable[[], object]]

    def apply(self, _command: None) -> None:
        Meddler.meddle()


@pytest.mark.parametrize("part", ["store", "object"])
@pytest.mark.full
def test_an_object_cannot_use_another_part(part: str) -> None:
    hits = ReplCounter()
    with solo(shared={"hits": hits, "meddler": Meddler()}) as node:
        Meddler.meddle = hits.inc if part == "object" else lambda: node.get("k")
        with pytest.raises(RuntimeError, match="applies the log independently"):
            node.propose(None, on="meddler")


ONE = ReplCounter()


@pytest.mark.parametrize(
    ("objects", "error", "why"),
    [
        ({"shared": [ONE]}, TypeError, "must be a dictionary of objects"),
        ({"shared": ReplDict()}, TypeError, "must be a dictionary of objects"),
        ({"shared": {"": ONE}}, ConfigError, "cannot be named ''"),
        ({"shared": {"a": ONE, "b": ONE}}, ConfigError, "one ReplCounter has two names"),
        ({"shared": {"a": ONE}, "state_machine": ONE}, ConfigError, "one ReplCounter has two names"),
        ({"shared": {"Tickets": ONE}, "state_machine": Tickets()}, ConfigError, "the name of state_machine"),
        ({"shared": {"a": {}}}, ConfigError, "use raft_py.batteries.ReplDict"),
        ({"shared": {"a": ReplDict}}, ConfigError, r"give an object, ReplDict\(\)"),
    ],
)
def test_what_is_refused(objects: dict[str, object], error: type[Exception], why: str) -> None:
    with pytest.raises(error, match=why):
        solo(**objects)
