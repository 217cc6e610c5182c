"""Conditions of macOS, Windows and musl that Linux can imitate."""

import asyncio
import sys
import threading

import pytest
from raft_harness import eventually
from raft_harness.c_toolchain import prefix
from raft_harness.cli import raft_server
from raft_harness.platforms import succeed
from raft_harness.ports import free_ports
from raft_harness.preload import library
from raft_harness.process import PYTHON_TESTS
from raft_harness.python_binding import solo
from raft_py import AsyncRaftClient, replicated
from raft_py.database import Database

pytestmark = pytest.mark.full


def test_a_directory_with_only_the_files_of_a_file_manager_is_empty(make_cluster):
    cluster = make_cluster(1)
    cluster[0].data.mkdir(parents=True)
    for name in (".DS_Store", "._identity", "Desktop.ini", "Thumbs.db"):
        (cluster[0].data / name).touch()
    cluster.start()[0].set_eventually("a", 1)


def test_a_cluster_works_without_a_keepalive_option(make_cluster):
    cluster = make_cluster(2, env={"LD_PRELOAD": str(library("no_keepalive_count"))})
    cluster.start()[0].set_eventually("a", 1)


def test_the_package_imports_without_fork_and_unix_clocks():
    program = """
import asyncio, concurrent.futures.thread, logging, os, random, threading, time, uuid
del os.fork, os.register_at_fork, time.clock_gettime, time.CLOCK_MONOTONIC, time.CLOCK_BOOTTIME
import raft_py.database, raft_py.recipes, raft_py.testing
print(raft_py._platform.now() > 0)
"""
    assert succeed(sys.executable, "-c", program) == "True\n"


class LoopWithoutReaders(asyncio.SelectorEventLoop):
    add_reader = asyncio.AbstractEventLoop.add_reader
    remove_reader = asyncio.AbstractEventLoop.remove_reader


def test_the_async_client_works_in_loops_without_add_reader_and_leaves_no_thread():
    async def write_and_count(client, prefix):
        await asyncio.gather(*(client.set(f"{prefix}{n}", n) for n in range(50)))
        assert len(asyncio.all_tasks()) == 1
        return len(await client.keys())

    with solo() as node:
        client = AsyncRaftClient([node.address])
        for work, result in [(write_and_count(client, "a"), 50), (write_and_count(client, "b"), 100)]:
            with asyncio.Runner(loop_factory=LoopWithoutReaders) as runner:
                assert runner.run(work) == result
        asyncio.run(client.close())
    eventually(lambda: all(thread.name != "raft-results" for thread in threading.enumerate()), "they end")


@pytest.mark.parametrize("pragma", ["fullfsync", "checkpoint_fullfsync"])
def test_a_database_asks_macos_for_full_syncs(pragma):
    values = set()

    class Jobs(Database):
        tables = "CREATE TABLE jobs (name TEXT)"

        def configure(self, connection):
            values.update(connection.execute(f"PRAGMA {pragma}").fetchone())

        @replicated
        def add(self):
            self.db.execute("INSERT INTO jobs VALUES ('a')")

    jobs = Jobs()
    with solo(state_machine=jobs):
        jobs.add()
    assert values == {1}


def test_the_c_library_works_on_a_thread_with_the_stack_of_musl(tmp_path):
    program = prefix().compile(
        PYTHON_TESTS / "raft_harness/small_stack.c", tmp_path / "program", "cc", "-pthread"
    )
    assert succeed(program, str(free_ports(1)[0]), directory=tmp_path) == "done\n"


def test_the_python_package_works_on_a_thread_with_the_stack_of_musl(tmp_path):
    program = """
import runpy, sys, threading
threading.stack_size(128 << 10)
thread = threading.Thread(target=runpy.run_path, args=[sys.argv.pop(1)])
thread.start()
thread.join()
"""
    arguments = [PYTHON_TESTS / "raft_harness/portable_program.py", *map(str, free_ports(3))]
    printed = succeed(sys.executable, "-c", program, *arguments, directory=tmp_path)
    assert printed.splitlines() == ["lock", "async 100", "database b", "database c"]


@pytest.mark.parametrize(
    ("path", "cause"), [(r"C:\Users\me", "line 1 is not valid TOML"), (r"C:\temp\raft", "single quotes")]
)
def test_a_windows_path_in_double_quotes_is_refused(tmp_path, path, cause):
    (tmp_path / "settings").write_text(f'data-dir = "{path}"')
    assert cause in raft_server("a", "1", "--config", tmp_path / "settings").one_line_error()


def test_a_backup_that_powershell_has_redirected_is_recognised(tmp_path):
    (tmp_path / "backup").write_text("a backup", encoding="utf-16")
    done = raft_server("restore", tmp_path / "backup", "a", "127.0.0.1:1", "--data-dir", tmp_path / "data")
    assert "--output" in done.one_line_error()
