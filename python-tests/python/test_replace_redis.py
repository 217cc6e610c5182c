"""What `replace_redis` makes of settings. python-tests/docs/test_docs_migration.py runs them in Django."""

import copy
import os
import sys
import types
from typing import Any

import pytest
import raft_py.celery  # noqa: F401
from celery import Celery
from raft_harness.tiers import full
from raft_py import ConfigError, RaftNode
from raft_py.django_settings import replace_redis

URL, PASSWORD = "raft://state.node", "hunter2"
CELERY_URL = f"{URL}?global_keyprefix=shop/celery/"
REDIS = f"redis://:{PASSWORD}@127.0.0.1:1/0"
CACHE = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": REDIS}
LAYER = {"BACKEND": "channels_redis.core.RedisChannelLayer", "CONFIG": {"hosts": [REDIS]}}
CACHE_ENGINE = "django.contrib.sessions.backends.cache"


def replaced(**settings: Any) -> dict[str, Any]:
    replace_redis(settings, URL, prefix="shop/")
    return settings


@pytest.mark.parametrize(
    ("namespace", "url_name", "options_name"),
    [
        ("CELERY", "CELERY_BROKER_URL", "CELERY_BROKER_TRANSPORT_OPTIONS"),
        ("CELERY", "CELERY_BROKER_URL", "BROKER_TRANSPORT_OPTIONS"),
        ("CELERY", "CELERY_BROKER_WRITE_URL", "CELERY_BROKER_TRANSPORT_OPTIONS"),
        (None, "BROKER_URL", "BROKER_TRANSPORT_OPTIONS"),
    ],
)
def test_celery_gets_the_url_and_the_prefix(namespace: str | None, url_name: str, options_name: str) -> None:
    options = {"max_retries": 3, "global_keyprefix": "old", "sentinel_kwargs": {"password": PASSWORD}}
    settings = replaced(**{url_name: REDIS, options_name: options}, CELERY_RESULT_BACKEND=REDIS)
    app = Celery(set_as_current=False)
    app.config_from_object(types.SimpleNamespace(**settings), namespace=namespace)
    assert (app.conf.broker_write_url, app.conf.result_backend) == (CELERY_URL, CELERY_URL)
    assert app.conf.broker_transport_options == {"max_retries": 3, "global_keyprefix": "shop/celery/"}
    assert app.conf.result_backend_transport_options == {"global_keyprefix": "shop/celery/"}
    assert PASSWORD not in repr(settings)


@pytest.mark.parametrize(
    "url",
    [
        "rediss://a",
        "redis+socket:///run/a",
        "valkey://a",
        "sentinel://a;sentinel://b",
        [REDIS, REDIS],
        "redis",
        URL,
    ],
)
def test_each_form_of_a_url_is_replaced(url: object) -> None:
    assert replaced(CELERY_BROKER_URL=url)["CELERY_BROKER_URL"] == CELERY_URL


def test_a_url_of_another_cluster_keeps_its_location() -> None:
    settings = replaced(CELERY_BROKER_URL="raft://a:1,b:2")
    assert settings["CELERY_BROKER_URL"] == "raft://a:1,b:2?global_keyprefix=shop/celery/"


@pytest.mark.parametrize(
    "url", [f"{URL}?global_keyprefix=celery/", [URL, "raft://other.node"], f"{URL};amqp://spare"]
)
def test_a_url_with_a_prefix_and_a_failover_list_stay(url: object) -> None:
    settings = replaced(CELERY_BROKER_URL=url)
    assert settings["CELERY_BROKER_URL"] == url
    assert settings["CELERY_BROKER_TRANSPORT_OPTIONS"] == {"global_keyprefix": "shop/celery/"}


def site(url: str, prefix: str, **options: Any) -> Celery:
    """An application that replaces its transport options in code."""
    settings = {"CELERY_BROKER_URL": REDIS, "CELERY_RESULT_BACKEND": REDIS}
    replace_redis(settings, url, prefix=prefix)
    app = Celery(set_as_current=False)
    app.config_from_object(types.SimpleNamespace(**settings), namespace="CELERY")
    app.conf.broker_transport_options = {"priority_steps": list(range(10)), **options}
    app.conf.result_backend_transport_options = options
    return app


def prefixes_used_by(app: Celery, node: RaftNode) -> set[str]:
    """What precedes the keys of a task and of a result."""
    with app:
        app.backend.store_result(app.send_task("task").id, 1, "SUCCESS")
    keys = node.keys()
    (task,) = [key for key in keys if "queues/celery/items/" in key]
    (result,) = [key for key in keys if "results/" in key]
    return {task.partition("queues/")[0], result.partition("results/")[0]}


