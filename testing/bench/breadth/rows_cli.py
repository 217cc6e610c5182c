"""The command line, against etcdctl, etcdutl and redis-cli."""

import json
import re
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from importlib import metadata
from pathlib import Path
from typing import Any

from bench_tools import etcd_binary
from raft_harness import server_binary
from redis_servers import REDIS
from suite_model import ETCD, OURS

from breadth import rows_etcd
from breadth.model import Call, Setup, Size, Table
from breadth.rows_etcd import KEYS
from breadth.rows_recipes import queue_with_backlog
from breadth.rows_store import VALUE, fill, names, record
from breadth.trial import NotInBuildError, Trial

RUNS, LINES, LARGE_VALUES = Size(1, "runs"), Size(100, "lines"), Size(100, "values of 20 kB")
LARGE = {"text": "v" * 20_000}


@dataclass
class Shell:
    """Runs one program in the trial's directory. Its input is the file `input`."""

    trial: Trial
    program: list[str | Path]
    options: list[str]

    def run(self, *arguments: str) -> Path:
        """Returns the file with the output."""
        directory = self.trial.directory
        (directory / "input").touch()
        with (directory / "input").open() as source, (directory / "output").open("w") as output:
            command = [*self.program, *arguments, *self.options]
            done = subprocess.run(command, cwd=directory, stdin=source, stdout=output, stderr=subprocess.PIPE)
        if re.search(b"unrecognized subcommand|unexpected argument", done.stderr):
            raise NotInBuildError
        assert done.returncode == 0, done.stderr
        return directory / "output"


def counting(arguments: str, pattern: str) -> Call:
    """Returns a call of a command whose output has one match of the pattern for each item."""

    def call(shell: Shell, _size: int) -> Any:
        output = shell.run(*arguments.split())
        return lambda: re.findall(pattern, output.read_text(errors="replace"))

    return call


def reporting(arguments: str) -> Call:
    """Returns a call of a command that prints the number of items."""

    def call(shell: Shell, size: int) -> int:
        text = shell.run(*arguments.split()).read_text().replace(",", "")
        return size if str(size) in re.findall(r"\d+", text) else 0

    return call


def each_time(arguments: str, text: str) -> Call:
    return lambda shell, runs: sum(text in shell.run(*arguments.split()).read_text() for _ in range(runs))


def client(trial: Trial) -> Shell:
    return Shell(trial, [server_binary()], ["--endpoints", trial.address, "--timeout", "60s"])


def client_after(prepare: Setup) -> Setup:
    def setup(trial: Trial) -> Shell:
        prepare(trial)
        return client(trial)

    return setup


def with_keys(system: str, trial: Trial) -> Shell:
    api = rows_etcd.Api(trial.deployment(system))
    rows_etcd.fill(api, trial.size)
    program = server_binary() if system == OURS else "etcdctl"
    timeout = "--timeout" if system == OURS else "--command-timeout"
    return Shell(trial, [program], ["--endpoints", api.cluster.endpoints, timeout, "60s"])


def with_backup(system: str, trial: Trial) -> Shell:
    backup(with_keys(system, trial), trial.size)
    return Shell(trial, [server_binary() if system == OURS else etcd_binary().with_name("etcdutl")], [])


