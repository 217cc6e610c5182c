"""The adapters for Django, Flask, Celery, limits and Channels, against their backends for Redis.

Each setup imports its framework, so that the other rows do not need it.
"""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any

from redis_servers import REDIS
from suite_celery import application

from breadth.model import Call, Setup, Size, Table, chunks, repeat
from breadth.rows_store import CALLS, KILOBYTES, VALUE, gets, names
from breadth.trial import Trial

ENTRIES, KEYS, TASKS = Size(3000, "entries"), Size(100, "keys"), Size(50, "tasks")
HITS, CHANNELS = Size(50, "hits"), Size(100, "channels")


def prepared(table: Table, prepare: Call, reads: bool = False) -> Table:
    """Returns a table whose setups also make this call."""

    def setup(first: Setup, trial: Trial) -> Any:
        subject = first(trial)
        prepare(subject, trial.size)
        return subject

    return replace(table, ours=partial(setup, table.ours), theirs=partial(setup, table.theirs), reads=reads)


def connected(cache: Any) -> Any:
    cache.get("connect")
    return cache


def django_cache(trial: Trial, **options: Any) -> Any:
    from raft_py.django import RaftCache

    return connected(RaftCache(trial.address, {"OPTIONS": options}))


def django_redis(trial: Trial) -> Any:
    from django.conf import settings
    from django_redis.cache import RedisCache

    settings.configure()
    settings.DJANGO_REDIS_SCAN_ITERSIZE = 1000
    return connected(RedisCache(trial.redis_url, {}))


def flask_cache(trial: Trial) -> Any:
    from raft_py.flask import RaftCache

    return connected(RaftCache(trial.address))


def flask_redis(trial: Trial) -> Any:
    from flask_caching.backends import RedisCache

    return connected(RedisCache(trial.redis))


def set_each(cache: Any, count: int) -> Any:
    for name in names(count):
        cache.set(name, VALUE)
    return lambda: gets(cache, count)


def set_many(cache: Any, count: int, value: Any = VALUE) -> Any:
    for part in chunks(names(count)):
        cache.set_many(dict.fromkeys(part, value))
    return lambda: cache.keys("*")


def flask_set_many(cache: Any, count: int) -> Any:
    return cache.set_many(dict.fromkeys(names(count), VALUE))


def removing(call: Call) -> Call:
    def counted(cache: Any, count: int) -> Any:
        call(cache, count)
        return lambda: count - len(cache.keys("*"))

    return counted


def set_large(cache: Any, kilobytes: int) -> Any:
    value = bytes(1000 * kilobytes)
    repeat(10, lambda: cache.set("large", value))
    return lambda: len(cache.get("large")) // 1000


def ten_times(call: Any) -> Call:
    """Returns a call that repeats one with the cache, which returns the large value."""
    return lambda cache, _: len(repeat(10, lambda: call(cache))) // 1000


def overfill(cache: Any, kilobytes: int) -> None:
    for part in chunks(range(2 * kilobytes), 500):
        cache.set_many({f"old{n}": bytes(1000) for n in part})


def set_in_full_cache(cache: Any, _kilobytes: int) -> Any:
    for name in names(300):
        cache.set(name, bytes(1000))
    return lambda: cache.get(names(300)[-1])


def sessions(cache: Setup, trial: Trial) -> Any:
    """Returns a client of a Flask application that counts its requests in the session."""
    from flask import Flask, session
    from flask_session import Session

    app = Flask(__name__)
    app.config.update(SESSION_TYPE="cachelib", SESSION_CACHELIB=cache(trial))
    Session(app)

    @app.get("/")
    def count() -> str:
        session["count"] = session.get("count", -1) + 1
        return str(session["count"])

    client = app.test_client()
    client.get("/")
    return client


def celery(url: str) -> Any:
    app = application(url)
    app.send_task("length", [VALUE], ignore_result=True)
    app.control.purge()
    return app


def send_tasks(app: Any, count: int, **options: Any) -> set[str]:
    return {app.send_task("length", [VALUE], ignore_result=True, **options).id for _ in range(count)}


def store_results(app: Any, count: int) -> None:
    for n in range(count):
        app.backend.mark_as_done(f"task-{n}", 1)


def join_group(app: Any, count: int) -> int:
    return sum(app.GroupResult("group", [app.AsyncResult(f"task-{n}") for n in range(count)]).get(30))


def limits_storage(url: str) -> Any:
    import raft_py.limits  # noqa: F401
    from limits.storage import storage_from_string

    storage = storage_from_string(url)
    assert storage.check()
    return storage


def hits(strategy: str, storage: Any, count: int, threads: int = 1) -> int:
    from limits import RateLimitItemPerDay
    from limits.strategies import STRATEGIES

    limiter = STRATEGIES[strategy](storage)
    limit = RateLimitItemPerDay(count)
    with ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(lambda _: limiter.hit(limit, "user"), range(count)))


def raft_layer(trial: Trial) -> Any:
    from raft_py.channels import RaftChannelLayer

    return RaftChannelLayer(trial.address)


def redis_layer(trial: Trial) -> Any:
    from channels_redis.pubsub import RedisPubSubChannelLayer

    return RedisPubSubChannelLayer(hosts=[trial.redis_url])


async def with_group(make: Setup, is_filled: bool, trial: Trial) -> tuple[Any, list[str]]:
    layer = make(trial)
    await layer.group_send("connect", {})
    return layer, await join((layer, []), trial.size if is_filled else 0)


