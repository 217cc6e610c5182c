"""Makes the blocking calls of replicated objects awaitable."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, TypeVar

from raft_py._objects.replicated import is_async_or_generator

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    _P = ParamSpec("_P")

T = TypeVar("T")

# One full batch of commands. The event loop's default pool has far fewer threads, and an outage would starve
# its other users.
_MAX_CONCURRENT_CALLS = 64


@functools.cache
def _executor(_process: int) -> ThreadPoolExecutor:
    """Returns the pool of a process. A forked child has none of its parent's threads."""
    return ThreadPoolExecutor(_MAX_CONCURRENT_CALLS, thread_name_prefix="raft-call")


async def call_async(method: Callable[_P, T], /, *arguments: _P.args, **named: _P.kwargs) -> T:
    """Awaits a `@replicated` method or `latest` without blocking the event loop. Up to 64 calls run at once,
    on a thread pool. Cancelling a call stops waiting for it, but the command may still be applied.

    >>> import asyncio
    >>> from raft_py import call_async
    >>> from raft_py.batteries import ReplCounter
    >>> from raft_py.testing import RaftCluster
    >>> with RaftCluster(ReplCounter, size=1) as cluster:
    ...     asyncio.run(call_async(cluster.state_machines[0].add, 2))
    2
    """
    if is_async_or_generator(method):
        raise TypeError(f"call_async takes a blocking function: call {method!r} directly")
    call = functools.partial(contextvars.copy_context().run, method, *arguments, **named)
    return await asyncio.get_running_loop().run_in_executor(_executor(os.getpid()), call)
