"""A dataclass gets another field, loses one, or has attributes that it does not declare."""

import json
import uuid
from collections import Counter
from dataclasses import dataclass, field, make_dataclass
from datetime import date
from functools import cached_property, partial
from pathlib import Path
from typing import Annotated, Any

import pydantic
import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import solo
from raft_py import FailedError, RaftNode, replicated
from raft_py._objects.machine_host import MachineFailure, MachineHost
from raft_py.testing import SimulationError, simulate


@dataclass
class Job:
    id: int
    state: str = "waiting"


class Jobs:
    """Commands and results contain the dataclass, too."""

    types: Any = (Job,)
    version = 1

    def __init__(self) -> None:
        self.jobs: dict[int, Any] = {}

    @replicated
    def add(self, job: Any) -> Any:
        self.jobs[job.id] = job
        return job


def with_priority() -> Any:
    """Defines the next version of both classes."""

    @dataclass
    class Job:
        id: int
        state: str = "waiting"
        priority: int = field(default=0, metadata={"raft_py": "added"})

    class Later(Jobs):
        name = "Jobs"
        types, version = (Job,), 2

        @replicated(since=2)
        def raise_priority(self, id: int) -> Any:  # noqa: A002
            self.jobs[id].priority += 1
            return self.jobs[id]

    return Later


def _runs_version_2(node: RaftNode) -> bool:
    return node.status()["state_machine"]["version"] == 2


@pytest.mark.full
def test_a_field_is_added_in_a_rolling_restart(tmp_path: Path) -> None:
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(free_ports(3))}
    machines: dict[str, Any] = {}

    def start(name: str, kind: Any) -> RaftNode:
        machines[name] = kind()
        port = int(peers[name].rpartition(":")[2])
        settings: dict[str, Any] = {"election_timeout_min": 500, "election_timeout_max": 1000}
        settings |= {"peers": peers, "data_dir": tmp_path / name, "request_timeout": 20}
        return RaftNode(name, port, state_machine=machines[name], **settings).start()

    def use() -> None:
        for number, machine in enumerate(machines.values()):
            job = machine.types[0](number)
            assert machine.add(job) == job

    later = with_priority()
    nodes = {name: start(name, Jobs) for name in peers}
    try:
        use()
        # The first upgraded node is downgraded again, with a snapshot written by the new code.
        for name, kind in [("n0", later), ("n0", Jobs), ("n0", later), ("n1", later), ("n2", later)]:
            nodes[name].stop()
            nodes[name] = start(name, kind)
            use()
            nodes[name].snapshot()
        eventually(partial(_runs_version_2, nodes["n0"]), "version 2 runs")
        assert machines["n0"].raise_priority(2).priority == 1
        use()
        for node in nodes.values():
            assert "failed" not in node.status()
            assert "copies_differ" not in [reason["code"] for reason in node.explain()["reasons"]]
    finally:
        for node in nodes.values():
            node.stop()


def test_a_field_that_was_added_is_written_once_it_has_another_value() -> None:
    kind = with_priority()
    job = kind.types[0]
    encode = MachineHost(kind()).protocol.codec.encode
    assert encode(job(1), "it") == MachineHost(Jobs()).protocol.codec.encode(Job(1), "it")
    for value in (1, False, 0.0, None):
        text = encode(job(1, priority=value), "it")
        assert json.loads(text)["$Job"]["priority"] == value


@dataclass
class Reduced:
    id: int


@dataclass
class Extended:
    id: int
    state: str
    owner: str


def test_a_snapshot_that_cannot_be_read_names_the_field_and_the_data_directory(tmp_path: Path) -> None:
    first = Jobs()
    with solo(state_machine=first, data_dir=tmp_path) as node:
        first.add(Job(1))
        node.snapshot()
    changed = type("Job", (Extended,), {})
    machine = type("Jobs", (Jobs,), {"types": (changed,)})()
    with (
        RaftNode("solo", node.port, peers=node.peers, data_dir=tmp_path, state_machine=machine) as again,
        pytest.raises(FailedError, match=r"Job\.owner has no default value") as raised,
    ):
        again.propose({"call": "add", "args": [1]}, timeout=TIMEOUT)
    assert f"delete its data directory (here {tmp_path})" in str(raised.value)


def restored(snapshot: bytes, job: type) -> MachineHost:
    host = MachineHost(type("Jobs", (Jobs,), {"types": (job,)})())
    host.restore(snapshot)
    return host


def model(**fields: Any) -> type:
    return pydantic.create_model("Task", id=int, **fields)


def codec_of(job: type) -> Any:
    return MachineHost(type("Jobs", (Jobs,), {"types": (job,)})()).protocol.codec


def marked_model() -> type:
    tags = Annotated[list, "raft_py:added"], pydantic.Field(default_factory=list)
    return model(state=(str, "waiting"), burst=(Annotated[int, "raft_py:added"], 0), tags=tags)


def test_a_model_whose_added_fields_are_unset_is_encoded_as_before_them() -> None:
    old, new = model(state=(str, "waiting")), marked_model()
    for given in ({"id": 1}, {"id": 1, "state": "waiting"}):
        text = codec_of(old).encode(old(**given), "it")
        assert codec_of(new).encode(new(**given), "it") == text
        assert codec_of(new).decode(text).model_dump(exclude_unset=True) == given
    assert "raft_py" not in json.dumps(new.model_json_schema())


def test_an_added_field_of_a_model_keeps_its_value_and_whether_it_is_set() -> None:
    kind = marked_model()
    edited = kind(id=1)
    edited.tags.append("x")
    for task in (kind(id=1), kind(id=1, burst=0, tags=[]), kind(id=1, burst=2), edited):
        decoded = codec_of(kind).decode(codec_of(kind).encode(task, "it"))
        assert (decoded.model_dump(), decoded.model_fields_set) == (task.model_dump(), task.model_fields_set)


