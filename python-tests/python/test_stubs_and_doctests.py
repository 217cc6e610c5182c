"""The module's type stubs and examples are correct: stubtest, mypy as a user runs it, and doctest."""

import doctest
import importlib
import inspect
import os
import pkgutil
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest
import raft_py
from raft_harness import TIMEOUT
from raft_harness.example_ports import on_free_ports
from raft_harness.process import REPOSITORY
from raft_py import AsyncRaftClient, Barrier, Counter, Key, Prefix, Queue, RaftClient
from raft_py.testing import RaftCluster

SERVICE = REPOSITORY / "examples/python/service.py"
# They import packages that are not installed on every version of Python.
ADAPTERS = ("raft_py.celery", "raft_py.django", "raft_py.flask", "raft_py.limits", "raft_py._adapters.celery")
MODULES = ["raft_py", *(module.name for module in pkgutil.walk_packages(raft_py.__path__, "raft_py."))]
MODULES = [name for name in MODULES if not name.startswith(ADAPTERS)]
EXAMPLES = {
    test.name: test
    for name in MODULES
    if name not in ("raft_py._native", "raft_py.__main__")
    for test in doctest.DocTestFinder(exclude_empty=True).find(importlib.import_module(name))
    if test.examples
}


def _mypy(*arguments: str | Path, directory: Path) -> "subprocess.CompletedProcess[str]":
    environment = {name: value for name, value in os.environ.items() if name != "MYPYPATH"}
    return subprocess.run(
        [sys.executable, "-m", *map(str, arguments)],
        cwd=directory,
        env=environment,
        capture_output=True,
        text=True,
        timeout=550,
        check=False,
    )


def test_examples_exist() -> None:
    names = {"raft_py", "raft_py._node.node.RaftNode", "raft_py._node.client.RaftClient"}
    assert EXAMPLES.keys() >= names | {"raft_py._node.async_client.AsyncRaftClient"}


@pytest.mark.parametrize("name", EXAMPLES)
@pytest.mark.full
def test_an_example_runs(name: str) -> None:
    test = EXAMPLES[name]
    text = on_free_ports("\0".join(example.source for example in test.examples))
    for example, source in zip(test.examples, text.split("\0"), strict=True):
        example.source = source
    said: list[str] = []
    assert doctest.DocTestRunner().run(test, out=said.append).failed == 0, "".join(said)


def test_objects_have_informative_reprs() -> None:
    with (
        RaftCluster(size=1, request_timeout=TIMEOUT) as cluster,
        RaftClient([cluster[0].address], timeout=TIMEOUT) as client,
    ):
        revision = client.set("a", 1)
        shown = {
            cluster: f"<RaftCluster of {cluster[0].address}>",
            client.watch(): f"<Watch after revision {revision}>",
            client.items(): f"<Items at revision {revision}>",
            Queue(client, "jobs"): "<Queue jobs>",
            Counter(client, "visits"): "<Counter visits>",
            Barrier(client, "start", 2): "<Barrier start>",
            Key("a"): '<Key {"key":"a"}>',
            Prefix("a/"): '<Prefix {"prefix":"a/"}>',
        }
        assert list(map(repr, shown)) == list(shown.values())
        assert repr(Key("a").version) == '<Property version of {"key":"a"}>'


def test_blocking_and_async_calls_have_the_same_parameters() -> None:
    calls = [name for name, _ in inspect.getmembers(RaftClient, inspect.isfunction) if name[0] != "_"]
    assert len(calls) > 20
    for name in calls:
        blocking = getattr(RaftClient, name)
        awaited = getattr(AsyncRaftClient, name)
        assert inspect.signature(blocking).parameters == inspect.signature(awaited).parameters, name
        assert blocking.__doc__, name
        assert not inspect.iscoroutinefunction(inspect.unwrap(blocking)), name
    with pytest.raises(TypeError, match="key"):
        mock.create_autospec(RaftClient, instance=True).increment()


