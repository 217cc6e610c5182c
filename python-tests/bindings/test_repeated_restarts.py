"""Programs with an embedded node that fork, change directory and log, and are restarted at random moments.

`RAFT_LIVES=200 pytest python-tests/bindings/test_repeated_restarts.py` runs each of them 200 times.
"""

import os
import random
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from raft_harness import eventually
from raft_harness.c_toolchain import prefix
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS
from raft_harness.python_binding import environment
from raft_harness.seeds import seed

pytestmark = pytest.mark.full

RUNS = int(os.environ.get("RAFT_LIVES", "12"))
SEED = seed()
# Stopping transfers leadership, flushes and joins threads, and the host may be busy.
STOP_TIMEOUT = 20


def command(language: str, directory: Path, life: int) -> list[str]:
    if language == "Python":
        return [sys.executable, "-m", "raft_harness.forking_program", "PORT", ("exit", "return")[life % 2]]
    program = directory / "many_lives"
    if not program.exists():
        source = PYTHON_TESTS / "data/forking_program.c"
        prefix().compile(source, program, "cc", "-std=c11", "-g", "-pthread")
    return [str(program), "PORT"]


def run_once(arguments: list[str], directory: Path, word: str, delay: float) -> tuple[int, list[str]]:
    """Runs the program, and sends SIGTERM a while after it prints a word. Returns exit code and output."""
    said = directory / "said"
    with said.open("w") as out, (directory / "log").open("w") as log:
        process = subprocess.Popen(arguments, cwd=directory, env=environment(), stdout=out, stderr=log)
        try:
            eventually(lambda: word in said.read_text() or process.poll() is not None, word, STOP_TIMEOUT)
            time.sleep(delay)
            process.send_signal(signal.SIGTERM)
            code = process.wait(STOP_TIMEOUT)
        finally:
            process.kill()
    return code, said.read_text().splitlines()


def numbers(word: str, said: list[str]) -> list[int]:
    """The numbers that follow a word. The last one may be truncated by the program's exit."""
    return [int(line.split()[1]) for line in said if line.startswith(word) and line.split()[1:]]


@pytest.mark.deadline(60 + RUNS * 5)
@pytest.mark.parametrize("language", ["Python", "C"])
def test_restarts_do_not_hang_lose_writes_or_leak_ports(language: str, tmp_path: Path) -> None:
    chance, port, last = random.Random(SEED), free_ports(1)[0], 0
    for life in range(RUNS):
        arguments = [str(port) if word == "PORT" else word for word in command(language, tmp_path, life)]
        # While it starts, while it has no leader yet, and while it writes.
        word, delay = ("", "ready", "found", "wrote")[life % 4], chance.uniform(0, 0.4)
        code, said = run_once(arguments, tmp_path, word, delay)
        log = (tmp_path / "log").read_text()
        where = f"seed {SEED}, life {life}, {delay:.3f} s after {word!r}: {said[-3:]}\n{log[-3000:]}"
        # Until it reports that it is ready, the signal has its default action.
        assert code == (0 if "ready" in said else -signal.SIGTERM), f"exit {code}, {where}"
        assert not [line for line in said if line.startswith("failed")], where
        found = numbers("found", said)
        # A write that was in flight when the node stopped may have been applied.
        assert all(last <= n <= last + 1 for n in found), f"{last} was acknowledged, {where}"
        last = max([last, *found, *numbers("wrote", said)])
    assert last > 0
    print(f"{language}: {RUNS} lives, {last} writes, seed {SEED}")
