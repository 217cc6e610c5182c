"""Lets one coroutine serve blocking and async callers."""

from __future__ import annotations

import asyncio
import enum
import time
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


class Mode(enum.Enum):
    """How a coroutine waits."""

    BLOCKING = "blocking"
    """It blocks its thread and never yields, so `run_blocking` can run it."""
    YIELDING = "yielding"
    """As `BLOCKING`, but the greenlets of gevent or eventlet run meanwhile, and may interrupt the caller."""
    ASYNC = "async"
    """It yields to its event loop."""
    BATCH = "batch"
    """As `BLOCKING`, but it yields its write to a `Batch`, which resumes it with the response."""

    async def sleep(self, seconds: float) -> None:
        """Waits."""
        if self is Mode.ASYNC:
            await asyncio.sleep(seconds)
        else:
            time.sleep(seconds)


def run_blocking(work: Coroutine[Any, Any, T], given: object = None) -> T:
    """Runs a coroutine that blocks whenever it waits. If it has yielded to a `Batch`, it gets `given`."""
    try:
        work.send(given)
    except StopIteration as done:
        result: T = done.value
        return result
    except RuntimeError as error:
        if not isinstance(error.__cause__, StopIteration):
            raise
        raised: Exception = error.__cause__  # A state machine has raised it, and Python has wrapped it.
    else:
        raised = RuntimeError("a blocking call tried to wait in an event loop")
    raise raised