def test_an_unmarked_field_of_a_model_is_always_encoded() -> None:
    kind = model(burst=(int, 0))
    assert codec_of(kind).encode(kind(id=1), "it") == b'{"$Task":{"id":1,"burst":0,"_unset":["burst"]}}'


def test_an_omitted_field_of_a_model_stays_shared_in_a_snapshot() -> None:
    kind = marked_model()
    host = MachineHost(type("Jobs", (Jobs,), {"types": (kind,)})())
    host.level_raised(6)
    task = kind(id=1)
    host.machine.jobs = {"task": task, "tags": task.tags}
    jobs = restored(host.snapshot(), kind).machine.jobs
    assert jobs["task"].tags is jobs["tags"]


# The first job shares its list with the second.
STORED = (
    b'{"state":[[1,1,6],{"jobs":{"a":{"$Task":{"id":1,"tags":["x"]}},"b":{"$Task":{"id":2,"tags":["x"]}}}}],'
    b'"shared":[[[0,"jobs","b","tags"],[0,"jobs","a","tags"]]]}'
)


@pytest.mark.parametrize(
    "job",
    [
        make_dataclass("Task", ["id"]),
        make_dataclass("Task", ["id"], namespace={"tags": property(lambda _: "computed")}),
        model(),
    ],
)
def test_a_removed_field_is_kept_until_it_is_deleted(job: type) -> None:
    host = restored(STORED, job)
    first, second = host.machine.jobs.values()
    assert vars(first)["tags"] is vars(second)["tags"]
    assert host.snapshot() == STORED
    assert host.protocol.result_codec.encode(first, "it") == b'{"$Task":{"id":1}}'
    del vars(first)["tags"], vars(second)["tags"]
    assert b"tags" not in host.snapshot()


@pytest.mark.parametrize("members", [{"__slots__": ("id",)}, {"tags": lambda _: "a method"}])
def test_a_removed_field_that_cannot_stay_an_attribute_is_not_dropped(members: dict[str, Any]) -> None:
    job = dataclass(type("Task", (), {"__annotations__": {"id": int}, **members}))
    with pytest.raises(MachineFailure, match="Task has no field 'tags', and the data does"):
        restored(STORED, job)


def with_factory(factory: Any, is_model: bool) -> type:
    if is_model:
        return model(tags=list, new=(Any, pydantic.Field(default_factory=factory)))
    return make_dataclass("Task", ["id", "tags", ("new", Any, field(default_factory=factory))])


@pytest.mark.parametrize("is_model", [False, True])
@pytest.mark.parametrize("factory", [Counter, int, lambda: {"a": 1}, lambda: Reduced(1)])
def test_a_new_field_takes_a_constant_from_its_factory(factory: Any, is_model: bool) -> None:
    host = restored(STORED, with_factory(factory, is_model))
    assert [job.new for job in host.machine.jobs.values()] == [factory()] * 2
    (result,) = host.apply([(2, b'{"call":"add","args":[{"$Task":{"id":3,"tags":[]}}]}')])
    assert b"the command cannot be read" in result, "earlier releases refuse it"


@pytest.mark.parametrize("is_model", [False, True])
@pytest.mark.parametrize("factory", [uuid.uuid4, date.today, lambda: [uuid.uuid4()]])
def test_a_new_field_takes_no_id_or_time(factory: Any, is_model: bool) -> None:
    with pytest.raises(MachineFailure, match=r"Task\.new is new, and its default_factory may differ"):
        restored(STORED, with_factory(factory, is_model))


@pytest.mark.full
def test_a_command_that_the_changed_class_cannot_read_is_in_the_log(
    caplog: pytest.LogCaptureFixture,
) -> None:
    host = MachineHost(type("Jobs", (Jobs,), {"types": (type("Job", (Reduced,), {}),)})())
    text = b'{"call":"add","args":[{"$Job":{"id":1,"state":"waiting"}}]}'
    answer = host.apply([(5, text)])[0]
    assert answer.endswith(
        b'the command cannot be read: {\\"$Job\\": \xe2\x80\xa6} has a content that is not valid"]}}'
    )
    eventually(lambda: "log index 5 has no effect: Job has no field 'state'" in caplog.text, "it is logged")


@dataclass
class Noted:
    id: int

    @cached_property
    def name(self) -> str:
        return f"job {self.id}"


class Notes:
    types = (Noted,)

    def __init__(self) -> None:
        self.noted = Noted(1)

    @replicated
    def read(self) -> str:
        return self.noted.name

    @replicated
    def note(self) -> None:
        self.noted.note = "paid"  # type: ignore[attr-defined]


def test_an_undeclared_attribute_is_named_once(caplog: pytest.LogCaptureFixture) -> None:
    host = MachineHost(Notes())
    for index, name in enumerate(["read", "note", "note"], 1):
        host.apply([(index, json.dumps({"call": name}).encode())])
        host.snapshot()
    (message,) = eventually(lambda: [text for text in caplog.messages if "Noted" in text], "it is logged")
    assert "the attribute note, which the dataclass Noted does not declare" in message


@pytest.mark.full
def test_simulations_refuse_undeclared_attributes() -> None:
    simulate(Notes, lambda _: {"call": "read"}, seeds=2)
    with pytest.raises(SimulationError, match="noted'] has the attribute note, which the dataclass Noted"):
        simulate(Notes, lambda _: {"call": "note"}, seeds=2)
