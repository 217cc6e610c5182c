"""Classes as applications write them, for any release of raft_py.

As a program, it runs a node with some of them: `PORT DATA_DIR CLASS…`.
"""

import array
import bisect
import enum
import functools
import heapq
import json
import re
import signal
import sys
import threading
from collections import Counter, OrderedDict, UserDict, defaultdict, deque, namedtuple
from dataclasses import asdict, dataclass, field, replace
from datetime import date, timedelta
from decimal import Decimal
from typing import Optional
from uuid import UUID

import pydantic
from raft_py import RaftNode, replicated
from sortedcontainers import SortedDict, SortedKeyList


class Entries:
    """A subclass has `_add(number)` and `read()`."""

    __slots__ = ()

    @replicated
    def fill(self, first, count):
        return [self._add(number) for number in range(first, first + count)][-1]


class Status(enum.Enum):
    OPEN = 1
    PAID = 2


@dataclass
class Order:
    id: int
    status: Status = Status.OPEN
    lines: list = field(default_factory=list)


@dataclass(frozen=True, order=True)
class Point:
    x: int
    y: int


@dataclass(eq=False)
class Job:
    id: int
    runs: int = 0


class User(pydantic.BaseModel):
    name: str
    age: Optional[int] = None  # noqa: UP045
    _logins: int = pydantic.PrivateAttr(0)


class Dictionaries(Entries):
    def __init__(self):
        self.rows = {}

    def _add(self, n):
        self.rows[f"k{n}"] = {"n": n, "cells": [n % 7]}

    def read(self):
        return len(json.dumps(self.rows)), next(reversed(self.rows.items()))


class ExactTypes(Dictionaries):
    def _leaves(self, value):
        return sum(map(self._leaves, value.values())) if type(value) is dict else 1

    def read(self):
        return self._leaves(self.rows)


class Dataclasses(Entries):
    def __init__(self):
        self._orders = {}

    def _add(self, n):
        self._orders[n] = Order(n, Status(1 + n % 2), [{"sku": n}])
        return self._orders[n]

    def read(self):
        paid = [order for order in self._orders.values() if order.status is Status.PAID]
        return len(paid), asdict(paid[-1]), replace(paid[0], id=-1)


class FrozenDataclasses(Entries):
    def __init__(self):
        self.points = set()

    def _add(self, n):
        self.points.add(Point(n, -n))

    def read(self):
        return max(self.points), Point(1, -1) in self.points


class Models(Entries):
    def __init__(self):
        self.users = []

    def _add(self, n):
        self.users.append(User(name=f"user {n}"))
        self.users[0]._logins += 1
        return self.users[-1]

    def read(self):
        return self.users[0]._logins, self.users[-1].model_dump_json(exclude_unset=True)


class Amounts(Entries):
    def __init__(self):
        self.by_day, self.total = {}, Decimal("0.00")

    def _add(self, n):
        self.by_day[date(2026, 1, 1) + timedelta(n)] = UUID(int=n), b"\xff"
        self.total += Decimal("0.10")

    def read(self):
        return str(self.total), max(self.by_day.items())


class Recent(Entries):
    def __init__(self):
        self.events = deque(maxlen=5000)

    def _add(self, n):
        self.events.append((n, "event"))

    def read(self):
        return list(self.events)[-5:], self.events[0], self.events.maxlen


class Counts(Entries):
    def __init__(self):
        self.words = Counter()

    def _add(self, n):
        self.words.update([f"w{n}", f"w{n % 3}"])

    def read(self):
        return self.words.most_common(4), self.words["missing"]


class Groups(Entries):
    def __init__(self):
        self.groups = defaultdict(lambda: defaultdict(list))

    def _add(self, n):
        self.groups[n % 100][n % 3].append(n)

    def read(self):
        return len(self.groups), self.groups[1][1][-3:]


