"""The key-value store from Python: through a client, with TLS, on three nodes, and embedded."""

import asyncio
import itertools
import json
import sqlite3
from dataclasses import replace
from functools import partial
from typing import Any

import redis
import redis.asyncio
from raft_harness import eventually
from raft_harness.tls import Certificates
from raft_py import AsyncLease, AsyncRaftClient, Batch, Cache, Key
from raft_py.testing import RaftCluster
from redis_servers import REDIS, redis_server

from breadth.classes import User
from breadth.model import Case, Setup, Size, Table, chunks, nothing, repeat
from breadth.trial import TIMEOUT, Trial

PREFIX, VALUE = "k/", "v" * 100
KEYS, CALLS, CHANGES = Size(10_000, "keys"), Size(100, "calls"), Size(2000, "changes")
OPERATIONS, KILOBYTES, OBJECTS = Size(100, "operations"), Size(100, "kB"), Size(500, "objects")


def names(count: int) -> list[str]:
    return [f"{PREFIX}{n:08}" for n in range(count)]


def record(n: int) -> dict[str, Any]:
    return {"name": f"user {n}", "age": n, "tags": ["a", "b"]}


def fill(store: Any, count: int, value: Any = VALUE, **options: Any) -> Any:
    for part in chunks(names(count), 100 if len(str(value)) > 1000 else 1000):
        store.txn([], [Key(name).set(value, **options) for name in part])
    return store


def fill_redis(client: Any, count: int, value: str = VALUE) -> Any:
    for part in chunks(names(count)):
        client.mset(dict.fromkeys(part, value))
    return client


def sqlite(trial: Trial, keys: int = 0) -> sqlite3.Connection:
    """Returns a database that syncs each commit."""
    db = sqlite3.connect(trial.directory / "plain.sqlite3")
    db.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL")
    db.execute("CREATE TABLE kv (key TEXT PRIMARY KEY, value) WITHOUT ROWID")
    sqlite_insert(db, keys)
    return db


def sqlite_insert(db: sqlite3.Connection, count: int, per_commit: int = 1000) -> int:
    for part in chunks(names(count), per_commit):
        with db:
            db.executemany("INSERT INTO kv VALUES (?, ?)", ((name, VALUE) for name in part))
    return db.total_changes


def sqlite_gets(db: sqlite3.Connection, count: int) -> list[Any]:
    return [db.execute("SELECT value FROM kv WHERE key = ?", (name,)).fetchone()[0] for name in names(count)]


def sqlite_items(db: sqlite3.Connection, _count: int) -> list[Any]:
    return db.execute("SELECT * FROM kv").fetchall()


def sets(store: Any, count: int) -> Any:
    for name in names(count):
        store.set(name, VALUE)
    return store.keys


def gets(store: Any, count: int) -> int:
    return sum(store.get(name) is not None for name in names(count))


def batch_of_sets(store: Any, count: int) -> Any:
    for part in chunks(names(count)):
        batch = Batch()
        for name in part:
            batch.add(store.set, name, VALUE)
        batch.execute()
    return store.keys


def pipeline(client: Any, count: int, transaction: bool = False, **options: Any) -> int:
    for part in chunks(names(count)):
        pipe = client.pipeline(transaction)
        for name in part:
            pipe.set(name, VALUE, **options)
        pipe.execute()
    return client.dbsize()


def scan(client: Any, _count: int) -> list[bytes]:
    return list(client.scan_iter(f"{PREFIX}*", 1000))


def scan_values(client: Any, count: int) -> list[bytes]:
    return [value for part in chunks(scan(client, count)) for value in client.mget(part)]


def items(store: Any, _count: int) -> list[Any]:
    return list(store.items(PREFIX))


def refresh(cache: Cache[Any], _count: int) -> Cache[Any]:
    cache.refresh()
    return cache


def read_changes(store: Any, count: int) -> list[Any]:
    with store.watch(PREFIX, since=store.item("start").revision) as watch:
        return list(itertools.islice(watch, count))


