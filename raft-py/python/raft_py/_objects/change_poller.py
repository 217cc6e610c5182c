"""Follows the object of a proxy with one long poll, for all loops of this process."""

from __future__ import annotations

import copy
import time
from functools import partial
from typing import TYPE_CHECKING

from raft_py import _native, _threads
from raft_py._coroutines import Mode, run_blocking
from raft_py._errors import (
    OUTAGE_ERRORS,
    CallInterruptedError,
    FailedError,
    NotRunningError,
    RaftError,
    SystemResourceError,
)
from raft_py._objects.change_signal import ChangeSignal

if TYPE_CHECKING:
    from raft_py._objects.remote_objects import Proxy

RENEWAL_SECONDS = 10.0
"""How often a waiting loop must call `poller_of`."""
_LINGER_SECONDS = RENEWAL_SECONDS + 2
_WAIT_SECONDS = 5.0
_RETRY_SECONDS = 0.25
# How often loops read the object while the nodes run 0.13.0, which cannot report changes.
_FALLBACK_SECONDS = 1.0

_starting = _threads.ProcessLock()


class ChangePoller(ChangeSignal):
    """A thread that ends once no loop has wanted it for a while."""

    def __init__(self) -> None:
        super().__init__()
        self.error: RaftError | None = None
        """What has ended it, if its loops must end too."""
        self._process = _native.Process()
        self._wanted_until = time.monotonic() + _LINGER_SECONDS
        self._has_ended = False

    def renew(self) -> bool:
        """Keeps it running. Returns False if it does not run in this process."""
        self._wanted_until = time.monotonic() + _LINGER_SECONDS
        return not self._has_ended and self._process.is_here()

    def run(self, proxy: Proxy) -> None:
        """Notifies the loops of each change."""
        revision = None
        try:
            while time.monotonic() < self._wanted_until:
                revision = self._poll(proxy, revision)
        except NotRunningError:  # Each loop finds that out itself, unless the object gets a new client.
            pass
        except RaftError as error:
            self.error = copy.copy(error)  # Without its traceback.
        finally:
            self._has_ended = True
            self.notify()

    def _poll(self, proxy: Proxy, after: int | None) -> int | None:
        """Returns the object's revision, or None after a failure: a backup may be restored meanwhile."""
        binding, client = proxy.route()
        try:
            # Closing a client does not end its blocking calls, so this one checks that itself.
            arguments = binding.on, after, _WAIT_SECONDS, None, lambda: client.is_open
            revision: int = run_blocking(client.call(Mode.BLOCKING, "wait_for_object", *arguments))
        except RaftError as error:
            if error.reason == "level_too_low":
                self.notify()
                _threads.sleep(_FALLBACK_SECONDS)
            elif isinstance(error, (CallInterruptedError, FailedError, NotRunningError, *OUTAGE_ERRORS)):
                _threads.sleep(_RETRY_SECONDS if client.is_open else 0)
            else:
                raise
            return None
        if revision != after:
            self.notify()
        return revision


def poller_of(proxy: Proxy) -> ChangePoller:
    """Returns a running poller. A new one has missed the time before, so it counts as a change.

    Raises:
        NotRunningError, ForkedError: the proxy has no open client.
    """
    proxy.route()
    with _starting.here:
        if proxy.poller is None or not proxy.poller.renew():
            poller = ChangePoller()
            if not _threads.start_thread(partial(poller.run, proxy)):
                raise SystemResourceError(f"no thread can start to follow this {proxy.kind.__name__}")
            proxy.poller = poller
        return proxy.poller
