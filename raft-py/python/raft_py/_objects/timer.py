"""`@replicated(at=…)`: derives the time of a method's next call from the object's state.

Nothing is stored. `_node/timers.py` makes the calls, and replicas skip one that comes too early or twice.
"""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any, NamedTuple, Optional

from raft_py import deterministic
from raft_py._objects.execution_context import context

NextTime = Callable[[Any], Optional[datetime]]
# Replicas compare this as a result, and so notice if only some have run the method. It must not change.
NOT_DUE = "the timer is not due"
# A later time may stand for "never", as `datetime.max` does.
_MAX_SIMULATED_WAIT = timedelta(days=366)


class TimerReading(NamedTuple):
    """What the leader learns from the function `at`."""

    due: float | None = None
    """In seconds since 1970."""
    problem: str | None = None
    """Why the time is unknown."""
    cpu_seconds: float = 0.0


class Timer:
    """The function `at` of a method."""

    def __init__(self, method: str, signature: inspect.Signature, at: NextTime) -> None:
        try:
            signature.bind(None)
        except TypeError:
            raise TypeError(
                f"{method}() is a timer, so it gets no arguments: find what is due in the state"
            ) from None
        if not _takes_only_self(at):
            raise TypeError(
                f"`at` of {method}() is {at!r}: give a plain method that takes only self, and returns the "
                "time from the state"
            )
        self._method = method
        self._at = at

    def is_due(self, part: object) -> bool:
        """Whether the running command's time has reached the timer's. A simulation advances it that far."""
        due = self._next_time(part)
        if due is None:
            return False
        wait = due - deterministic.now()
        is_simulated = context.host is not None and context.host.is_simulated
        if is_simulated and context.stamp is not None and timedelta() < wait <= _MAX_SIMULATED_WAIT:
            context.stamp.advance_to(due)
            return True
        return wait <= timedelta()

    def read(self, part: object) -> TimerReading:
        """Returns when the method has to run next."""
        began = time.thread_time()
        due = problem = None
        try:
            due = self._next_timestamp(part)
            if due is not None and due != self._next_timestamp(part):
                due = None
                problem = "reads a clock: store the time in a command, and return it from the state"
        except Exception as error:
            due = None
            problem = f"raised {type(error).__name__}: {error}"
        return TimerReading(due, problem, time.thread_time() - began)

    def _next_timestamp(self, part: object) -> float | None:
        due = self._next_time(part)
        return None if due is None else due.timestamp()

    def _next_time(self, part: object) -> datetime | None:
        at = self._at
        if any(vars(base).get(at.__name__) is at for base in type(part).__mro__):
            at = getattr(type(part), at.__name__)  # A subclass may override it.
        due = at(part)
        if due is not None and not (isinstance(due, datetime) and due.utcoffset() is not None):
            kind = "a naive datetime" if isinstance(due, datetime) else f"the type {type(due).__name__}"
            raise TypeError(
                f"`at` of {self._method}() returned {kind}: return a datetime with a time zone, or None"
            )
        return due


def _takes_only_self(at: object) -> bool:
    """Reads the code, because `inspect.signature` evaluates annotations from Python 3.14 on."""
    if not inspect.isfunction(at):
        return False
    count = at.__code__.co_argcount
    takes_self = count > 0 or bool(at.__code__.co_flags & inspect.CO_VARARGS)
    return takes_self and count - len(at.__defaults__ or ()) <= 1