def with_changes(trial: Trial) -> Any:
    trial.client.set("start", 0)
    batch_of_sets(trial.client, trial.size)
    return trial.client


def add_to_stream(client: Any, count: int) -> Any:
    pipe = client.pipeline(transaction=False)
    for _ in range(count):
        pipe.xadd("stream", {"value": VALUE})
    pipe.execute()
    return client


def document(kilobytes: int) -> list[Any]:
    """Returns 16 records for each kB of JSON."""
    return [record(n) for n in range(16 * kilobytes)]


def large(kind: str, make: Any, encode: Any, decode: Any, per_kilobyte: int) -> list[Case]:
    """Returns the rows for one large value. The subject is a client and that value."""

    def setup(client: Any, value: Any, convert: Any = lambda it: it) -> tuple[Any, Any]:
        client.set("large", convert(value))
        return client, value

    def get(it: Any, _size: int, convert: Any = lambda it: it) -> int:
        return len(repeat(5, lambda: convert(it[0].get("large")))) // per_kilobyte

    def put(it: Any, size: int, convert: Any = lambda it: it, read: Any = get, **options: Any) -> Any:
        repeat(5, lambda: it[0].set("large", convert(it[1]), **options))
        return lambda: read(it, size)

    redis_get = partial(get, convert=decode)
    redis_put = partial(put, convert=encode, read=redis_get)
    table = Table(
        "Python",
        lambda t: setup(t.client, make(t.size)),
        REDIS,
        lambda t: setup(t.redis, make(t.size), encode),
    )
    return [
        table.row(f"5 × set {kind}", KILOBYTES, put, redis_put),
        table.row(f"5 × set {kind} with a TTL", KILOBYTES, partial(put, ttl=60), partial(redis_put, ex=60)),
        replace(table, reads=True).row(f"5 × get {kind}", KILOBYTES, get, redis_get),
    ]


def users(trial: Trial) -> list[User]:
    return [User(**record(n)) for n in range(trial.size)]


def set_users(it: Any, _count: int) -> Any:
    it[0].set("users", it[1])
    return lambda: it[0].get("users")


def redis_set_users(it: Any, _count: int) -> Any:
    it[0].set("users", json.dumps(it[1], default=vars))
    return lambda: json.loads(it[0].get("users"))


def redis_with_tls(trial: Trial) -> redis.Redis:
    certificates = Certificates.make(trial.directory / "certs", "redis")
    port, _ = trial.stack.enter_context(redis_server(trial.directory, certificates=certificates))
    client = redis.Redis("127.0.0.1", port, ssl=True, ssl_ca_certs=str(certificates.authority), protocol=2)
    client.ping()
    return client


def redis_with_replicas(trial: Trial) -> redis.Redis:
    port, _ = trial.stack.enter_context(redis_server(trial.directory))
    for _ in range(2):
        trial.stack.enter_context(redis_server(trial.directory, port))
    client = redis.Redis(port=port, protocol=2)
    client.set("connect", 1)
    eventually(lambda: client.wait(2, 100) == 2, "both replicas are connected")
    client.delete("connect")
    return client


def store_rows(interface: str, ours: Setup, theirs: Setup) -> list[Case]:
    """Returns the basic rows for one kind of connection."""
    empty = Table(interface, ours, REDIS, theirs)
    full = Table(
        interface, lambda t: fill(ours(t), t.size), REDIS, lambda t: fill_redis(theirs(t), t.size), reads=True
    )
    return [
        empty.both("set", CALLS, sets),
        full.both("get", CALLS, gets),
        empty.row("Batch of sets", KEYS, batch_of_sets, pipeline),
        full.row("items", KEYS, items, scan_values),
    ]


async def connect(trial: Trial) -> AsyncRaftClient:
    client = AsyncRaftClient([trial.address], timeout=TIMEOUT)
    await client.get("connect")
    return client