def holds_keys(path: Path, size: int) -> Callable[[], int]:
    """The values are random, so no file can be smaller than they are."""
    return lambda: min(size, sum(it.stat().st_size for it in (path, *path.rglob("*"))) // 100)


def backup(shell: Shell, size: int) -> Any:
    shell.run(*("snapshot save" if shell.program == ["etcdctl"] else "backup -o").split(), "backup")
    return holds_keys(shell.trial.directory / "backup", size)


def restore(arguments: str, shell: Shell, size: int) -> Any:
    shell.run(*arguments.split(), "--data-dir", "restored")
    return holds_keys(shell.trial.directory / "restored", size)


def from_etcd(trial: Trial) -> Shell:
    source = with_keys(ETCD, trial).options[1]
    return Shell(trial, [server_binary()], ["--from-etcd", source, "--endpoints", trial.address])


def wheels_command(trial: Trial) -> Shell:
    """Runs what the script does that pip installs."""
    entry = metadata.distribution("raft_py").entry_points["raft-server"]
    code = f"import re, sys; from {entry.module} import {entry.attr}; sys.exit({entry.attr}())"
    return replace(with_keys(OURS, trial), program=[sys.executable, "-c", code])


def with_input(setup: Setup, line: Callable[[str], str]) -> Setup:
    """Adds a line of input for each key."""

    def both(trial: Trial) -> Shell:
        (trial.directory / "input").write_text("".join(f"{line(name)}\n" for name in names(trial.size)))
        return setup(trial)

    return both


def redis_cli(trial: Trial) -> Shell:
    return Shell(trial, ["redis-cli", "-p", str(trial.redis_port)], [])


def redis_set(value: str, name: str) -> str:
    return f"*3\r\n$3\r\nSET\r\n${len(name)}\r\n{name}\r\n${len(value)}\r\n{value}\r"


def importing(value: Any) -> Table:
    ours = with_input(client, lambda name: json.dumps({"key": name, "value": value}))
    return Table("CLI", ours, REDIS, with_input(redis_cli, partial(redis_set, json.dumps(value))))


def writing(*arguments: str) -> Call:
    def call(shell: Shell, _size: int) -> Any:
        shell.run(*arguments)
        return lambda: shell.trial.client.keys("k")

    return call


def python(trial: Trial) -> Shell:
    return Shell(trial, [sys.executable, "-c"], [])


def imports(module: str) -> Call:
    code = f"import {module}; print({module}.__version__)"
    return lambda shell, runs: sum("." in shell.run(code).read_text() for _ in range(runs))


def filled(value: Any, **options: Any) -> Table:
    return Table("CLI", client_after(lambda t: fill(t.client, t.size, value, **options)), reads=True)


full = Table("CLI", partial(with_keys, OURS), ETCD, partial(with_keys, ETCD), reads=True)
saved = Table("CLI", partial(with_backup, OURS), ETCD, partial(with_backup, ETCD))
piped = Table(
    "CLI",
    with_input(client, lambda name: f"set {name} {VALUE}"),
    REDIS,
    with_input(redis_cli, lambda name: f"set {name} {VALUE}"),
)
POD, KEY, NAME = "/pod-", '"key"', r"k/\d{8}"
ONE = "key/registry/pods/team/pod-00000000"
etcd_json = counting("get --prefix key -w json", KEY)
etcd_get = each_time(f"get {ONE} -w json", KEY)

ROWS = [
    full.row("get", RUNS, each_time(f"client get {ONE} -o json", KEY), etcd_get),
    replace(full, interface="the wheel's CLI", ours=wheels_command).row(
        "get", RUNS, each_time(f"client get {ONE} -o json", KEY), etcd_get
    ),
    Table("Python", python, "redis-py", python).row("import", RUNS, imports("raft_py"), imports("redis")),
    full.row("keys", KEYS, counting("client keys", POD), counting("get --prefix key --keys-only", POD)),
    full.row(
        "keys --count",
        KEYS,
        reporting("client keys --count"),
        reporting("get --prefix key --limit 1 -w fields"),
    ),
    full.row("du", KEYS, reporting("client du")),
    full.row(
        "get --prefix", KEYS, counting("client get --prefix key", POD), counting("get --prefix key", POD)
    ),
    full.row("get --prefix -o json", KEYS, counting("client get --prefix key -o json", POD), etcd_json),
    full.row("export", KEYS, counting("client export", POD), etcd_json),
    replace(full, reads=False).row(
        "delete --prefix", KEYS, reporting("client delete --prefix key"), reporting("del --prefix key")
    ),
    replace(full, reads=False).both("backup", KEYS, backup),
    saved.row(
        "restore",
        KEYS,
        partial(restore, "restore backup solo 127.0.0.1:12000"),
        partial(restore, "snapshot restore backup"),
    ),
    Table("CLI", from_etcd).row("import --from-etcd", KEYS, writing("import")),
    importing(VALUE).row(
        "import", Size(10_000, "keys"), writing("client", "import", "input"), reporting("--pipe")
    ),
    importing(LARGE).row(
        "import of large values", LARGE_VALUES, writing("client", "import", "input"), reporting("--pipe")
    ),
    piped.row("piped set commands", LINES, writing("client"), counting("", "OK")),
    filled(record(1)).row("export of JSON", KEYS, counting("client export", NAME)),
    filled(record(1)).row("get --prefix of JSON", KEYS, counting("client get --prefix k/", NAME)),
    filled(LARGE).row("export of large values", LARGE_VALUES, counting("client export", NAME)),
    filled(LARGE).row("get --prefix of large values", LARGE_VALUES, counting("client get --prefix k/", NAME)),
    filled(VALUE, ttl=600).row("export with TTLs", KEYS, counting("client export", '"ttl')),
    filled(VALUE, ttl=600).row("lease list", KEYS, counting("client lease list -o json", '"ttl_ms"')),
    Table("CLI", client_after(partial(queue_with_backlog, delay=3600)), reads=True).row(
        "queue list", Size(500, "jobs"), reporting("client queue list")
    ),
]
