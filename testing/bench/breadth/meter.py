"""Measures one call at one size, in a process of its own and with a time limit."""

import asyncio
import gc
import inspect
import multiprocessing
import os
import resource
import shutil
import statistics
import time
import traceback
from collections.abc import Sized
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, NamedTuple

from bench_tools import cpu_time_of
from raft_harness import procfs
from suite_model import MIB

from breadth.model import Call, Case, Setup
from breadth.trial import NotInBuildError, Trial

LIMIT_SECONDS = 90
MISSING, TOO_SLOW, FAILED = "not in this build", f"over {LIMIT_SECONDS} s", "failed"
# A call that only reads is repeated until it has reached one of these.
MAX_ROUNDS, ENOUGH_MS = 5, 150


class Cost(NamedTuple):
    cpu_ms: float
    memory_mib: float
    """The growth of the calling process's peak memory."""


def measure(case: Case, setup: Setup, call: Call, size: int, directory: Path) -> Cost | str:
    """Returns the cost, or the reason why there is none."""
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    directory.mkdir()
    child = context.Process(target=_report, args=(sender, case, setup, call, Trial(size, directory)))
    child.start()
    sender.close()
    try:
        return receiver.recv() if receiver.poll(LIMIT_SECONDS) else TOO_SLOW
    except EOFError:
        return f"{FAILED}: the process has exited"
    finally:
        child.kill()  # The kernel then kills its servers.
        child.join()
        receiver.close()
        shutil.rmtree(directory, ignore_errors=True)


def _report(sender: Connection, case: Case, setup: Setup, call: Call, trial: Trial) -> None:
    gc.freeze()  # The benchmark's own objects would slow down each collection.
    try:
        sender.send(_run(case, setup, call, trial))
    except Exception as error:
        if _is_missing(error):
            sender.send(MISSING)
            return
        traceback.print_exc()
        sender.send(f"{FAILED}: {error!r:.100}")


def _is_missing(error: Exception) -> bool:
    if isinstance(error, AttributeError):
        return type(error.obj).__module__.startswith("raft_py")
    return isinstance(error, NotInBuildError)


def _run(case: Case, setup: Setup, call: Call, trial: Trial) -> Cost:
    loop = asyncio.new_event_loop()

    def finish(result: Any) -> Any:
        return loop.run_until_complete(result) if inspect.isawaitable(result) else result

    subject = finish(setup(trial))
    _wait_until_idle()
    Path("/proc/self/clear_refs").write_text("5")
    resident = procfs.memory_bytes(os.getpid())["VmRSS"]
    rounds: list[float] = []
    while not rounds or (case.table.reads and len(rounds) < MAX_ROUNDS and sum(rounds) < ENOUGH_MS):
        gc.collect()
        others_before = _cpu_of_children()
        own_before = time.process_time()
        result = finish(call(subject, trial.size))
        own = 0 if case.table.servers_only else time.process_time() - own_before
        rounds.append(1000 * (own + _cpu_of_children() - others_before))
        peak = procfs.memory_bytes(os.getpid())["VmHWM"]
        _check(finish(result()) if callable(result) else result, case.count or trial.size)
        del result
    return Cost(statistics.median(rounds), (peak - resident) / MIB)


def _check(result: Any, expected: int) -> None:
    found = len(result) if isinstance(result, Sized) else result
    assert found == expected, f"the result counts {found}, not {expected}"


def _cpu_of_children() -> float:
    """Includes those that have exited."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return ended.ru_utime + ended.ru_stime + sum(map(cpu_time_of, procfs.children(os.getpid())))


def _wait_until_idle() -> None:
    """Waits up to a second for work that the setup has left, such as a snapshot."""
    pids = [os.getpid(), *procfs.children(os.getpid())]
    for _ in range(50):
        before = sum(map(cpu_time_of, pids))
        time.sleep(0.02)
        if sum(map(cpu_time_of, pids)) - before < 0.002:
            return