async def connect_to_redis(trial: Trial) -> Any:
    client = redis.asyncio.Redis(port=trial.redis_port, protocol=2, max_connections=10_000)
    await client.ping()
    return client


def after(prepare: Setup, setup: Setup) -> Setup:
    def both(trial: Trial) -> Any:
        prepare(trial)
        return setup(trial)

    return both


async def async_sets(store: Any, count: int) -> Any:
    for name in names(count):
        await store.set(name, VALUE)
    return store.keys


async def async_gets(store: Any, count: int) -> int:
    return sum([await store.get(name) is not None for name in names(count)])


async def async_items(store: Any, _count: int) -> list[Any]:
    return [item async for item in store.items(PREFIX)]


async def async_scan_values(client: Any, _count: int) -> list[bytes]:
    keys = [key async for key in client.scan_iter(f"{PREFIX}*", 1000)]
    return [value for part in chunks(keys) for value in await client.mget(part)]


async def async_changes(store: Any, count: int) -> list[Any]:
    watch = await store.watch(PREFIX, since=(await store.item("start")).revision)
    changes = [await anext(watch) for _ in range(count)]
    watch.close()
    return changes


async def async_stream(client: Any, _count: int) -> list[Any]:
    return (await client.xread({"stream": 0}))[0][1]


async def many_watches(store: Any, count: int) -> list[Any]:
    watches = [await store.watch(PREFIX) for _ in range(count)]
    for name in names(20):
        await store.set(name, VALUE)
        changes = [await anext(watch) for watch in watches]
    return changes


async def many_subscribers(client: Any, count: int) -> list[Any]:
    subscribers = [client.pubsub() for _ in range(count)]
    for one in subscribers:
        await one.subscribe("changes")
        await one.get_message(timeout=None)
    for _ in range(20):
        await client.publish("changes", VALUE)
        messages = [(await one.get_message(timeout=None))["data"] for one in subscribers]
    return messages


async def hold_leases(client: Any, count: int) -> int:
    leases = await asyncio.gather(*(AsyncLease(client, 3).start() for _ in range(count)))
    await asyncio.sleep(1.2)  # Each is renewed once.
    return sum(not lease.is_lost for lease in leases)


def start_nodes(trial: Trial, count: int) -> int:
    for _ in range(count):
        node = trial.node()
        starts = node.increment("starts")
        node.stop()
    return starts


def start_clusters(_subject: None, count: int) -> int:
    started = 0
    for _ in range(count):
        with RaftCluster() as cluster:
            started += cluster[0].increment("starts")
    return started


def full_store(trial: Trial) -> Any:
    return fill(trial.client, trial.size)


def full_redis(trial: Trial) -> Any:
    return fill_redis(trial.redis, trial.size)


def redis_stream(trial: Trial) -> Any:
    return add_to_stream(trial.redis, trial.size)


def cache(trial: Trial) -> Cache[Any]:
    return Cache(full_store(trial), PREFIX).start()


empty = Table("Python", lambda t: t.client, REDIS, lambda t: t.redis)
full = Table("Python", full_store, REDIS, full_redis, reads=True)
records = replace(
    full,
    ours=lambda t: fill(t.client, t.size, record(1)),
    theirs=lambda t: fill_redis(t.redis, t.size, json.dumps(record(1))),
)
with_users = Table("Python", lambda t: (t.client, users(t)), REDIS, lambda t: (t.redis, users(t)))
changed = Table("Python", with_changes, REDIS, redis_stream, reads=True)
aio = Table("asyncio", connect, REDIS, connect_to_redis)
aio_full = Table(
    "asyncio", after(full_store, connect), REDIS, after(full_redis, connect_to_redis), reads=True
)
aio_changed = replace(
    aio_full, ours=after(with_changes, connect), theirs=after(redis_stream, connect_to_redis)
)
embedded = Table("embedded", lambda t: t.node(), "sqlite3", sqlite)
embedded_full = Table(
    "embedded", lambda t: fill(t.node(), t.size), "sqlite3", lambda t: sqlite(t, t.size), reads=True
)
node_aio = replace(aio, interface="node.aio", ours=lambda t: t.node().aio)
node_aio_full = replace(aio_full, interface="node.aio", ours=lambda t: fill(t.node(), t.size).aio)

