"""Nodes compare the effects of commands on their objects to detect divergence, without false positives."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from functools import cached_property
from typing import Any

import pytest
from raft_harness import eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import environment
from raft_py import RaftNode, batteries, replicated
from raft_py._objects.code_fingerprint import CodeFingerprint
from raft_py._objects.divergence import DivergenceDetector
from raft_py._objects.machine_host import MachineHost


@dataclass
class Job:
    name: str
    tags: set[str] = field(default_factory=set)


class Jobs:
    """Typical deterministic code."""

    def __init__(self) -> None:
        self.reads = 0
        self.jobs: dict[Any, Job] = {}
        self.by_tag: dict[Any, set[str]] = {}
        self.seen: set[Any] = set()
        self.price, self.began = Decimal("1.10"), datetime(2026, 1, 2, tzinfo=UTC)

    @replicated
    def add(self, name: str, tags: set[str]) -> int:
        self.jobs[name, 1] = Job(name, set(tags))
        for tag in tags:  # So the order of the dictionary is that of a set.
            self.by_tag.setdefault(tag, set()).add(name)
            self.by_tag.setdefault((tag, 1), set()).add(name)
        self.seen |= {*tags, (name, 2.5), None}
        self.price += 1
        return len(self.jobs)

    @cached_property
    def names(self) -> list[Any]:
        return sorted(self.jobs)


class Own:
    """Its snapshot has another order in each process."""

    def __init__(self) -> None:
        self.members: set[str] = set()

    @replicated
    def join(self, names: set[str]) -> None:
        self.members |= names

    def snapshot(self) -> list[str]:
        return list(self.members)

    def restore(self, state: list[str]) -> None:
        self.members = set(state)


TAGS = {"$set": ["a", "b", "c", "d", "e"]}
CALLS: list[tuple[str, str, list[Any]]] = [
    ("jobs", "add", ["one", TAGS]),
    ("jobs", "add", ["two", {"$set": ["x", "y", "z"]}]),
    ("own", "join", [TAGS]),
    ("counter", "inc", []),
    ("dict", "update", [{"k": {"$set": ["q", "r", "s"]}, "l": {"$dict": [[1, 2], [{"$tuple": [1]}, 3]]}}]),
    ("dict", "pop", ["k"]),
    ("list", "extend", [[TAGS, 2, {"z": 1, "a": 2}]]),
    ("set", "update", [TAGS]),
    ("set", "pop", []),
    ("queue", "put", [TAGS]),
    ("priority", "put", [{"$tuple": [1, "x"]}]),
    ("locks", "_acquire", ["a", "me", 1.5, 9.5]),
    ("locks", "_extend", ["me", 2, 12]),
]


def made() -> MachineHost:
    parts = {
        "jobs": Jobs(),
        "own": Own(),
        "counter": batteries.ReplCounter(),
        "dict": batteries.ReplDict(),
        "list": batteries.ReplList(),
        "set": batteries.ReplSet(),
        "queue": batteries.ReplQueue(),
        "priority": batteries.ReplPriorityQueue(),
        "locks": batteries.ReplLockManager(1.0),
    }
    return compared(parts)


def compared(machine: Any) -> MachineHost:
    host = MachineHost(machine)
    host.detector = DivergenceDetector(host.protocol.owners)
    return host


def call(host: MachineHost, name: str, *arguments: Any, on: str = "") -> bytes:
    command = {"call": name, "args": arguments, **({"on": on} if on else {})}
    return host.apply([(host.index + 1, json.dumps(command).encode())])[0]


def reports(host: MachineHost) -> Iterator[bytes]:
    while host.detector and (report := host.detector.report()):
        yield report


def content(report: bytes) -> dict[str, Any]:
    """Returns the content of a report, without the process that sent it."""
    found = json.loads(report.partition(b"\n")[2])
    return {**found, "program": found["program"][1:]}


def print_reports() -> None:
    """Prints a node's reports. A node that is restarted halfway has restored a snapshot."""
    host: Any = made()
    found = []
    for number, (on, name, arguments) in enumerate(CALLS * 2):
        if sys.argv[1] == "n1" and number == len(CALLS):
            state, host = host.snapshot(), made()
            host.restore(state)
        call(host, name, *arguments, on=on)
        host.machine["jobs"].reads += len(host.machine["jobs"].names)
        found += [content(report) for report in reports(host)]
    print(json.dumps(found))


