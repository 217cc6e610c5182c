"""Transactions, leases, locks and watches for the chaos test, each over our API and over etcd's."""

import itertools
import random
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from raft_py import CompactedError, Lock, RaftClient, RaftError

from raft_harness.chaos_apis import Compacted, EtcdApi, HttpApi, LeaseGone, Unavailable, number
from raft_harness.chaos_checks import (
    LAST_TXN,
    LOCK,
    ROOT,
    Change,
    Condition,
    Observations,
    Read,
    Txn,
    WatchFeed,
)
from raft_harness.chaos_clients import classify_error
from raft_harness.load import Outcome, Worker, WorkerGroup
from raft_harness.namespaces import NamespaceCluster, inside
from raft_harness.waiting import TIMEOUT, eventually

BANK, LEASED, COUNTER = f"{ROOT}bank/", f"{ROOT}leased/", f"{ROOT}counter"
ACCOUNTS = [f"{BANK}{n}" for n in range(5)]
TTL = 2
_ids = itertools.count(1)


class Workload(Worker):
    """Repeats `step` until it is told to stop."""

    def __init__(self, api: type, n: int, cluster: NamespaceCluster, seen: Observations, seed: int) -> None:
        super().__init__(f"{type(self).__name__}-{api.__name__}-{n}")
        self.cluster, self.seen = cluster, seen
        self.chance = random.Random(f"{seed} {self.label}")
        self.api = api(cluster, self.chance)
        self.successes = 0

    def work(self) -> None:
        with (
            inside(self.cluster.hub),
            RaftClient(self.cluster.endpoints.split(","), timeout=2) as self.client,
        ):
            while not self._stop_requested.wait(self.chance.uniform(0.02, 0.1)):
                try:
                    self.step()
                except Unavailable:
                    pass
                except RaftError as error:
                    classify_error(error)

    def step(self) -> None:
        raise NotImplementedError

    def read(self, prefix: str) -> Read:
        begin = time.monotonic()
        revision, entries = self.api.read(prefix)
        read = Read(begin, time.monotonic(), prefix, revision, entries)
        self.seen.reads.append(read)
        return read

    def txn(self, conditions: list[Condition], writes: dict[str, int]) -> None:
        txn = Txn(time.monotonic(), conditions, {**writes, LAST_TXN: next(_ids)})
        self.seen.txns.append(txn)
        try:
            txn.revision = self.api.txn(conditions, txn.writes) or 0
            txn.outcome = Outcome.ACKED if txn.revision else Outcome.REFUSED
        except Unavailable as error:
            txn.outcome = error.outcome
        txn.end = time.monotonic()
        self.successes += txn.outcome is Outcome.ACKED

    def grant(self) -> int:
        lease = self.api.grant(TTL)
        self.seen.leases.append(lease)
        return lease


class TransferWorkload(Workload):
    """Moves money between accounts with compare-and-swap."""

    def step(self) -> None:
        accounts = self.read(BANK).entries
        assert sum(account.value for account in accounts.values()) == 0, f"the total has changed: {accounts}"
        amount = self.chance.randrange(1, 100)
        conditions, writes = [], {}
        for key, change in zip(self.chance.sample(ACCOUNTS, 2), (amount, -amount), strict=True):
            balance, revision, _ = accounts.get(key, (0, 0, 0))
            conditions.append(Condition(key, "revision", revision))
            writes[key] = balance + change
        self.txn(conditions, writes)


class LeaseWorkload(Workload):
    """Renews a lease for a while, then revokes it or waits for its expiry."""

    def step(self) -> None:
        key = f"{LEASED}{next(_ids)}/key"
        # Counted from before the request, so a slow host cannot make a lease seem to end early.
        valid_until = time.monotonic() + TTL
        lease = self.grant()
        renewals, revokes = self.chance.randrange(20), self.chance.random() < 0.5
        try:
            self.api.attach(lease, key)
            while renewals > 0 or not revokes:
                if self._stop_requested.wait(0.15):
                    return
                renewals -= 1
                with suppress(Unavailable):
                    if not self.read(key).entries:
                        raise LeaseGone
                    if renewals > 0:
                        sent = time.monotonic()
                        self.api.renew(lease)
                        valid_until = sent + TTL
            self.api.revoke(lease)
        except LeaseGone:
            early = valid_until - time.monotonic()
            assert early <= 0, f"lease {lease} ended {early:.3f} s early"
        assert not self.read(key).entries, f"{key} outlived lease {lease}"
        with suppress(LeaseGone):
            self.api.renew(lease)
            raise AssertionError(f"lease {lease} was renewed after its end")
        self.successes += 1


