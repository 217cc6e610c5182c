"""The seats of a concert hall. docs/guides/services.md explains this service."""

from __future__ import annotations

from collections import deque
from datetime import datetime, timedelta

from raft_py import deterministic, replicated


class Hall:
    def __init__(self) -> None:
        self.owners: dict[int, str] = {}
        self.deadlines: dict[int, datetime] = {}
        self.events: deque[dict] = deque(maxlen=1000)

    @replicated
    def hold(self, seat: int, user: str, seconds: float) -> bool:
        if seat in self.owners:
            return False
        self.deadlines[seat] = deterministic.now() + timedelta(seconds=seconds)
        self.owners[seat] = user
        self._publish("held", seat)
        return True

    @replicated
    def buy(self, seat: int, user: str) -> bool:
        if seat not in self.deadlines or self.owners[seat] != user:
            return False
        del self.deadlines[seat]
        self._publish("sold", seat)
        return True

    def next_expiry(self) -> datetime | None:
        return min(self.deadlines.values(), default=None)

    @replicated(at=next_expiry)
    def expire(self) -> None:
        now = deterministic.now()
        for seat in [seat for seat, deadline in self.deadlines.items() if deadline <= now]:
            del self.deadlines[seat], self.owners[seat]
            self._publish("expired", seat)

    def _publish(self, kind: str, seat: int) -> None:
        number = self.events[-1]["id"] + 1 if self.events else 1
        self.events.append({"id": number, "kind": kind, "seat": seat})

    def events_after(self, number: int) -> list[dict]:
        return [event for event in list(self.events) if event["id"] > number]