@pytest.mark.full
@pytest.mark.deadline(600)
def test_stubtest(tmp_path: Path) -> None:
    """It does not see through `functools.cache`, slots that hold methods, and generic named tuples."""
    spaces = {name: vars(importlib.import_module(name)) for name in MODULES if name != "raft_py.__main__"}
    cached = [
        f"{name}.{key}"
        for name, space in spaces.items()
        for key in space
        if hasattr(space[key], "cache_info")
    ]
    special = [
        r".*\._Cache\.__(contains|getitem)__",
        r".*\.(Change|FailedJob|Item|KeyValue)\.__class_getitem__",
        r".*\.FailedJob",  # It asks for `typing.disjoint_base`, which is newer than the supported Pythons.
    ]
    (tmp_path / "cached").write_text("\n".join([*cached, *special, *(f"{it}.*" for it in ADAPTERS)]))
    (tmp_path / "mypy.ini").write_text(
        "[mypy]\n[mypy-cachelib.*,celery.*,django.*,flask.*,flask_caching.*,kombu.*,limits.*]\n"
        "ignore_missing_imports = True\nfollow_imports = skip\n"
    )
    options = ["--allowlist", "cached", "--ignore-unused-allowlist", "--mypy-config-file", "mypy.ini"]
    done = _mypy("mypy.stubtest", "raft_py", *options, directory=tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr


PROGRAM = """
from typing import Any, TypedDict, assert_type
from raft_py import AsyncQueue, AsyncRaftClient, Cache, Election, Item, Queue, RaftClient, RaftNode, Status
from raft_py import AsyncCache, AsyncStore, Batch
from raft_py.batteries import ReplCounter, ReplDict, ReplList, ReplPriorityQueue, ReplQueue
from raft_py.testing import RaftCluster

class User: ...

def use_batteries(users: ReplDict[str, User], line: ReplList[User], cluster: RaftCluster) -> None:
    assert_type((users.pop("k"), users.pop("k", 0)), tuple[User | None, User | int])
    assert_type(users.setdefault("k", User()), User)
    assert_type((line[0], line[1:]), tuple[User, list[User]])
    assert_type((ReplQueue[User]().get(), ReplPriorityQueue[int]().get(0)), tuple[User | None, int])
    assert_type((ReplCounter[int]().inc(), ReplCounter().get()), tuple[int, Any])
    assert_type(RaftCluster(User).state_machines[0], User)
    assert_type(cluster.state_machines[0], Any)

async def use_models(node: RaftNode, client: AsyncRaftClient) -> None:
    assert_type(node.get("k"), Any)
    assert_type(next(node.items()).value, Any)
    assert_type(Queue(node, "q").get(), Any)
    assert_type(node.item("k"), Item[Any] | None)
    assert_type(node.get("k", model=User), User | None)
    assert_type(await client.get("k", User(), model=User), User)
    assert_type(node.item("k", model=User), Item[User] | None)
    assert_type(dict(node.items(model=User)), dict[str, User])
    assert_type((await anext(client.items(model=User))).value, User)
    assert_type(next(node.watch(model=User)).value, User)
    assert_type(Cache(node, "", model=User).get("k"), User | None)
    assert_type(Election(node, "e").leader(model=User), User | None)
    assert_type(ReplDict[str, User]().get("k"), User | None)
    async with AsyncQueue(node, "q").claim(model=User) as job:
        assert_type(job.value, User)

class Limits(TypedDict):
    cpu: int

def use(node: RaftNode, client: RaftClient) -> int:
    with node as running, client as open_client:
        revision: int = running.set("k", {"a": [1, "x", None]}) + open_client.set("k", b"x", timeout=1.5)
        limits: Limits = {"cpu": 2}
        status: Status = node.status() if running.set("limits", limits) else open_client.status()
        names: list[str] = [member["node_id"] for member in status["members"]] + client.keys()
        Batch().add(node.increment, "n", by=2)
        was_there: bool = node.delete("k")
        return revision + len(names) + was_there + client.increment("n", by=2) + node.delete(prefix="a")

async def use_async(client: AsyncRaftClient) -> list[str]:
    async with client as open_client:
        return await open_client.keys("a")

async def use_any_store(store: AsyncStore) -> int:
    async with await AsyncCache(store, "flags/").start(retry_for=60) as flags:
        return await store.set("n", len(flags))

async def use_awaited_node(node: RaftNode, client: AsyncRaftClient) -> int:
    return await use_any_store(node.aio) + await use_any_store(client)
"""


@pytest.mark.full
@pytest.mark.deadline(600)
def test_mypy_strict_as_a_user_runs_it(tmp_path: Path) -> None:
    (tmp_path / "good.py").write_text(PROGRAM)
    done = _mypy("mypy", "--strict", "--cache-dir=cache", "good.py", SERVICE, directory=tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    wrong = PROGRAM.replace('b"x"', "object()").replace("-> list[str]", "-> list[int]")
    wrong = wrong.replace("by=2", "by=[]")
    (tmp_path / "wrong.py").write_text(wrong)
    done = _mypy("mypy", "--strict", "--cache-dir=cache", "wrong.py", directory=tmp_path)
    assert done.stdout.count("error:") == 4, done.stdout