def test_equal_objects_look_equal_in_every_process() -> None:
    program = "import state_machines.test_divergence_detection as test; test.print_reports()"
    processes = [
        subprocess.Popen(
            [sys.executable, "-c", program, name],
            env={**environment(), "PYTHONHASHSEED": str(seed)},
            stdout=subprocess.PIPE,
        )
        for seed, name in enumerate(["n0", "n1", "n2"], 1)
    ]
    told = [json.loads(process.communicate(timeout=60)[0]) for process in processes]
    assert len(told[0]) > len(CALLS)
    assert "own" not in str(told[0]), "its snapshots cannot be compared"
    assert told[2] == told[0]
    restored = {report["index"]: report for report in told[1]}
    assert len(restored) >= len(told[0])
    for report in told[0]:
        assert restored[report["index"]] == report


class Careless:
    def __init__(self, me: str = "") -> None:
        self.me, self.last, self.count = me, 0, 0

    @replicated
    def ran(self) -> None:
        self.last = time.perf_counter_ns()

    @replicated
    def count_up(self) -> None:
        self.count += 1

    @replicated
    def noop(self) -> None:
        pass


@pytest.mark.parametrize("command", [b'{"call":"ran"}', b'{"call":"ran","wait":true}'])
def test_a_method_that_stores_the_time_is_noticed(command: bytes) -> None:
    nodes = [compared(Careless()) for _ in range(3)]
    for node in nodes:
        node.apply([(1, b'{"call":"count_up"}'), (2, command)])
    told = list(reports(nodes[0]))
    assert told[0].startswith(b"compare Careless.last after ran() at log index 2\n"), told
    answers = [[node.apply([(node.index + 1, report)])[0] for report in told] for node in nodes]
    assert len({answer[0] for answer in answers}) == 3
    assert len({answer[1] for answer in answers}) == 1, "count_up does the same everywhere"
    assert b"Careless.last" in answers[1][0]


def test_a_node_that_differed_before_continues() -> None:
    """Programs keep the name of the node in the object, or count what is read. That was never compared."""
    nodes = [compared(Careless(name)) for name in ("n0", "n1")]
    for node in nodes:
        call(node, "ran")
    (report,) = reports(nodes[0])
    assert nodes[0].apply([(2, report)]) == nodes[1].apply([(2, report)])


def test_objects_that_were_filled_differently_are_in_the_log(caplog: pytest.LogCaptureFixture) -> None:
    nodes: list[Any] = [compared({"users": batteries.ReplDict()}) for _ in range(2)]
    for number, node in enumerate(nodes):
        node.machine["users"]._data["host"] = number
        call(node, "set", "ann", 1, on="users")
        call(node, "set", "ann", 2, on="users")
    for report in reports(nodes[0]):
        assert nodes[0].apply([(9, report)]) == nodes[1].apply([(9, report)])
    eventually(lambda: any("users._data" in text for text in caplog.messages), "it is logged")
    (message,) = [text for text in caplog.messages if "users._data" in text]
    assert "users._data differs between the nodes" in message
    assert "before its node had started" in message


def from_elsewhere(report: bytes, **other: str) -> bytes:
    """Returns the same report from another process, perhaps with other code."""
    head, _, text = report.partition(b"\n")
    found = json.loads(text)
    program = CodeFingerprint(*found["program"])._replace(process="elsewhere", **other)
    return head + b"\n" + json.dumps({**found, "program": program}).encode()


def test_a_difference_between_processes_stops_nobody_and_is_named() -> None:
    first, second, updated = compared(Careless()), compared(Careless()), compared(Careless())
    for node in (first, second, updated):
        call(node, "ran")
    (report,) = reports(first)
    expected = MachineHost(Careless()).apply([(2, report)])
    assert second.apply([(2, from_elsewhere(report))]) == expected
    assert second.complaint == "Careless.last differs between the nodes since ran() at log index 1"
    for other in ("", "other code"):
        assert updated.apply([(2, from_elsewhere(report, files=other))]) == expected
        assert updated.complaint is None, "the nodes may be in a rolling restart"


