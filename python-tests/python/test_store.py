"""The store through raft_py: nodes and clients behave the same, and values keep their types."""

from __future__ import annotations

import asyncio
import enum
import http.client
import math
import sys
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import raft_py
from raft_harness import TIMEOUT
from raft_harness.python_binding import solo
from raft_py import (
    AsyncRaftClient,
    BadRequestError,
    ConflictError,
    Key,
    Prefix,
    RaftClient,
    RaftNode,
    TooLargeError,
)


@pytest.fixture(scope="module")
def node() -> Iterator[RaftNode]:
    with solo() as node:
        yield node


@pytest.fixture(params=["node", "client"])
def store(request: pytest.FixtureRequest, node: RaftNode) -> Iterator[RaftNode | RaftClient]:
    if request.param == "node":
        yield node
    else:
        with RaftClient([node.address], timeout=TIMEOUT) as client:
            yield client


VALUES: list[Any] = [
    "",
    "1.0",
    'é 🦀 \u0000 " \\ \n',
    0,
    -(2**70),
    2**53 + 1,
    1.0,
    -0.0,
    1e300,
    0.1 + 0.2,
    True,
    False,
    None,
    [],
    {},
    [1, [2.0, [True, None]]],
    {"a": 1, "é": {"b": ["x"]}, "": 0},
    {"$base64": "not base64!"},
    {"a": {"$base64": "AP8="}},
    b"",
    b"text",
    b"\x00\xff",
]


@pytest.mark.parametrize("value", VALUES, ids=lambda value: repr(value)[:20])
def test_a_value_round_trips(store: RaftNode | RaftClient, value: Any) -> None:
    store.set("typed", value)
    found = store.get("typed", "missing")
    assert found == value
    assert repr(found) == repr(value), "the same types all the way down, and the sign of zero"


def test_bytes_like_values_are_read_as_bytes(store: RaftNode | RaftClient) -> None:
    values: list[Any] = [bytearray(b"\x00a"), memoryview(b"\x00a"), memoryview(b"\x00-a-")[::2]]
    for value in values:
        store.set("bytes", value)
        assert store.get("bytes") == b"\x00a"


class Colour(enum.Enum):
    RED = "red"


class Text(str):
    __slots__ = ()


class Number(enum.IntEnum):
    ONE = 1


def _contains_itself() -> list[Any]:
    endless: list[Any] = []
    endless.append(endless)
    return endless


@pytest.mark.parametrize(
    ("value", "why"),
    [
        ((1, 2), "value is a tuple"),
        ({"a": [1, (2,)]}, 'value["a"][1] is a tuple'),
        ({1, 2}, "value is a set"),
        ({1: "x"}, "value has the key 1"),
        ({"a": {None: 1}}, 'value["a"] has the key None'),
        (math.nan, "value is nan, and JSON has no such number: None or a string"),
        ([math.inf], "value[0] is inf, and JSON has no such number"),
        (Colour.RED, "value is a Colour"),
        (Number.ONE, "value is a Number"),
        (Text("x"), "value is a Text"),
        (object(), "value is a object"),
        ({"$base64": "AP8="}, "stands for bytes"),
        ("\ud800", "half a surrogate pair"),
        ({"\ud800": 1}, "half a surrogate pair"),
        (10**5000, "digits"),
        (_contains_itself(), "nested deeper than 100 levels"),
    ],
    ids=lambda given: repr(given)[:20] if not isinstance(given, int) else "huge",
)
def test_a_value_that_would_not_round_trip_is_refused(
    store: RaftNode | RaftClient, value: Any, why: str
) -> None:
    store.set("kept", "before")
    with pytest.raises(BadRequestError) as refused:
        store.set("kept", value)
    assert why in str(refused.value)
    assert isinstance(refused.value, ValueError)
    assert store.get("kept") == "before"


def test_a_key_that_is_not_a_string_is_refused(store: RaftNode | RaftClient) -> None:
    async def main() -> None:
        async with AsyncRaftClient(["127.0.0.1:9"]) as client:
            for call in (client.get, client.delete, client.keys):
                with pytest.raises(BadRequestError, match="half a surrogate pair"):
                    await call("\ud800")

    calls: list[Callable[[str], object]] = [
        store.get,
        store.item,
        store.delete,
        store.keys,
        store.increment,
        lambda key: list(store.items(key)),
        store.watch,
        store.promote_member,
        lambda key: store.set(key, 1),
        lambda key: store.set(key, 1, if_absent=True),
        lambda key: store.delete(prefix=key),
        lambda key: store.watch(key=key),
        lambda key: store.txn([], [Key(key).get()]),
        lambda key: store.txn([], [Prefix(key).get()]),
    ]
    for call in calls:
        with pytest.raises(BadRequestError, match=r"'\\ud800' has half a surrogate pair"):
            call("\ud800")
    asyncio.run(main())


def test_the_maximum_nesting_depth(store: RaftNode | RaftClient) -> None:
    deep: Any = 1
    for _ in range(100):
        deep = [deep]
    store.set("deep", deep)
    assert store.get("deep") == deep
    with pytest.raises(BadRequestError, match="100 levels"):
        store.set("deep", [deep])