class LockWorkload(Workload):
    """Increments a counter under a lock. Only the lock keeps two increments apart."""

    def step(self) -> None:
        acquire = self._etcd_lock if isinstance(self.api, EtcdApi) else self._python_lock
        with suppress(LeaseGone, Compacted), acquire() as guards:
            if guards:
                count, _, _ = self.read(COUNTER).entries.get(COUNTER, (0, 0, 0))
                self.txn(guards, {COUNTER: count + 1})

    @contextmanager
    def _python_lock(self) -> Iterator[list[Condition]]:
        lock = Lock(self.client, LOCK, TTL)
        try:
            queue = self.read(f"{LOCK}/").entries if lock.acquire(2) else {}
            yield [Condition(key, "created", lock.token) for key in queue if queue[key].created == lock.token]
        finally:
            lock.release()

    @contextmanager
    def _etcd_lock(self) -> Iterator[list[Condition]]:
        lease = self.grant()
        try:
            key = self.api.lock(LOCK, lease)
            own = self.read(key).entries.get(key)
            yield [Condition(key, "created", own.created)] if own else []
        finally:
            with suppress(Unavailable, LeaseGone):
                self.api.revoke(lease)


class WatchWorkload(Workload):
    """Lists all keys and follows their changes from node to node. After a compaction, it lists them again."""

    feed: WatchFeed | None = None

    def step(self) -> None:
        if self.feed is None:
            self.feed = WatchFeed(self.label, self.read(ROOT))
            self.seen.feeds.append(self.feed)
        watch = self.api.watch if isinstance(self.api, EtcdApi) else self._python_watch
        try:
            for changes in watch(ROOT, self.feed.reached):
                self.feed.changes += changes
                self.successes += len(changes)
                if self._stop_requested.is_set():
                    return
        except (Compacted, CompactedError):
            self.feed = None

    def _python_watch(self, prefix: str, since: int) -> Iterator[list[Change]]:
        with self.client.watch(prefix, since=since) as watch:
            while True:
                changes = [first] if (first := watch.next(0.5)) else []
                while first and watch.revision < first.revision:
                    changes.append(watch.next())
                yield [Change(c.revision, c.key, None if c.deleted else number(c.value)) for c in changes]


class Workloads(WorkerGroup):
    """Every workload on both APIs. Each implementation of the lock also competes with itself."""

    def __init__(self, cluster: NamespaceCluster, seen: Observations, seed: int) -> None:
        kinds = enumerate([WatchWorkload, TransferWorkload, LeaseWorkload, LockWorkload, LockWorkload])
        super().__init__(
            [kind(api, n, cluster, seen, seed) for n, kind in kinds for api in (HttpApi, EtcdApi)]
        )
        self.cluster, self.seen = cluster, seen

    def wait_for_progress(self) -> None:
        """Waits until every workload has succeeded once more."""
        for thread, before in [(thread, thread.successes) for thread in self.threads]:
            eventually(lambda t=thread, n=before: t.successes > n or t.error, f"{thread.label} succeeds")
        self.raise_errors()

    def finish(self) -> None:
        """In a healthy cluster: all workloads recover, all leases expire, and the watches catch up."""
        self.wait_for_progress()
        watchers = [thread for thread in self.threads if isinstance(thread, WatchWorkload)]
        for thread in self.threads:
            if thread not in watchers:
                thread.request_stop()
                thread.join(TIMEOUT)
        node = self.cluster[0]
        eventually(lambda: not node.http.get("/api/leases").ok()["leases"], "all leases expire")
        for prefix in (LEASED, LOCK):
            left = eventually(lambda p=prefix: node.http.get(f"/api/keys?prefix={p}").ok(), "a listing")
            assert not left["items"], f"keys outlived their leases: {left}"
        last = eventually(lambda: node.http.set_key(f"{ROOT}end", 1).ok(), "a last write")["revision"]
        eventually(lambda: all((f := w.feed) and f.reached >= last for w in watchers), "the watches catch up")
        counts = [txn.writes[COUNTER] for txn in self.seen.committed() if COUNTER in txn.writes]
        assert len(set(counts)) == len(counts), "an increment under the lock was lost"
