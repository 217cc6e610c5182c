"""An operator's SQL leaves the application its memory, disk space and connections."""

import shutil
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Http, eventually
from raft_harness.python_binding import run, solo
from raft_py import latest, replicated
from raft_py.database import Database

NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n {}) "


class Tuned(Database):
    tables = "CREATE TABLE payments (amount); INSERT INTO payments VALUES (30)"

    def __init__(self):
        self.connections, self.has_begun = 0, threading.Event()

    def configure(self, connection):
        self.connections += 1
        connection.execute("PRAGMA temp_store = MEMORY")
        connection.execute("PRAGMA cache_size = -500000")
        connection.execute("CREATE TEMP VIEW large AS SELECT * FROM payments WHERE amount > 10")
        connection.create_function("begun", 0, self.has_begun.set)

    @replicated
    def pay(self):
        self.db.execute("INSERT INTO payments VALUES (1)")


def post(node, sql):
    with closing(Http("127.0.0.1", int(node.address.rpartition(":")[2]))) as http:
        return http.post(f"/api/inspect?timeout_ms={TIMEOUT * 1000:.0f}", {"sql": sql})


def start_endless_query(pool, node, ledger):
    response = pool.submit(post, node, NUMBERS.format("") + "SELECT count(begun()) FROM n")
    assert ledger.has_begun.wait(TIMEOUT)
    return response


def test_the_program_keeps_its_connections_and_settings_and_the_operator_its_views():
    with solo(state_machine=(ledger := Tuned())) as node:
        settings = "SELECT * FROM pragma_temp_store, pragma_cache_size"
        assert latest(ledger).db.execute(settings).fetchall() == [(2, -500000)]
        assert post(node, "SELECT * FROM large").ok()["rows"] == [["30"]]
        before = ledger.connections
        assert ledger.db.execute(settings).fetchall() == [(2, -500000)]
        assert ledger.connections == before


@pytest.mark.full
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("select", ["SELECT {} FROM n ORDER BY -i", "SELECT count(DISTINCT {}) FROM n"])
def test_a_large_intermediate_result_stays_out_of_the_memory(select):
    sql = NUMBERS.format("LIMIT 200000") + select.format("printf('%0900d', i)")
    done = run(f"""
        sys.path.insert(0, {str(Path(__file__).parent)!r})
        from test_inspection_limits import Path, Tuned, post
        from concurrent.futures import ThreadPoolExecutor
        used = lambda: int(Path("/proc/self/status").read_text().split("RssAnon:")[1].split()[0]) >> 10
        with solo(state_machine=(ledger := Tuned())) as node, ThreadPoolExecutor() as pool:
            ledger.pay()
            first = peak = used()
            response = pool.submit(post, node, {sql!r})
            while not response.done():
                peak = max(peak, used())
                time.sleep(0.005)
            print(response.result().status, peak - first)
    """)
    status, mebibytes = map(int, done.stdout.split())
    assert (status, mebibytes < 50) == (200, True), done


@pytest.mark.full
@pytest.mark.parametrize("name", ["current", "database-Tuned"], ids=["wal", "temporary files"])
def test_a_query_ends_when_half_of_the_free_disk_space_is_gone(tmp_path, monkeypatch, name):
    monkeypatch.delenv("SQLITE_TMPDIR", raising=False)
    usage, free = shutil.disk_usage("."), {}
    monkeypatch.setattr(shutil, "disk_usage", lambda it: usage._replace(free=free.get(Path(it).name, 1000)))
    with ThreadPoolExecutor() as pool, solo(state_machine=(ledger := Tuned()), data_dir=tmp_path) as node:
        response = start_endless_query(pool, node, ledger)
        ledger.pay()
        free[name] = 499
        assert f"{name} was used while it ran" in response.result().json()["detail"]
        assert post(node, NUMBERS.format("LIMIT 300000") + "SELECT count(*) FROM n").ok()["rows"] == [
            ["300000"]
        ]


@pytest.mark.full
def test_a_query_does_not_outlive_its_node():
    with ThreadPoolExecutor() as pool, solo(state_machine=(ledger := Tuned())) as node:
        start_endless_query(pool, node, ledger)
        readers = ledger.db._readers
        node.stop()
        eventually(lambda: not readers.readers, "the file is closed", TIMEOUT / 4)


@pytest.mark.full
def test_the_queries_of_the_program_do_not_wait_for_those_of_operators():
    class Counting(Tuned):
        def count(self):
            return self.db.execute("SELECT count(*) FROM payments").fetchone()[0]

    with ThreadPoolExecutor(12) as pool, solo(state_machine=(ledger := Counting())) as node:
        responses = [start_endless_query(pool, node, ledger) for _ in range(12)]
        ledger.pay()
        assert node.query({"call": "count"}) == 2
        assert not any(it.done() for it in responses)