def test_every_call(store: RaftNode | RaftClient) -> None:
    for key in store.keys(""):
        store.delete(key)
    first, second = store.set("a/1", 1), store.set("a/2", None)
    assert 0 < first < second
    assert store.get("a/2", "default") is None
    assert store.get("b", "default") == "default"
    assert store.get("b") is None
    assert store.item("a/2") == raft_py.Item(None, second)
    assert store.item("b") is None
    assert store.get("a/1", consistency="stale") == 1
    assert store.keys("a/", consistency="stale", timeout=TIMEOUT) == ["a/1", "a/2"]
    assert store.keys() == ["a/1", "a/2"]
    assert store.delete("a/1") is True
    assert store.delete("a/1") is False
    status = store.status()
    assert (status["state"], status["leader_id"], status["keys"]) == ("leader", "solo", 1)
    assert status["version"] == raft_py.__version__
    assert store.explain()["ok"] is True
    assert store.transfer_leadership("solo") == "solo"
    [member] = store.members()["members"]
    assert (member["node_id"], member["role"], member["priority"]) == ("solo", "voter", 0)
    assert store.promote_member("solo") >= 0
    for priority in [7, 0] * 100:
        assert store.set_priority("solo", priority) > 0
        assert store.members()["members"][0]["priority"] == priority
    taken = store.snapshot()
    assert min(taken.index, taken.bytes) > 0
    assert store.status()["snapshot_index"] == taken.index
    refused: list[Callable[[], int]] = [
        partial(store.add_member, "solo", "127.0.0.1:1"),
        partial(store.promote_member, "other"),
        partial(store.remove_member, "solo"),
        partial(store.set_priority, "other", 1),
        partial(store.remove_member, "other", force=True),
    ]
    for change in refused:
        with pytest.raises(ConflictError):
            change()
    with pytest.raises(ConflictError, match="leadership cannot be transferred"):
        store.transfer_leadership()
    with pytest.raises(ConflictError, match="other is not a member"):
        store.transfer_leadership("other", timeout=TIMEOUT)


@pytest.mark.parametrize(
    "call",
    [
        lambda store: store.set("", 1),
        lambda store: store.get("k" * 4097),
        lambda store: store.get("k", timeout=0),
        lambda store: store.get("k", timeout=-1),
        lambda store: store.get("k", timeout=math.nan),
        lambda store: store.get("k", consistency="fresh"),
    ],
)
def test_arguments_that_cannot_be_used(store: RaftNode | RaftClient, call: Any) -> None:
    with pytest.raises(BadRequestError) as refused:
        call(store)
    assert refused.value.code == "bad_request"


@pytest.mark.parametrize(
    "call",
    [
        lambda store, given: store.delete(prefix=given),
        lambda store, given: store.items(given),
        lambda store, given: store.watch(given),
        lambda store, given: store.watch(key=given),
        lambda store, given: store.increment(given),
        lambda _, given: Prefix(given),
    ],
)
def test_a_key_is_text(store: RaftNode | RaftClient, call: Any) -> None:
    for given in (b"k", 5, Path("k")):
        with pytest.raises(TypeError, match=f"the (key|prefix) is a {type(given).__name__}: it must be"):
            call(store, given)
    with pytest.raises(TypeError, match="ttl is a timedelta: it must be a number of seconds"):
        store.set("k", 1, ttl=timedelta(seconds=1))  # type: ignore[arg-type]


def test_a_value_over_the_limit(store: RaftNode | RaftClient) -> None:
    store.set("large", b"x" * (3 << 19))
    with pytest.raises(TooLargeError) as refused:
        store.set("large", b"x" * ((3 << 19) + 1))
    assert isinstance(refused.value, BadRequestError)
    assert not refused.value.maybe_happened
    store.delete("large")


def test_huge_timeouts_are_accepted(store: RaftNode | RaftClient) -> None:
    store.set("k", 1, timeout=math.inf)
    assert store.get("k", timeout=sys.float_info.max) == 1


@pytest.mark.parametrize("number", ["1e400", "-" + "9" * 400 + ".5", '["e", {"a": 1E+999}]'])
def test_a_number_beyond_the_float_range_is_not_read_as_infinity(
    node: RaftNode, store: RaftNode | RaftClient, number: str
) -> None:
    connection = http.client.HTTPConnection(node.address, timeout=TIMEOUT)
    connection.request("PUT", "/api/raw/number", number, {"Content-Type": "application/json"})
    assert connection.getresponse().status == 200
    connection.close()
    with pytest.raises(BadRequestError, match="beyond the range of a float"):
        store.get("number")
    store.set("number", 1.5e300)
    assert store.get("number") == 1.5e300


DEFAULT = [f"127.0.0.1:1200{n}" for n in range(3)]


@pytest.mark.parametrize(
    ("name", "value", "endpoints"),
    [
        ("RAFT_ENDPOINTS", "a:1, b:2,", ["a:1", "b:2"]),
        ("RAFT_ENDPOINTS", '"c:3"\r', ["c:3"]),
        ("\ufeffRAFT_ENDPOINTS", "c:3", ["c:3"]),
        ("RAFT_ENDPOINTS", "", DEFAULT),
        ("RAFT_ENDPOINTS", " ", DEFAULT),
    ],
)
def test_endpoints_may_come_from_the_environment(
    monkeypatch: pytest.MonkeyPatch, name: str, value: str, endpoints: list[str]
) -> None:
    monkeypatch.setenv(name, value)
    with RaftClient() as client, RaftClient(["d:4"]) as other:
        assert (client.endpoints, other.endpoints) == (endpoints, ["d:4"])
    client_of_loop = AsyncRaftClient()
    assert client_of_loop.endpoints == endpoints
    asyncio.run(client_of_loop.close())


@pytest.mark.parametrize("content", ["no base64!", "QQ=", "QR==", "QQ==\n", "é", 1, None])
def test_an_object_with_the_field_base64_is_listed_as_it_was_stored(node: RaftNode, content: object) -> None:
    values = [{"$base64": content}, b"", b"A", b"AB", b"\xffBC", b"ABCD"]
    with node.watch("json/") as watch:
        for number, value in enumerate(values):
            node.set(f"json/{number}", value)
        assert [watch.next(TIMEOUT).value for _ in values] == values
    assert [item.value for item in node.items("json/")] == values
