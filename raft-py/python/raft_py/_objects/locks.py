"""`ReplLockManager`: locks in a replicated object, which expire by the hosts' clocks."""

from __future__ import annotations

import os
import socket
import threading
import time
import uuid
import weakref
from typing import Any

from raft_py._errors import NotRunningError, RaftError
from raft_py._objects.replicated import replicated


class ReplLockManager:
    """Locks with an owner. If the owner stops renewing them, its locks are released.

    The owner is the object, and not a thread. So the locks do not exclude the threads that share an object:
    use a `threading.Lock` among these, too.

    A thread renews the locks of this object while its node runs. The clocks of the machines decide when a
    lock has expired, so they should differ by much less than `auto_unlock_time`.
    """

    errors: tuple[type[Exception], ...] = (TypeError,)

    def __init__(self, auto_unlock_time: float, self_id: str | None = None) -> None:
        """Creates the locks, none of which has an owner.

        Args:
            auto_unlock_time: after how many seconds without renewal the locks of this owner are released.
            self_id: the name of this owner; by default another one for each object.
        """
        self._seconds = auto_unlock_time
        self._self_id = self_id or f"{socket.gethostname()}:{os.getpid()}:{uuid.uuid4().hex[:8]}"
        # Each lock's owner, and when it expires, in seconds since 1970.
        self._locks: dict[Any, tuple[str, float]] = {}
        self._renewer_lock = threading.Lock()
        # Locks whose release the cluster has not confirmed yet.
        self._pending_releases: set[Any] = set()
        self._acquire_lock = threading.Lock()

    def try_acquire(self, lock_id: Any) -> bool:
        """Takes a lock. Returns whether this object has it now, also if it had it before."""
        _check(lock_id, self._self_id, 0, 0)
        with self._acquire_lock:
            had = self.is_acquired(lock_id)
            began = time.time()
            self._pending_releases.discard(lock_id)
            try:
                acquired = self._acquire(lock_id, self._self_id, began, began + self._seconds)
            except RaftError:
                if not had:
                    self._pending_releases.add(lock_id)
                raise
        if not acquired:
            return False
        if time.time() - began > self._seconds / 2:
            # The response was late, and the lock might expire before it is renewed.
            self.release(lock_id)
            return False
        if self._renewer_lock.acquire(blocking=False):
            renewing = threading.Thread(
                target=_renew, args=(weakref.ref(self),), name="raft-locks", daemon=True
            )
            try:
                renewing.start()
            except RuntimeError:  # there is no thread: the next call has to start one
                self._renewer_lock.release()
                raise
        return True

    def is_acquired(self, lock_id: Any) -> bool:
        """Whether this object has a lock, as far as its node knows."""
        return self.owner(lock_id) == self._self_id

    def owner(self, lock_id: Any) -> str | None:
        """Returns who has a lock, as far as this node knows."""
        owner, expires = self._locks.get(lock_id, (None, 0.0))
        return owner if time.time() < expires else None

    def _has_any(self) -> bool:
        return any(held[0] == self._self_id for held in list(self._locks.values()))

    def release(self, lock_id: Any) -> None:
        """Releases a lock. Does nothing if this object does not have it."""
        _check(lock_id, self._self_id, 0, 0)
        self._pending_releases.add(lock_id)
        self._release(lock_id, self._self_id)
        self._pending_releases.discard(lock_id)

    def _retry_releases(self) -> None:
        if not self._pending_releases:
            return
        # Do not wait for `try_acquire`: the other locks have to be renewed in time.
        if not self._acquire_lock.acquire(blocking=False):
            return
        try:
            for lock_id in list(self._pending_releases):
                self.release(lock_id)
        finally:
            self._acquire_lock.release()

    @replicated
    def _acquire(self, lock_id: Any, owner: str, now: float, expires: float) -> bool:
        _check(lock_id, owner, now, expires)
        before = self._locks.get(lock_id)
        if before is not None and before[0] != owner and now < before[1]:
            return False
        self._locks[lock_id] = (owner, expires)
        return True

    @replicated
    def _extend(self, owner: str, now: float, expires: float) -> int:
        """Renews all locks of an owner, and returns how many it has. Forgets what has expired."""
        _check("", owner, now, expires)
        self._locks = {lock: held for lock, held in self._locks.items() if now < held[1]}
        mine = [lock for lock, held in self._locks.items() if held[0] == owner]
        self._locks.update(dict.fromkeys(mine, (owner, expires)))
        return len(mine)

    @replicated
    def _release(self, lock_id: Any, owner: str) -> None:
        _check(lock_id, owner, 0, 0)
        if self._locks.get(lock_id, ("", 0.0))[0] == owner:
            del self._locks[lock_id]

    def snapshot(self) -> dict[Any, tuple[str, float]]:
        """Returns all locks."""
        return self._locks.copy()

    def restore(self, state: dict[Any, tuple[str, float]]) -> None:
        """Replaces all locks."""
        self._locks = state


def _check(lock_id: Any, owner: Any, now: Any, expires: Any) -> None:
    """Rejects arguments that would make later commands fail. Any client can send a call."""
    try:
        hash(lock_id)
    except TypeError:
        raise TypeError(f"a {type(lock_id).__name__} cannot be the name of a lock") from None
    if not (isinstance(owner, str) and isinstance(now, (int, float)) and isinstance(expires, (int, float))):
        raise TypeError("the owner of a lock is a string, and times are seconds since 1970")


def _renew(reference: weakref.ref[ReplLockManager]) -> None:
    """Renews the locks of an object until it has none, or is gone, or its node has stopped."""
    while (manager := reference()) is not None:
        pause = manager._seconds / 4
        now = time.time()
        try:
            manager._retry_releases()
            if manager._extend(manager._self_id, now, now + manager._seconds) == 0:
                manager._renewer_lock.release()
                # A lock that was taken meanwhile still counts on this thread.
                if not manager._has_any():
                    return
                if not manager._renewer_lock.acquire(blocking=False):
                    return
        except NotRunningError:
            manager._renewer_lock.release()
            return
        except RaftError:
            pass  # there may be a leader again soon
        del manager
        time.sleep(pause)