def serve(name: str, *ports: str) -> None:
    """Runs a node of a program that stores the time, until it reports that the replicas have diverged."""
    peers = {f"n{n}": f"127.0.0.1:{port}" for n, port in enumerate(ports)}
    careless, port = Careless(), int(peers[name].rpartition(":")[2])
    with RaftNode(
        name, port, peers=peers, ephemeral=True, state_machine=careless, request_timeout=20
    ) as node:
        # Only the first calls are compared, and a node learns nothing from its own reports. So each node
        # makes one such call. The next one sends the report if the response preceded the local apply.
        careless.ran()
        careless.noop()

        def differs() -> bool:
            return "copies_differ" in [reason["code"] for reason in node.explain()["reasons"]]

        eventually(differs, "why names it", 20)
        print(node.status().get("failed"), flush=True)
        sys.stdin.read()  # The others need this node for their calls.


def test_processes_continue_and_why_names_the_difference() -> None:
    ports = list(map(str, free_ports(3)))
    program = "import state_machines.test_divergence_detection as test, sys; test.serve(*sys.argv[1:])"
    processes = [
        subprocess.Popen(
            [sys.executable, "-c", program, f"n{n}", *ports],
            env=environment(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        for n in range(3)
    ]
    try:
        assert [process.stdout and process.stdout.readline() for process in processes] == ["None\n"] * 3
    finally:
        for process in processes:
            process.kill()
            process.communicate()


def test_what_a_reader_changes_meanwhile_is_no_difference() -> None:
    nodes = [compared(Careless()) for _ in range(2)]
    for node in nodes:
        assert node.detector is not None
        read = {} if node is nodes[0] else {"Careless.reads": "1"}
        node.detector.remember(1, "count_up()", {}, {"Careless.count": "1", **read})
    (report,) = reports(nodes[0])
    assert nodes[0].apply([(2, report)]) == nodes[1].apply([(2, report)])
    assert nodes[1].complaint is None


def redefine(is_new: bool) -> type:
    """Defines classes again, as notebooks and tests do."""
    new: list[Any] = [("priority", int, 0)] if is_new else []
    item = make_dataclass("Item", [("id", int), *new])

    class Items:
        types = (item,)

        def __init__(self) -> None:
            self.items: list[Any] = []

        @replicated
        def add(self) -> None:
            self.items.append(item(1))

    return Items


def test_classes_that_were_defined_again_are_not_compared() -> None:
    nodes = [compared(redefine(is_new)()) for is_new in (False, True)]
    for node in nodes:
        call(node, "add")
    (report,) = reports(nodes[0])
    assert nodes[0].apply([(2, report)]) == nodes[1].apply([(2, report)])
    assert nodes[1].complaint is None


def test_who_does_not_differ_answers_as_a_release_without_reports() -> None:
    first, second, restored, released = compared(Jobs()), compared(Jobs()), made(), MachineHost(Jobs())
    other_code = compared(Careless())
    for host in (first, second, released):
        call(host, "add", "one", TAGS)
    call(other_code, "ran")
    (report,) = reports(first)
    hosts = (first, second, restored, released, other_code)
    answers = {host.apply([(host.index + 1, report)])[0] for host in hosts}
    assert len(answers) == 1
    with pytest.raises(ValueError, match="the command cannot be read: it is not JSON in UTF-8"):
        first.protocol.decode_result(answers.pop())


def test_no_client_can_stop_a_node_with_half_a_report() -> None:
    host, released = compared(Careless()), MachineHost(Careless())
    call(host, "ran")
    (report,) = reports(host)
    head, _, content = report.partition(b"\n")
    broken = [{}, [], 5, {"index": []}, {"index": 1, "program": "x"}, {**json.loads(content), "before": 5}]
    for text in [head, report[:-5], *(head + b"\n" + json.dumps(part).encode() for part in broken)]:
        assert host.apply([(9, text)]) == released.apply([(9, text)])


def test_an_object_of_this_process_is_not_in_a_file() -> None:
    space: dict[str, Any] = {"replicated": replicated, "__name__": "typed in"}
    exec("class Typed:\n x = 0\n @replicated\n def add(self): self.x = id(self)", space)
    nodes = [compared(space["Typed"]()) for _ in range(2)]
    for node in nodes:
        call(node, "add")
    (report,) = reports(nodes[0])
    assert nodes[0].apply([(2, report)]) != nodes[1].apply([(2, report)])
