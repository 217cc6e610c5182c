"""What only one process has at a time: a lock, or the lead."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

from raft_py import _native, _turns
from raft_py._calls import run
from raft_py._errors import (
    AWAY,
    BadRequestError,
    CallInterruptedError,
    LeaseNotFoundError,
    QueueEmptyError,
    RaftError,
)
from raft_py._lease import GOODBYE, Asynchronous, AsyncLease, Blocking, Clock, Io, Lease, _Lease, now
from raft_py._log import LossWarning
from raft_py._requests import Condition, checked_ttl, holds_lock

if TYPE_CHECKING:
    from raft_py._async_client import AsyncRaftClient
    from raft_py._store import Store

T = TypeVar("T")

_LOG = logging.getLogger("raft_py.recipes")
# After its function has failed, `run` waits for the first time, and after each failure that follows twice as
# long, up to the second one.
_PAUSES = 0.1, 10.0


def _checked_name(name: str | bytes | None) -> str:
    if name is None:
        raise TypeError('the name is None: it must be a str, such as "locks/report"')
    return name.decode(errors="backslashreplace") if isinstance(name, (bytes, bytearray)) else name


class _Place:
    """A turn, or the wait for it."""

    __slots__ = ("endings", "lease", "process", "token")

    def __init__(self, endings: int | None) -> None:
        # How often the program had given the turn back when `run` began, if that waits.
        self.endings = endings
        self.lease: _Lease | None = None
        self.process = _native.Process()
        # The fencing token, once it is its turn.
        self.token = 0

    def has_turn(self) -> bool:
        """Whether the turn certainly lasts at this moment."""
        return self.token != 0 and self.lease is not None and not self.lease.is_lost


class _Turn:
    """What only one has at a time."""

    # What to do instead of taking the turn again.
    _advice = ""

    def __init__(self, name: str, ttl: float, on_lost: Callable[[], object] | None) -> None:
        self._name, self._ttl, self._on_lost = _checked_name(name), checked_ttl(ttl), on_lost
        # Has one place at most. Threads may share this object, and a dictionary changes in one step.
        self._places: dict[str, _Place] = {}
        # The leases of earlier turns. The cluster may still have them, each with a place in the queue.
        self._earlier: list[_Lease] = []
        # How often the program has given the turn back.
        self._endings = 0

    @property
    def name(self) -> str:
        """The name."""
        return self._name

    @property
    def token(self) -> int:
        """The fencing token: the revision at which the turn's key was created. Each turn has a higher one
        than all turns before. It stays the same after the lease is lost, until this object waits again."""
        return self._held().token

    @property
    def guard(self) -> Condition:
        """Holds as long as the turn lasts. A transaction with this condition cannot come too late."""
        place = self._held()
        lease = 0 if place.lease is None else place.lease.id
        return holds_lock(f"{self._name}/{lease}", place.token, lease)

    def _held(self) -> _Place:
        place = self._places.get("")
        if place is None or not place.token:
            raise BadRequestError(
                f"the {type(self).__name__} {self._name} is not held, so it has no token or guard: call "
                f"{'campaign' if hasattr(self, 'campaign') else 'acquire'}() first"
            )
        return place

    def _has_turn(self) -> bool:
        place = self._places.get("")
        return place is not None and place.has_turn()

    def _claim(self, place: _Place) -> None:
        """Begins to wait. Only one thread at a time can do so."""
        other = self._places.get("")
        if other is not None and ((other.token and not other.has_turn()) or not other.process.is_here()):
            self._leave()  # The turn ended too early, or is the parent's.
        if self._places.setdefault("", place) is not place:
            raise BadRequestError(
                f"this object has its turn already, or waits for it: {self._name}. {self._advice}Other "
                "threads and tasks need an object of their own"
            )

    def _is_wanted(self, place: _Place) -> bool:
        """Whether the program has not given back the turn, or the wait for it."""
        return self._places.get("") is place and place.endings in (None, self._endings)

    def _interrupted(self) -> CallInterruptedError:
        return CallInterruptedError(f"the turn was given back while this waited for it: {self._name}")

    def _leave(self) -> _Lease | None:
        place = self._places.pop("", None)
        return None if place is None else self._outlived(place.lease)

    def _outlived(self, lease: _Lease | None) -> _Lease | None:
        if lease is not None and lease._id:
            self._earlier.append(lease)
        return lease

    async def _end_earlier(self, io: Io, clock: Clock) -> None:
        """Ends the earlier leases. Otherwise, this object could wait for itself."""
        while self._earlier:
            lease = self._earlier.pop()
            try:
                await lease._remove(io, clock.limit())
            except BaseException:
                self._earlier.append(lease)
                raise

    async def _take(self, place: _Place, io: Io, value: Any, clock: Clock) -> bool:
        """Waits for the turn.

        Raises:
            CallInterruptedError: the program has given it back meanwhile.
        """
        try:
            if not self._is_wanted(place):
                raise self._interrupted()
            token = await self._queue(place, io, value, clock)
            if not self._is_wanted(place):
                raise self._interrupted()
            place.token = token
        except RaftError:
            if self._is_wanted(place):
                raise
            raise self._interrupted() from None
        finally:
            if not place.token:
                # Whoever has given the turn back ends the lease, which can take a moment.
                is_ended = not self._is_wanted(place) and (place.lease is None or place.lease._is_over)
                if self._places.get("") is place:
                    self._leave()
                if place.lease is not None and not is_ended:
                    await io.end(place.lease, clock.grace())
        return place.token != 0

    async def _queue(self, place: _Place, io: Io, value: Any, clock: Clock) -> int:
        """Waits for the turn, and returns its token. If the place in the queue is lost in an outage, queues
        again."""
        while True:
            await _turns.patiently(io, clock, lambda: self._end_earlier(io, clock))
            place.lease = lease = self._new_lease()
            lease._what = f"the {type(self).__name__} {self._name}"
            lease._loss = LossWarning(lease._what, is_handled=self._on_lost is not None)
            try:
                return await _turns.take_turn(io, lease, f"{self._name}/", value, clock)
            except LeaseNotFoundError:
                if clock.left() <= 0 or not self._is_wanted(place):
                    raise
                self._outlived(lease)

    def _new_lease(self) -> _Lease:
        raise NotImplementedError

    async def _give_back(self, io: Io) -> None:
        if (lease := self._leave()) is not None:
            await io.end(lease)

    def _pause_after(self, error: RaftError, began: float, pause: float) -> float | None:
        """Returns how long `run` pauses after an error of its function. None means that it does not go on.

        Args:
            error: the error.
            began: when the function began.
            pause: the pause before that.
        """
        if isinstance(error, QueueEmptyError) or not isinstance(error, (LeaseNotFoundError, *AWAY)):
            return None
        shortest, longest = _PAUSES
        pause = shortest if not pause or now() - began > longest else min(2 * pause, longest)
        _LOG.warning(
            "%s: the function has failed, and waits for its next turn in %.1f s: %s", self._name, pause, error
        )
        return pause

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name}{', held' * self._has_turn()}>"


class _BlockingTurn(_Turn):
    def __init__(
        self, client: Store, name: str, ttl: float = 10, *, on_lost: Callable[[], object] | None = None
    ) -> None:
        """Describes it; nothing is sent yet.

        Args:
            client: a node or client.
            name: what all who take part call it.
            ttl: how many seconds after its owner's death a turn ends.
            on_lost: called in another thread if the turn may have ended too early. A warning is logged
                in any case.
        """
        super().__init__(name, ttl, on_lost)
        self._client = client

    def _new_lease(self) -> Lease:
        return Lease(self._client, self._ttl, self._on_lost)

    def _wait(self, value: Any, timeout: float | None, endings: int | None = None) -> bool:
        io = Blocking(self._client, lambda: self._is_wanted(place))
        clock = Clock(timeout)
        place = _Place(endings)
        try:
            self._claim(place)
            return run(self._take(place, io, value, clock))
        except BaseException:
            self._abandon(place)
            raise

    def _abandon(self, place: _Place) -> None:
        """Leaves a place unless that is done. A signal handler can raise an exception at any moment."""
        if self._places.get("") is place:
            self._leave()
        if place.lease is not None and not place.lease._is_over:
            run(Blocking(self._client).end(place.lease, GOODBYE))

    def _end(self) -> None:
        """Gives the turn back, or the wait for it, because the program wants that."""
        self._endings += 1
        self._return()

    def _return(self) -> None:
        place = self._places.get("")
        try:
            run(self._give_back(Blocking(self._client)))
        except BaseException:
            if place is not None:
                self._abandon(place)
            raise


class _AsyncTurn(_Turn):
    def __init__(
        self,
        client: AsyncRaftClient,
        name: str,
        ttl: float = 10,
        *,
        on_lost: Callable[[], object] | None = None,
    ) -> None:
        """As the blocking class. `on_lost` is called in the event loop in which the turn began, or in
        another thread once that loop is closed."""
        super().__init__(name, ttl, on_lost)
        self._client = client
        # What ends when the program gives the turn back.
        self._waits: set[asyncio.Future[Any]] = set()

    def _new_lease(self) -> AsyncLease:
        return AsyncLease(self._client, self._ttl, self._on_lost)

    async def _wait(self, value: Any, timeout: float | None, endings: int | None = None) -> bool:
        io = Asynchronous(self._client)
        clock = Clock(timeout)
        place = _Place(endings)
        self._claim(place)
        try:
            return await self._unless_ended(self._take(place, io, value, clock))
        except asyncio.CancelledError:
            if self._places.get("") is place:  # it had not begun, or has just succeeded
                await self._return()
            raise

    async def _unless_ended(self, work: Coroutine[Any, Any, T]) -> T:
        """Does something, until the program gives the turn back."""
        working = asyncio.ensure_future(work)
        self._waits.add(working)
        try:
            await asyncio.wait({working})
        finally:
            self._waits.discard(working)
            if working.cancel():
                await asyncio.wait({working})
        if working.cancelled():
            raise self._interrupted()
        return working.result()

    async def _end(self) -> None:
        """Gives the turn back, or the wait for it, because the program wants that."""
        self._endings += 1
        for wait in list(self._waits):
            wait.cancel()
        await self._return()

    async def _return(self) -> None:
        await self._give_back(Asynchronous(self._client))