def test_sites_that_replace_their_options_in_code_share_no_task_or_result(node: RaftNode) -> None:
    url = f"raft://{node.address}"
    with site(url, "shop/") as shop, site(url, "wiki/") as wiki:
        task_id = shop.send_task("task").id
        shop.backend.store_result(task_id, 1, "SUCCESS")
        assert [app.AsyncResult(task_id).state for app in (wiki, shop)] == ["PENDING", "SUCCESS"]
        assert [app.control.purge() for app in (wiki, shop)] == [0, 1]


@pytest.mark.parametrize(
    ("url", "prefix"),
    [
        ("raft://{0}", "café @;,+%41?#&=:1/"),
        ("raft://{0};raft://{0}", "shop/"),
        full("raft://{0},{0}/", "shop/"),
        full("raft://:token@{0};raft://:token@{0}", "a@b/"),
        full("raft://", "shop"),
    ],
)
def test_the_url_carries_any_prefix(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch, url: str, prefix: str
) -> None:
    monkeypatch.setenv("RAFT_ENDPOINTS", node.address)
    assert prefixes_used_by(site(url.format(node.address), prefix), node) == {f"{prefix}celery/"}


def test_a_prefix_in_the_options_overrides_the_url(node: RaftNode) -> None:
    app = site(f"raft://{node.address}", "shop/", global_keyprefix="own/")
    assert prefixes_used_by(app, node) == {"own/"}


def test_an_option_that_overrides_the_prefixes_of_two_sites_serves_only_the_first(node: RaftNode) -> None:
    def send_task(prefix: str) -> None:
        with site(f"raft://{node.address}", prefix, global_keyprefix="own/") as app:
            app.send_task("task")

    send_task("production/")
    with pytest.raises(
        ConfigError, match="overrides 'staging/celery/' in this URL, and 'production/celery/'"
    ):
        send_task("staging/")
    send_task("production/")
    with Celery(broker=f"raft://{node.address}?global_keyprefix=own/", set_as_current=False) as sharing:
        assert sharing.control.purge() == 2
    node.delete("own/owner")
    send_task("staging/")