ROWS = [
    *store_rows("Python", empty.ours, lambda t: t.redis),
    full.row("keys", KEYS, lambda c, _: c.keys(PREFIX), scan),
    full.row(
        "items with limit=1",
        KEYS,
        lambda c, _: list(c.items(PREFIX, limit=1)),
        lambda r, _: [r.get(next(r.scan_iter(f"{PREFIX}*")))],
        count=1,
    ),
    replace(full, ours=cache).row("Cache.refresh", KEYS, refresh, scan_values),
    Table("Python", cache, "dict", lambda t: dict.fromkeys(names(t.size), VALUE), reads=True).both(
        "iterate a Cache", KEYS, lambda it, _: list(it.items())
    ),
    empty.row(
        "10 × txn of sets",
        OPERATIONS,
        lambda c, n: repeat(10, lambda: fill(c, n)).keys,
        lambda r, n: repeat(10, lambda: pipeline(r, n, transaction=True)),
    ),
    full.row(
        "10 × txn of gets",
        OPERATIONS,
        lambda c, n: repeat(10, lambda: c.txn([], [Key(name).get() for name in names(n)]).results),
        lambda r, n: repeat(10, lambda: r.mget(names(n))),
    ),
    replace(full, reads=False).row(
        "delete a prefix",
        KEYS,
        lambda c, _: c.delete(prefix=PREFIX),
        lambda r, n: sum(r.delete(*part) for part in chunks(scan(r, n))),
    ),
    empty.row(
        "txn of sets with a TTL", KEYS, lambda c, n: fill(c, n, ttl=600).keys, partial(pipeline, ex=600)
    ),
    records.row(
        "items as dataclasses",
        Size(1000, "keys"),
        lambda c, _: list(c.items(PREFIX, model=User)),
        lambda r, n: [User(**json.loads(value)) for value in scan_values(r, n)],
    ),
    with_users.row("set a list of dataclasses", OBJECTS, set_users, redis_set_users),
    *large("JSON", document, json.dumps, json.loads, 16),
    *large("bytes", lambda kilobytes: bytes(1000 * kilobytes), bytes, bytes, 1000),
    changed.row("watch catch-up", CHANGES, read_changes, lambda r, _: r.xread({"stream": 0})[0][1]),
    *store_rows("Python with TLS", Trial.client_with_tls, redis_with_tls),
    *store_rows("Python, three nodes", Trial.client_of_three, redis_with_replicas),
    aio.both("set", CALLS, async_sets),
    aio_full.both("get", CALLS, async_gets),
    aio_full.row("items", KEYS, async_items, async_scan_values),
    aio_changed.row("watch catch-up", CHANGES, async_changes, async_stream),
    aio.row("20 changes to many watches", Size(50, "watches"), many_watches, many_subscribers),
    aio.row("hold leases", Size(200, "leases"), hold_leases),
    embedded.row("set", CALLS, sets, partial(sqlite_insert, per_commit=1)),
    embedded_full.row("get", CALLS, gets, sqlite_gets),
    embedded_full.row(
        "keys", KEYS, lambda c, _: c.keys(PREFIX), lambda db, _: db.execute("SELECT key FROM kv").fetchall()
    ),
    embedded_full.row("items", KEYS, items, sqlite_items),
    Table("embedded", lambda t: t).row("start, write and stop a node", Size(1, "starts"), start_nodes),
    Table("testing", nothing).row("start and stop a RaftCluster", Size(1, "starts"), start_clusters),
    node_aio.both("set", CALLS, async_sets),
    node_aio_full.both("get", CALLS, async_gets),
    node_aio_full.row("items", KEYS, async_items, async_scan_values),
]
