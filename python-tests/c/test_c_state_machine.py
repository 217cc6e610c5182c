"""State machines in C: the bank of examples/c, and every use of one in raft-ffi/tests/machine.c."""

from pathlib import Path

import pytest
from raft_harness import MakeCluster
from raft_harness.c_node import CNode
from raft_harness.c_toolchain import VALGRIND, prefix, program, require_tools, run
from raft_harness.cluster import Cluster, Node
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.tiers import full
from raft_harness.waiting import eventually

pytestmark = pytest.mark.deadline(600)

USES = REPOSITORY / "raft-ffi/tests/machine.c"
OCTETS = {"content-type": "application/octet-stream"}


class BankNode(CNode):
    """A node that runs examples/c/bank.c."""

    cluster: "BankCluster"

    def command(self) -> list[str | Path]:
        return [program("bank"), self.node_id, str(self.port), self.cluster.peers]

    def move(self, transfer: str, wanted: str = "moved") -> None:
        """Transfers money. Retries while there is no leader and the transfer has not been applied."""

        def moved() -> bool:
            answer = self.ask(transfer)
            assert answer == wanted or answer.startswith("error: no "), answer
            return answer == wanted

        eventually(moved, f"{self} moves {transfer}")

    def balances(self) -> list[int]:
        """The committed balances."""
        return [int(balance) for balance in self.ask("").split()]

    def own_balances(self) -> list[int]:
        """The balances in this node's local state."""
        reply = self.http.post("/api/query?consistency=stale", b"", OCTETS)
        assert reply.status == 200, reply
        return [int(balance) for balance in reply.body.split()]


class JoiningBankNode(BankNode):
    """A node that joins later."""

    def command(self) -> list[str | Path]:
        return [program("bank"), self.node_id, str(self.port), self.cluster[0].address]


class BankCluster(Cluster):
    """A cluster of banks."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [BankNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]

    @property
    def banks(self) -> list[BankNode]:
        return [node for node in self.nodes if isinstance(node, BankNode)]

    def check(self, wanted: list[int]) -> None:
        """Every node has applied the same transfers, and no money is lost."""
        assert sum(wanted) == 1000
        for bank in self.banks:
            assert bank.balances() == wanted
            eventually(lambda bank=bank: bank.own_balances() == wanted, f"{bank} has {wanted}")  # type: ignore[misc]


@pytest.mark.full
def test_money_is_conserved(make_cluster: MakeCluster) -> None:
    """While each node is killed in turn, over a snapshot and restarts, and on a node that joins later."""
    cluster = make_cluster(kind=BankCluster).start()
    assert isinstance(cluster, BankCluster)
    wanted = [100] * 10
    cluster.banks[0].move("0 1 101", "not enough money")
    cluster.banks[1].move("0 10 1", "not a transfer: write FROM TO AMOUNT")
    for n, victim in enumerate(cluster.banks):
        victim.kill()
        for bank in cluster.banks:
            if bank.running:
                for _ in range(5):
                    bank.move(f"{n} {n + 5} 7")
                    wanted[n], wanted[n + 5] = wanted[n] - 7, wanted[n + 5] + 7
        victim.start().wait_healthy()
    cluster.check(wanted)

    taken = cluster[0].http.post("/api/snapshot", {}).ok()
    cluster.banks[1].move("5 0 70")
    wanted[5], wanted[0] = wanted[5] - 70, wanted[0] + 70
    cluster.kill_all()
    cluster.start()
    cluster.check(wanted)

    newcomer = JoiningBankNode(cluster, "node_3", free_ports(1)[0])
    newcomer.start()
    cluster.nodes.append(newcomer)
    newcomer.wait_healthy()
    newcomer.move("9 8 100")
    wanted[9], wanted[8] = wanted[9] - 100, wanted[8] + 100
    cluster.check(wanted)
    assert newcomer.status()["last_applied"] > taken["index"]


@pytest.mark.full
def test_the_store_runs_beside_a_state_machine(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, kind=BankCluster).start()
    cluster[0].http.set_key("k", "v").ok()
    assert cluster[0].http.get_key("k").ok()["value"] == "v"


@pytest.mark.parametrize("compiler", ["gcc", "clang", "g++", "clang++"])
@pytest.mark.full
def test_the_bank_compiles(compiler: str, tmp_path: Path) -> None:
    dialect = "-std=c++20" if "++" in compiler else "-std=c99"
    prefix().compile(REPOSITORY / "examples/c/bank.c", tmp_path / "bank", compiler, dialect)


@pytest.mark.parametrize(
    "dialect", [("gcc", "-std=c99"), full(("clang++", "-std=c++17"))], ids=lambda it: it[0]
)
def test_every_use(dialect: tuple[str, str], tmp_path: Path) -> None:
    """What is refused, `destroy` in every case, an older header, errors, versions, and the completions."""
    (port,) = free_ports(1)
    executable = prefix().compile(USES, tmp_path / "machine", *dialect)
    assert run(executable, str(port), tmp_path) == "every use\n"


def test_state_on_disk(tmp_path: Path) -> None:
    """A copy beside commands, a restart with the folder and without it, and one `close` for each `open`."""
    (port,) = free_ports(1)
    executable = prefix().compile(
        USES.with_name("on_disk.c"), tmp_path / "on_disk", "gcc", "-std=c99", "-pthread"
    )
    assert run(executable, str(port), tmp_path / "data") == "on disk\n"


@pytest.mark.long
def test_most_uses_under_valgrind(tmp_path: Path) -> None:
    require_tools("valgrind")
    (port,) = free_ports(1)
    executable = prefix().compile(USES, tmp_path / "machine", "gcc", "-std=c99", "-g")
    assert run(*VALGRIND, executable, str(port), tmp_path, "fewer", timeout=500) == "every use\n"