async def join(subject: Any, count: int) -> list[str]:
    layer, channels = subject
    for _ in range(count):
        channels.append(await layer.new_channel())
        await layer.group_add("group", channels[-1])
    return channels


async def group_send(subject: Any, _count: int) -> list[Any]:
    layer, channels = subject
    for _ in range(10):
        await layer.group_send("group", {"type": "note"})
        received = [await layer.receive(channel) for channel in channels]
    return received


async def send(subject: Any, _count: int) -> int:
    layer, channels = subject
    received = 0
    for _ in range(100):
        await layer.send(channels[0], {"count": 1})
        received += (await layer.receive(channels[0]))["count"]
    return received


async def group_discard(subject: Any, _count: int, is_concurrent: bool = False) -> Any:
    layer, channels = subject
    if is_concurrent:
        await asyncio.gather(*(layer.group_discard("group", channel) for channel in channels))
    else:
        for channel in channels:
            await layer.group_discard("group", channel)

    async def left() -> int:
        await layer.group_send("group", {"left": 0})
        for channel in channels:
            await layer.send(channel, {"left": 1})
        return sum([(await layer.receive(channel))["left"] for channel in channels])

    return left


def layers(is_filled: bool) -> Table:
    ours, theirs = (partial(with_group, make, is_filled) for make in (raft_layer, redis_layer))
    return Table("Channels", ours, REDIS, theirs)


django = Table("Django", django_cache, REDIS, django_redis)
reading, filled = prepared(django, set_many, reads=True), prepared(django, set_many)
large = prepared(django, set_large, reads=True)
numbers = prepared(django, partial(set_many, value=0))
bounded = prepared(
    replace(django, ours=lambda t: django_cache(t, MAX_BYTES=max(t.size, 1024) << 10)), overfill
)
flask = Table("Flask", flask_cache, REDIS, flask_redis)
flask_filled = prepared(flask, flask_set_many, reads=True)
flask_app = Table("Flask", partial(sessions, flask_cache), REDIS, partial(sessions, flask_redis))
tasks = Table("Celery", lambda t: celery(f"raft://{t.address}"), REDIS, lambda t: celery(t.redis_url))
limits = Table(
    "limits", lambda t: limits_storage(f"raft://{t.address}"), REDIS, lambda t: limits_storage(t.redis_url)
)

ROWS = [
    django.both("set_many", ENTRIES, set_many),
    reading.both("10 × get_many", KEYS, lambda c, n: repeat(10, lambda: c.get_many(names(n)))),
    reading.both("keys('*')", ENTRIES, lambda c, _: c.keys("*")),
    filled.both("delete_pattern of one key", ENTRIES, lambda c, _: c.delete_pattern("*/00000000"), count=1),
    filled.both("delete_pattern of all keys", ENTRIES, lambda c, _: c.delete_pattern("k/0*")),
    filled.both("delete_many", KEYS, removing(lambda c, n: c.delete_many(names(n)))),
    filled.both("clear", ENTRIES, removing(lambda c, _: c.clear())),
    django.both("10 × set a large value", KILOBYTES, set_large),
    large.both("10 × get a large value", KILOBYTES, ten_times(lambda c: c.get("large"))),
    large.both(
        "10 × get_many of a large value", KILOBYTES, ten_times(lambda c: c.get_many(["large"])["large"])
    ),
    large.both("10 × touch a large value", KILOBYTES, lambda c, _: repeat(10, lambda: c.touch("large")), 1),
    large.both("10 × has_key of a large value", KILOBYTES, lambda c, _: repeat(10, lambda: "large" in c), 1),
    numbers.both("incr", Size(30, "calls"), lambda c, n: sum(map(c.incr, names(n)))),
    replace(numbers, reads=True).both("get an integer", Size(30, "calls"), gets),
    bounded.both("300 sets in a full cache", Size(1024, "kB"), set_in_full_cache, count=1000),
    flask.both("set", Size(50, "calls"), set_each),
    flask_filled.both("get", CALLS, gets),
    flask.both("set_many", KEYS, flask_set_many),
    flask_filled.both("get_many", KEYS, lambda c, n: c.get_many(*names(n)).count(VALUE)),
    flask_app.both("requests with a session", Size(30, "requests"), lambda c, n: int(repeat(n, c.get).text)),
    tasks.both("send_task with a countdown", TASKS, partial(send_tasks, countdown=600)),
    prepared(tasks, store_results).both("results of a finished group", TASKS, join_group),
    prepared(tasks, send_tasks).both("purge", TASKS, lambda app, _: app.control.purge()),
    limits.both("fixed window", HITS, partial(hits, "fixed-window")),
    limits.both("moving window", HITS, partial(hits, "moving-window")),
    limits.both("sliding window counter", HITS, partial(hits, "sliding-window-counter")),
    limits.both(
        "300 concurrent hits of a moving window",
        Size(3, "threads"),
        lambda storage, threads: hits("moving-window", storage, 300, threads),
        count=300,
    ),
    layers(False).both("new_channel and group_add", CHANNELS, join),
    layers(True).both("10 × group_send", CHANNELS, group_send),
    layers(True).both("100 × send", CHANNELS, send, count=100),
    layers(True).both("group_discard", CHANNELS, group_discard),
    layers(True).both("concurrent group_discard", CHANNELS, partial(group_discard, is_concurrent=True)),
]
