"""The replicated classes with timers. They are apart from `classes.py`, which earlier releases can import."""

import heapq
from datetime import datetime, timedelta

from raft_py import deterministic, replicated


class Deadlines:
    def __init__(self) -> None:
        self.heap: list[datetime] = []
        self.expired = 0

    @replicated
    def add(self, seconds: list[float]) -> datetime:
        """Returns the earliest deadline."""
        for wait in seconds:
            heapq.heappush(self.heap, deterministic.now() + timedelta(seconds=wait))
        return self.heap[0]

    def earliest(self) -> datetime | None:
        return self.heap[0] if self.heap else None

    @replicated(at=earliest)
    def expire_one(self) -> None:
        heapq.heappop(self.heap)
        self.expired += 1
