"""Programs of their own: Rust and C, as clients and with an embedded node, and Python with gevent."""

import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from bench_tools import REPOSITORY, load_generator
from raft_harness import server_binary
from redis_servers import REDIS

from breadth.model import Call, Case, Setup, Size, Table
from breadth.rows_cli import Shell, counting, redis_cli, redis_set, reporting, with_input
from breadth.rows_store import (
    CALLS,
    KEYS,
    VALUE,
    fill_redis,
    sqlite,
    sqlite_gets,
    sqlite_insert,
    sqlite_items,
)
from breadth.trial import NotInBuildError, Program, Trial

HERE = Path(__file__).parent
WAITERS = Size(200, "waiters")


def rust_program(_trial: Trial) -> Path:
    try:
        return load_generator("raft-bench-store")
    except SystemExit:
        raise NotInBuildError from None


def c_program(trial: Trial) -> Path:
    library = Path(os.environ.get("RAFT_LIBRARY", server_binary().with_name("libraft.so"))).resolve()
    if not library.exists():
        raise NotInBuildError
    (trial.directory / "libraft.so.1").symlink_to(library)
    program = trial.directory / "store"
    options = ["-O2", "-pthread", f"-I{REPOSITORY / 'include'}", f"-Wl,-rpath,{trial.directory}"]
    subprocess.run(["cc", *options, HERE / "store.c", library, "-o", program], check=True)
    return program


def operation(name: str) -> Call:
    return lambda program, size: program.run(name, size)


def filled(setup: Setup) -> Setup:
    def both(trial: Trial) -> Program:
        program = setup(trial)
        program.run("txn", trial.size)
        return program

    return both


def redis_with_keys(trial: Trial) -> Shell:
    fill_redis(trial.redis, trial.size)
    return with_input(redis_cli, lambda name: f"get {name}")(trial)


def native_rows(language: str, build: Callable[[Trial], Path]) -> list[Case]:
    def client(trial: Trial) -> Program:
        return trial.program(build(trial), trial.address)

    def embedded(trial: Trial) -> Program:
        return trial.program(build(trial), str(trial.port), trial.directory / "node")

    lines = Table(language, client, REDIS, with_input(redis_cli, lambda name: f"set {name} {VALUE}"))
    bulk = replace(lines, theirs=with_input(redis_cli, partial(redis_set, VALUE)))
    full = Table(language, filled(client), REDIS, redis_with_keys, reads=True)
    node = Table(f"embedded {language}", embedded, "sqlite3", sqlite)
    full_node = replace(node, ours=filled(embedded), theirs=lambda t: sqlite(t, t.size), reads=True)
    return [
        lines.row("set", CALLS, operation("set"), counting("", "OK")),
        full.row("get", CALLS, operation("get"), counting("", VALUE)),
        bulk.row("txn of sets", KEYS, operation("txn"), reporting("--pipe")),
        full.row("list with values", KEYS, operation("list")),
        full.row("watch catch-up", KEYS, operation("watch")),
        lines.row("lock and release", Size(30, "calls"), operation("lock")),
        lines.row("lock with many waiters", WAITERS, operation("waiters")),
        node.row("lock with many waiters", WAITERS, operation("waiters")),
        node.row("set", CALLS, operation("set"), partial(sqlite_insert, per_commit=1)),
        full_node.row("get", CALLS, operation("get"), sqlite_gets),
        node.row("txn of sets", KEYS, operation("txn"), sqlite_insert),
        full_node.row("list with values", KEYS, operation("list"), sqlite_items),
    ]


def greenlets(url: str, trial: Trial) -> Program:
    program = trial.program(sys.executable, HERE / "store_gevent.py", url)
    program.run("set", trial.size)
    return program


gevent = Table("gevent", lambda t: greenlets(t.address, t), REDIS, lambda t: greenlets(t.redis_url, t))

ROWS = [
    *native_rows("Rust", rust_program),
    *native_rows("C", c_program),
    gevent.both("set from 50 greenlets", Size(200, "calls"), operation("set")),
    gevent.both("get from 50 greenlets", Size(200, "calls"), operation("get")),
    gevent.both("lock and release from 50 greenlets", Size(50, "calls"), operation("lock")),
]
