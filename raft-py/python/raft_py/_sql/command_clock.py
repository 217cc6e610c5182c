"""Chooses the timestamps of a `Database`'s commands. They decrease only to recover from a wrong clock."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from raft_py._log import warn_in_background
from raft_py._objects.execution_context import CommandStamp

# The time waits for a clock that is behind by up to this. A larger gap means that a clock was wrong.
_MAX_SKEW_MICROSECONDS = 60_000_000


def next_stamp(name: str, previous: int, may_decrease: Callable[[], bool]) -> CommandStamp:
    """Returns the stamp of the command that follows one with the timestamp `previous`."""
    stamp = CommandStamp.generate()
    if (gap := previous - stamp.microseconds) <= _MAX_SKEW_MICROSECONDS or not may_decrease():
        stamp.microseconds = max(stamp.microseconds, previous)
    else:
        warn_in_background(
            f"the time of {name} goes back by {gap // 1_000_000} s to this host's clock, "
            f"{stamp.now():%Y-%m-%d %H:%M:%S} UTC. This clock or that of the previous command is wrong: "
            "check the clocks of all hosts, and the timestamps that commands have stored",
            is_visible=True,
        )
    return stamp


def last_reset(previous: int, commands: Iterable[tuple[int, int]]) -> int:
    """Takes log indexes with timestamps. Returns the last index at which the time decreases, or 0."""
    found = 0
    for index, microseconds in commands:
        found = index if microseconds < previous else found
        previous = microseconds
    return found