class LeastRecentlyUsed(Entries):
    def __init__(self):
        self._entries = OrderedDict()

    def _add(self, n):
        self._entries[n] = n * n
        self._entries.move_to_end(n // 2)

    def read(self):
        return list(self._entries)[-4:], next(iter(self._entries))


class Heap(Entries):
    def __init__(self):
        self.heap = []

    def _add(self, n):
        heapq.heappush(self.heap, (n * 7 % 11, n))
        return heapq.heappop(self.heap) if n % 4 == 3 else None

    def read(self):
        return heapq.nsmallest(3, self.heap)


class Bisected(Entries):
    def __init__(self):
        self.scores = []

    def _add(self, n):
        bisect.insort(self.scores, n * 37 % 1009)

    def read(self):
        return bisect.bisect(self.scores, 50), self.scores[-1]


class SharedReferences(Entries):
    def __init__(self):
        self.by_id, self.queue = {}, []

    def _add(self, n):
        self.queue.append(self.by_id.setdefault(n, Job(n)))
        self.by_id[0].runs += 1

    def read(self):
        return self.queue[0].runs, self.queue.index(self.by_id[3])


class SharedDefaultDict(Entries):
    def __init__(self):
        self.seasons = {}

    def _add(self, n):
        if n % 4 == 0:
            self.current = self.seasons[n] = defaultdict(int)
        self.current["ann"] += n

    def read(self):
        return [dict(points) for points in self.seasons.values()][-3:]


class SharedInnerDefaultDict(Entries):
    def __init__(self):
        self.by_team = defaultdict(lambda: defaultdict(int))
        self.favourites = [self.by_team["red"]]

    def _add(self, n):
        self.by_team["red"][n % 3] += 1

    def read(self):
        return dict(self.favourites[0])


class SharedContainers(Entries):
    def __init__(self):
        self.all = defaultdict(list), Counter(), OrderedDict(), deque(), set(), [], User(name="ann")
        self.groups, self.counts, self.ordered, self.recent, self.seen, self.items, self.user = self.all

    def _add(self, n):
        self.groups[n].append(n)
        self.counts[n] = self.ordered[n] = self.user.age = n
        self.recent.append(n)
        self.seen.add(n)
        self.items.append(n)

    def read(self):
        return [len(it) for it in self.all[:-1]], self.all[-1].age


class CachedProperty(Entries):
    def __init__(self):
        self.names = []

    def _add(self, n):
        self.names.append(f"name {n}")
        vars(self).pop("_positions", None)

    @functools.cached_property
    def _positions(self):
        return {name: position for position, name in enumerate(self.names)}

    def read(self):
        return self._positions[self.names[-1]]


class CachedPattern(CachedProperty):
    @functools.cached_property
    def _pattern(self):
        return re.compile(r"\d+")

    def read(self):
        return self._pattern.findall(self.names[-1])


class LazyList(Entries):
    @functools.cached_property
    def _numbers(self):
        return []

    def _add(self, n):
        self._numbers.append(n)

    def read(self):
        return sum(self._numbers)


class PrivateCache(Entries):
    def __init__(self):
        self.scores, self._ranking = {}, []

    def _add(self, n):
        self.scores[n] = n * 13 % 17
        self._ranking.clear()

    def read(self):
        if not self._ranking:
            self._ranking.extend(sorted(self.scores, key=self.scores.get))
        return self._ranking[-3:]


class CachedMethod(Bisected):
    @functools.lru_cache(maxsize=4)  # noqa: B019
    def _total(self, count):
        return sum(self.scores[:count])

    def read(self):
        return self._total(len(self.scores))


class SortsWhenRead(Entries):
    def __init__(self):
        self.times = []

    def _add(self, n):
        self.times.append(n * 7 % 10)

    def read(self):
        self.times.sort()
        return self.times[len(self.times) // 2]


class BufferedArray(Entries):
    def __init__(self):
        self._samples, self._buffer = array.array("d"), []

    def _add(self, n):
        self._buffer.append(n / 2)

    def read(self):
        self._samples.extend(self._buffer)
        self._buffer.clear()
        return len(self._samples), sum(self._samples)

    def snapshot(self):
        return [*self._samples, *self._buffer]

    def restore(self, state):
        self._samples, self._buffer = array.array("d", state), []


class SortedJobs(Entries):
    def __init__(self):
        self.restore([])

    def _add(self, n):
        self._queue.add(self._by_id.setdefault(n, Job(n, n % 5)))

    def read(self):
        return self._by_id[2] in self._queue, self._queue[-1].id

    def snapshot(self):
        return list(self._by_id.values())

    def restore(self, state):
        self._by_id = {job.id: job for job in state}
        self._queue = SortedKeyList(state, key=lambda job: job.runs)


class Slots(Entries):
    __slots__ = ("__last", "numbers")

    def __init__(self):
        self.numbers = []

    def _add(self, n):
        self.numbers.append(n)
        self.__last = n

    def read(self):
        return len(self.numbers), self.__last


class SlottedBase(Slots):
    def __init__(self):
        super().__init__()
        self.alias = self.numbers

    def read(self):
        return super().read(), len(self.alias)


@dataclass
class DataclassItself(Entries):
    totals: dict = field(default_factory=dict)

    def _add(self, n):
        self.totals[n % 1000] = self.totals.get(n % 1000, 0) + n

    def read(self):
        return sum(asdict(self)["totals"].values())


class ModelItself(Entries, pydantic.BaseModel):
    count: int = 0
    _seen: list = pydantic.PrivateAttr(default_factory=list)

    def _add(self, n):
        self.count += 1
        self._seen.append(n)

    def read(self):
        return self.model_dump(), sum(self._seen)


class UserDictSubclass(Entries, UserDict):
    def _add(self, n):
        self[n] = str(n)

    def read(self):
        return len(self), self[3]


class DictSubclass(Entries, dict):
    def _add(self, n):
        self[n * 7919 % 100_003] = Order(n)

    def read(self):
        return len(self), list(self.items())[-2:]


class OrderedDictSubclass(Entries, OrderedDict):
    def _add(self, n):
        self[n] = n
        self.move_to_end(n // 2)

    def read(self):
        return len(self), list(self)[-4:]


class CounterSubclass(Entries, Counter):
    def _add(self, n):
        self.update([n, n % 3])

    def read(self):
        return self.most_common(4)


class ListSubclass(Entries, list):
    def _add(self, n):
        self.append([n])

    def read(self):
        return len(self), self[-1]


class SetSubclass(Entries, set):
    def _add(self, n):
        self.add((n, "x"))

    def read(self):
        return len(self), max(self)


class DequeSubclass(Entries, deque):
    def __init__(self):
        super().__init__(maxlen=7)

    def _add(self, n):
        self.append(n)

    def read(self):
        return list(self)


class WithLock(Dictionaries):
    def __init__(self):
        super().__init__()
        self._lock = threading.Lock()


class WithSortedDict(Dictionaries):
    def __init__(self):
        self.rows = SortedDict()


Pair = namedtuple("Pair", "left right")


class NamedTuples(Dictionaries):
    def _add(self, n):
        self.rows[n] = Pair(n, n)

    def read(self):
        return sum(pair.left for pair in self.rows.values())


class PrivatePatterns(Dictionaries):
    def __init__(self):
        self.rows, self._compiled = {}, {}

    def read(self):
        last = next(reversed(self.rows))
        return self._compiled.setdefault(last, re.compile(last)).findall(" ".join(self.rows))


class PrivateIndex(Dictionaries):
    def _add(self, n):
        self.rows[-n], self._index = n, None

    def read(self):
        self._index = self._index or SortedDict(self.rows)
        return self._index.peekitem(0)


class ParentReferences(Dataclasses):
    def _add(self, n):
        order = self._orders[n] = Order(n)
        order.lines.append({"order": order})

    def read(self):
        return sum(order.lines[0]["order"].id for order in self._orders.values())


if __name__ == "__main__":
    shared = {name: globals()[name]() for name in sys.argv[3:]}
    with RaftNode("a", int(sys.argv[1]), single=True, data_dir=sys.argv[2], shared=shared):
        print("started", flush=True)
        signal.pause()
