"""A counter whose restore a test in the same process can hold."""

import threading
import time
from contextlib import contextmanager

from raft_py import replicated


class HeldCounter:
    is_restoring = threading.Event()
    _must_wait = staticmethod(lambda: False)

    def __init__(self):
        self.count = 0

    @replicated
    def add(self):
        self.count += 1
        return self.count

    def snapshot(self):
        return self.count

    def restore(self, count):
        while count and HeldCounter._must_wait():
            HeldCounter.is_restoring.set()
            time.sleep(0.01)
        self.count = count

    @classmethod
    @contextmanager
    def held(cls, until=lambda: False):
        """Holds each restore of a counter above zero, until the condition is true or the block ends."""
        cls.is_restoring.clear()
        cls._must_wait = staticmethod(lambda: not until())
        try:
            yield
        finally:
            cls._must_wait = staticmethod(lambda: False)
