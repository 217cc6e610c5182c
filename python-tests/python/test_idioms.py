"""Subscripts, type arguments, dataclasses and pydantic models."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date
from pathlib import Path

import pytest
from pydantic import BaseModel, Field
from raft_harness import TIMEOUT
from raft_harness.python_binding import solo
from raft_py import AsyncRaftClient, BadRequestError, RaftClient
from raft_py.batteries import ReplDict, ReplList


@dataclass
class Point:
    x: int


@dataclass
class Route:
    stops: "list[Point]"
    detour: "Route | None" = None


class User(BaseModel, extra="allow"):
    born: date = Field(alias="birthday", strict=True)
    home: Point
    tags: list[str] = []


ANN = User(birthday=date(1990, 1, 2), home=Point(1)).model_copy(update={"nickname": "A"})
ROUTE = Route([Point(1)], Route([Point(2)]))


@pytest.fixture(scope="module")
def client() -> Iterator[RaftClient]:
    with solo() as node, RaftClient([node.address], timeout=TIMEOUT) as client:
        yield client


def test_subscripts(client: RaftClient) -> None:
    client["k"] = None
    assert "k" in client
    assert client["k"] is None
    del client["k"]
    assert "k" not in client
    with pytest.raises(KeyError):
        client["k"]
    with pytest.raises(KeyError):
        del client["k"]


def test_a_stopped_node_is_true_and_not_iterable() -> None:
    assert solo()
    with pytest.raises(TypeError, match="not iterable"):
        iter(solo())


@pytest.mark.parametrize("value", [ANN, ROUTE])
def test_the_store_takes_models(client: RaftClient, value: User | Route) -> None:
    async def read() -> object:
        async with AsyncRaftClient(client.endpoints, timeout=TIMEOUT) as other:
            return await other.get("model", model=type(value))

    client["model"] = value
    client.set("model", value, if_value=value)
    assert type(client["model"]) is dict
    assert client.get("model", model=type(value)) == asyncio.run(read()) == value
    assert client.get("missing", model=type(value)) is None
    with pytest.raises(ValueError, match="'model' as Point"):
        client.get("model", model=Point)


def test_a_cyclic_dataclass_is_rejected(client: RaftClient) -> None:
    route = Route([])
    route.detour = route
    with pytest.raises(BadRequestError, match="nested deeper"):
        client["cycle"] = route


def test_typed_containers_restore_models_from_snapshot_and_log(tmp_path: Path) -> None:
    class Routes(ReplList[Route]):
        pass

    users, routes = ReplDict[str, User](), Routes()
    assert vars(users) == vars(ReplDict())
    node = solo(data_dir=tmp_path, shared={"users": users, "routes": routes})
    with node:
        users["ann"] = ANN
        users["ann"].tags.append("only in the copy")
        assert users["ann"] == ANN
        node.snapshot()
        routes.append(ROUTE)
    with node:
        users["twin"] = ANN
        routes.append(ROUTE)
        assert users.values() == [ANN, ANN]
        assert users["ann"].model_fields_set == ANN.model_fields_set
        assert routes == [ROUTE, ROUTE]
