"""Timers and `changes`."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace
from typing import Any

import raft_py
from raft_py.batteries import ReplList

from breadth.model import Size, Table
from breadth.rows_objects import shared
from breadth.trial import NotInBuildError, Trial

COMMANDS = 10
HOUR = 3600


def require_changes() -> None:
    if not hasattr(raft_py, "changes"):
        raise NotInBuildError


def deadlines(trial: Trial) -> SimpleNamespace:
    require_changes()
    from breadth.timer_classes import Deadlines

    return shared(Deadlines, trial)


def distant_deadlines(trial: Trial) -> SimpleNamespace:
    made = deadlines(trial)
    made.it.add([HOUR] * trial.size)
    return made


def expire(s: Any, count: int) -> int:
    """Each overdue deadline takes a call of the timer."""
    s.it.add([-n for n in range(count)])
    any(s.it.expired == count for _ in raft_py.changes(s.it))
    return s.it.expired


def followed_list(trial: Trial, is_proxy: bool = False) -> SimpleNamespace:
    require_changes()
    return shared(ReplList, trial, is_proxy)


def wake_threads(s: Any, count: int) -> int:
    """Each command waits until all threads have noticed the one before."""
    has_noticed = threading.Barrier(count + 1)

    def follow() -> None:
        for _ in zip(range(COMMANDS + 1), raft_py.changes(s.it), strict=False):
            has_noticed.wait()

    with ThreadPoolExecutor(count) as pool:
        loops = [pool.submit(follow) for _ in range(count)]
        for number in range(COMMANDS):
            has_noticed.wait()
            s.it.append(number)
        has_noticed.wait()
    return sum(loop.exception() is None for loop in loops)


async def wake_tasks(s: Any, count: int) -> int:
    loops = [raft_py.changes(s.it) for _ in range(count)]
    woken = await asyncio.gather(*map(anext, loops))
    for number in range(COMMANDS):
        *woken, _ = await asyncio.gather(*map(anext, loops), raft_py.call_async(s.it.append, number))
    return sum(woken)


TASKS = Size(1000, "tasks")

ROWS = [
    Table("embedded", deadlines).row("timer calls", Size(200, "deadlines"), expire),
    Table("embedded", distant_deadlines).row(
        "a timer beside later deadlines", Size(10_000, "deadlines"), lambda s, _: expire(s, 100), count=100
    ),
    Table("embedded", followed_list).row("10 × changes in threads", Size(20, "threads"), wake_threads),
    Table("embedded", followed_list).row("10 × changes in tasks", TASKS, wake_tasks),
    Table("proxy", partial(followed_list, is_proxy=True)).row("10 × changes in tasks", TASKS, wake_tasks),
]
