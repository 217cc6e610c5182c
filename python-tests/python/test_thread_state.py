"""An object's thread keeps one Python thread state while its node runs."""

import decimal
import threading
import weakref
from pathlib import Path
from typing import Any

import pytest
from raft_harness.python_binding import run, solo
from raft_py import replicated
from raft_py.database import Database

local = threading.local()
markers: list[weakref.ref[Any]] = []


class Marking:
    @replicated
    def mark(self) -> None:
        if not hasattr(local, "marker"):
            local.marker = Marking()
            markers.append(weakref.ref(local.marker))

    @replicated
    def divide(self) -> decimal.Decimal:
        return decimal.Decimal(1) / 8

    def round_off(self) -> None:
        decimal.getcontext().prec = 1


class MarkingDatabase(Marking, Database):
    tables = "CREATE TABLE unused (text TEXT)"


@pytest.mark.parametrize("kind", [Marking, pytest.param(MarkingDatabase, marks=pytest.mark.full)])
def test_the_state_lasts_until_the_node_stops(kind: type[Marking], tmp_path: Path) -> None:
    markers.clear()
    node = solo(state_machine=(marking := kind()), data_dir=tmp_path)
    for starts in (1, 2):
        with node:
            for _ in range(3):
                marking.mark()
            assert (len(markers), markers[-1]() is None) == (starts, False)
        assert markers[-1]() is None


@pytest.mark.full
def test_a_query_leaves_no_context_variable_to_commands() -> None:
    with solo(state_machine=(marking := Marking())) as node:
        marking.mark()
        node.query({"call": "round_off"})
        assert marking.divide() == decimal.Decimal("0.125")


@pytest.mark.full
@pytest.mark.parametrize(
    "end", ["node.stop()", "del node", "pass", "raft_py._interpreter_exit.nodes.clear()"]
)
def test_a_process_with_a_kept_state_forks_and_exits(end: str) -> None:
    done = run(f"""
        class Forking:
            @replicated
            def fork(self):
                if (child := os.fork()) == 0:
                    os._exit(7)
                return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        node = solo(state_machine=(forking := Forking())).start()
        print(forking.fork(), forking.fork())
        if (child := os.fork()) == 0:
            own = solo(state_machine=(forking := Forking())).start()
            sys.exit(forking.fork())
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), forking.fork())
        {end}
    """)
    assert (done.returncode, done.stdout) == (0, "7 7\n7 7\n"), done.stderr