def test_the_variables_can_keep_the_keys_of_earlier_releases(
    node: RaftNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("CELERY_BROKER_URL", "CELERY_RESULT_BACKEND"):
        monkeypatch.setenv(name, f"raft://{node.address}?global_keyprefix=celery/")
    assert prefixes_used_by(site(f"raft://{node.address}", "shop/"), node) == {"celery/"}


@pytest.mark.parametrize(
    "query",
    [
        "global_keyprefix=shop/&ssl_cert_reqs=none",
        "ssl_cert_reqs=none&global_keyprefix=shop/",
        "global_keyprefix=",
        "global_keyprefix=shop:1",
        "global_keyprefix=100%/",
        "global_keyprefix=shop/;raft://{0}",
    ],
)
def test_a_malformed_query_is_refused(node: RaftNode, query: str) -> None:
    url = f"raft://{{0}}?{query}".format(f":{PASSWORD}@{node.address}")
    with Celery(broker=url, backend=url, set_as_current=False) as app:
        for use in (app.connection().connect, lambda: app.backend.get_state("id")):
            with pytest.raises(ConfigError, match="bad endpoint") as caught:
                use()
            assert PASSWORD not in str(caught.value)


@pytest.mark.parametrize(("namespace", "start"), [("CELERY", "CELERY_"), (None, "")])
def test_a_named_transport_does_not_override_the_url(namespace: str | None, start: str) -> None:
    settings = replaced(**{f"{start}BROKER_URL": REDIS, f"{start}BROKER_TRANSPORT": "redis"})
    app = Celery(set_as_current=False)
    app.config_from_object(types.SimpleNamespace(**settings), namespace=namespace)
    assert app.connection_for_write().transport_cls == "raft"


def test_a_transport_without_a_url_stays_and_is_reported(caplog: pytest.LogCaptureFixture) -> None:
    assert replaced(BROKER_TRANSPORT="redis", CELERY_RESULT_BACKEND=REDIS)["BROKER_TRANSPORT"] == "redis"
    assert "Redis: BROKER_TRANSPORT." in caplog.text


def test_a_child_process_gets_the_prefix_from_the_replaced_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CELERY_BROKER_URL", REDIS)
    in_parent = replaced()
    assert os.environ["CELERY_BROKER_URL"] == CELERY_URL
    assert replaced() == in_parent
    assert in_parent["CELERY_BROKER_TRANSPORT_OPTIONS"] == {"global_keyprefix": "shop/celery/"}


def test_the_url_can_come_from_celerys_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    def load_settings() -> dict[str, Any]:
        settings: dict[str, Any] = {"CACHES": {"default": CACHE}, "CHANNEL_LAYERS": {"default": LAYER}}
        replace_redis(settings, os.environ["CELERY_BROKER_URL"], prefix="shop/")
        return settings

    monkeypatch.setenv("CELERY_BROKER_URL", URL)
    in_parent = load_settings()
    assert os.environ["CELERY_BROKER_URL"] == CELERY_URL
    in_child = load_settings()
    assert in_child["CACHES"]["default"]["LOCATION"] == URL
    assert in_child["CHANNEL_LAYERS"]["default"]["CONFIG"]["location"] == URL
    assert in_child == in_parent


@pytest.mark.parametrize("name", ["BROKER_URL", "CELERY_BROKER", "RESULT_BACKEND"])
def test_a_variable_of_the_celery_command_stays_and_is_reported_without_its_value(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, name: str
) -> None:
    monkeypatch.setenv(name, "amqp://redis")
    replaced(CELERY_BROKER_URL=REDIS)
    assert not caplog.text
    monkeypatch.setenv(name, REDIS)
    replace_redis({"CELERY_BROKER_URL": REDIS}, f"raft://:{PASSWORD}@127.0.0.1:1", prefix="shop/")
    assert os.environ[name] == REDIS
    assert f"variables still name Redis: {name}." in caplog.text
    assert PASSWORD not in caplog.text


def test_another_broker_keeps_its_settings() -> None:
    kept = {"CELERY_BROKER_URL": "sqs://", "CELERY_BROKER_TRANSPORT_OPTIONS": {"region": "eu-west-1"}}
    assert kept.items() <= replaced(**kept, CELERY_RESULT_BACKEND=REDIS).items()


def test_celery_need_not_be_installed(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    for name in ("celery", "raft_py.celery"):
        monkeypatch.setitem(sys.modules, name, None)
    assert replaced(CACHES={"default": CACHE}, BROKER_URL=REDIS)["BROKER_URL"] == REDIS
    assert "Redis: BROKER_URL." in caplog.text


def test_caches_share_entries_only_if_they_did_in_redis() -> None:
    caches = {
        "redis": CACHE,
        "default": CACHE,
        "other-url": {**CACHE, "LOCATION": f"{REDIS}1"},
        "other-option": {**CACHE, "OPTIONS": {"db": 1}},
    }
    options = [cache["OPTIONS"] for cache in replaced(CACHES=caches)["CACHES"].values()]
    names = ["default", "default", "other-url", "other-option"]
    assert [it["PREFIX"] for it in options] == [f"shop/cache/{name}/" for name in names]
    assert {it["MAX_BYTES"] for it in options} == {(64 << 20) // 3}


def test_max_bytes_is_a_positive_integer_or_none() -> None:
    settings: dict[str, Any] = {"CACHES": {"default": CACHE}, "CELERY_BROKER_URL": REDIS}
    for wrong in ("64MB", 0, 1e6):
        with pytest.raises(ConfigError, match=f"max_bytes is {wrong!r}"):
            replace_redis(settings, URL, prefix="shop/", max_bytes=wrong)  # type: ignore[arg-type]
    assert settings["CELERY_BROKER_URL"] == REDIS
    replace_redis(settings, URL, prefix="shop/", max_bytes=None)
    assert settings["CACHES"]["default"]["OPTIONS"]["MAX_BYTES"] is None


def test_layers_share_messages_only_if_they_did_in_redis() -> None:
    layers = {"default": LAYER, "same": LAYER, "other": {**LAYER, "CONFIG": {"prefix": "other"}}}
    configs = [layer["CONFIG"] for layer in replaced(CHANNEL_LAYERS=layers)["CHANNEL_LAYERS"].values()]
    names = ["default", "default", "other"]
    assert configs == [{"location": URL, "prefix": f"shop/channels/{name}/", "expiry": 60} for name in names]


@pytest.mark.parametrize(
    ("backend", "expiry"), [("core.RedisChannelLayer", 5), ("pubsub.RedisPubSubChannelLayer", None)]
)
def test_only_a_layer_with_work_queues_gets_an_expiry(backend: str, expiry: int | None) -> None:
    layers = {"default": {"BACKEND": f"channels_redis.{backend}", "CONFIG": {"expiry": 5}}}
    assert replaced(CHANNEL_LAYERS=layers)["CHANNEL_LAYERS"]["default"]["CONFIG"].get("expiry") == expiry


def test_an_encrypted_layer_is_refused() -> None:
    layer = {**LAYER, "CONFIG": {"symmetric_encryption_keys": [PASSWORD]}}
    with pytest.raises(ConfigError, match="the channel layer chat has symmetric_encryption_keys") as caught:
        replaced(CHANNEL_LAYERS={"chat": layer})
    assert PASSWORD not in str(caught.value)


@pytest.mark.parametrize(("own", "default"), [({"IGNORE_EXCEPTIONS": True}, False), ({}, True)])
def test_a_cache_keeps_its_other_settings_and_its_sessions_are_never_evicted(
    own: dict[str, bool], default: bool
) -> None:
    kept = {"KEY_PREFIX": "v2", "TIMEOUT": None}
    settings = replaced(
        CACHES={"logins": {**CACHE, **kept, "OPTIONS": {"PASSWORD": PASSWORD, **own}}},
        SESSION_ENGINE=CACHE_ENGINE,
        SESSION_CACHE_ALIAS="logins",
        DJANGO_REDIS_IGNORE_EXCEPTIONS=default,
    )
    kept |= {"BACKEND": "raft_py.django.RaftCache", "LOCATION": URL}
    options = {"PREFIX": "shop/cache/logins/", "MAX_BYTES": 64 << 20, "IGNORE_EXCEPTIONS": True}
    assert settings["CACHES"] == {
        "logins": {**kept, "OPTIONS": options},
        "raft-sessions": {**kept, "OPTIONS": {"PREFIX": "shop/sessions/"}},
    }
    assert (settings["SESSION_ENGINE"], settings["SESSION_CACHE_ALIAS"]) == (
        "raft_py.django",
        "raft-sessions",
    )


def test_the_base_supplies_only_missing_settings_and_stays_unchanged(monkeypatch: pytest.MonkeyPatch) -> None:
    values = {"CACHES": {"default": CACHE}, "CHANNEL_LAYERS": {"default": LAYER}, "_HIDDEN": 1, "DEBUG": True}
    base = types.ModuleType("shop_settings")
    vars(base).update(copy.deepcopy(values))
    monkeypatch.setitem(sys.modules, "shop_settings", base)
    settings: dict[str, Any] = {"DEBUG": False}
    replace_redis(settings, URL, prefix="shop/", base="shop_settings")
    assert settings.keys() == values.keys()
    assert (settings["_HIDDEN"], settings["DEBUG"]) == (1, False)
    assert values.items() <= vars(base).items()


class Lazy:
    """Like Django's lazy objects, which cannot be evaluated while the settings are being imported."""

    def fail(self) -> Any:
        raise AssertionError("evaluated")

    __class__ = property(fail)
    __bool__ = __str__ = fail


def test_the_warning_names_the_remaining_settings_without_their_values(
    caplog: pytest.LogCaptureFixture,
) -> None:
    cycle: list[object] = [Lazy()]
    cycle.append(cycle)
    named = {
        "HAS_REDIS": True,
        "HUEY": {"connection": {"urls": [REDIS]}},
        "Q_CLUSTER": {"redis": {"port": 1}},
        "REDIS_PASSWORD": PASSWORD,
        "SESSION_ENGINE": "redis_sessions.session",
    }
    replaced(CACHES={"redis": CACHE}, CHANNEL_LAYERS={"default": LAYER}, DJANGO_REDIS_IGNORE_EXCEPTIONS=True)
    assert not caplog.text
    replaced(**named, CACHES={"default": CACHE}, USE_REDIS=False, REDIS_LABEL=Lazy(), CYCLE=cycle)
    assert f"Redis: {', '.join(named)}." in caplog.text
    assert PASSWORD not in caplog.text


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("RQ_QUEUES", {"default": {"HOST": "127.0.0.1", "PORT": 1, "DB": 0}}),
        ("CELERY_BEAT_SCHEDULER", "redbeat.RedBeatScheduler"),
    ],
)
def test_the_warning_includes_libraries_that_need_redis_without_naming_it(
    name: str, value: object, caplog: pytest.LogCaptureFixture
) -> None:
    replaced(**{name: value}, CELERY_BROKER_URL=REDIS)
    assert f"Redis: {name}." in caplog.text


@pytest.mark.parametrize(
    ("url", "prefix", "backend", "message"),
    [
        (URL, "shop/", "django.core.cache.backends.locmem.LocMemCache", "found no"),
        (URL, "", CACHE["BACKEND"], "the prefix is ''"),
        (REDIS, "shop/", CACHE["BACKEND"], "must begin with"),
        (REDIS.replace("redis", "raft"), "shop/", CACHE["BACKEND"], "database number.*password"),
    ],
)
def test_a_mistake_raises_and_changes_nothing(url: str, prefix: str, backend: str, message: str) -> None:
    settings = {"CACHES": {"default": {"BACKEND": backend}}}
    with pytest.raises(ConfigError, match=message) as caught:
        replace_redis(settings, url, prefix=prefix)
    assert settings == {"CACHES": {"default": {"BACKEND": backend}}}
    assert PASSWORD not in str(caught.value)
