"""Waiting for a condition."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

TIMEOUT = 60
"""Seconds for anything that a test expects to happen. A passing test never waits that long."""


class WaitTimeout(AssertionError):
    """A condition did not become true before its deadline."""


def eventually(
    attempt: Callable[[], T | None], what: str, timeout: float = TIMEOUT, interval: float = 0.02
) -> T:
    """Retries `attempt` until it returns a true value. An AssertionError also causes a retry."""
    deadline = time.monotonic() + timeout
    last: object = None
    while True:
        try:
            found = attempt()
            if found:
                return found
            last = found
        except WaitTimeout:
            raise
        except AssertionError as error:
            last = error
        if time.monotonic() > deadline:
            raise WaitTimeout(f"after {timeout:.0f} s still not: {what} (last: {last!r})")
        time.sleep(interval)
