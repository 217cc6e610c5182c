"""Large in-memory objects: small writes stay small, other threads run, and results have a limit."""

import json
import signal
import threading
from collections import defaultdict
from dataclasses import dataclass

import pytest
from raft_harness import eventually
from raft_py import BadRequestError, TooLargeError, batteries, replicated
from raft_py._objects import machine_host
from raft_py._objects.class_registry import ClassRegistry
from raft_py._objects.collections_codec import CollectionsCodec
from raft_py._objects.machine_host import MachineHost

CODEC = CollectionsCodec(ClassRegistry([]))


@dataclass
class Record:
    """Counts how often it is encoded."""

    text: str
    reads = 0

    def __getattribute__(self, name):
        Record.reads += name == "text"
        return object.__getattribute__(self, name)


class Archive:
    def __init__(self):
        self.records, self.visits = [], 0

    @replicated
    def load(self, count):
        self.records = [Record("x" * 1000) for _ in range(count)]

    @replicated
    def visit(self, by=1):
        self.visits += by
        return self.visits

    def repeat(self, count):
        return ["x" * 1000] * count


def call(host, name, *arguments, **more):
    command = json.dumps({"call": name, "args": arguments, **more}).encode()
    return host.protocol.decode_result(host.apply([(host.index + 1, command)])[0])


@pytest.mark.parametrize("before", [0, 20])
def test_small_writes_read_a_fixed_part_of_the_state(before):
    host = MachineHost(Archive())
    for _ in range(before):
        call(host, "visit")
    call(host, "load", 20_000)
    Record.reads = 0
    for _ in range(300):
        call(host, "visit")
    assert Record.reads < 1100


def test_a_state_that_has_shrunk_is_checked_again_after_a_snapshot(caplog):
    host = MachineHost(archive := Archive(), "shrunk")
    call(host, "load", 2000)
    call(host, "load", 1)
    host.snapshot()
    archive.records.append(object())
    call(host, "visit")
    eventually(lambda: "No snapshot can contain shrunk" in caplog.text, "it warns")


def test_a_resolved_method_is_checked_for_other_arguments():
    host = MachineHost(Archive())
    for _ in range(40):
        call(host, "visit", named={"by": 2})
        call(host, "visit", 1)
    for wrong in (
        {"args": [1, 2]},
        {"named": {"to": 2}},
        {"named": [1]},
        {"args": {"$tuple": [1]}},
        {"on": "x"},
    ):
        with pytest.raises(BadRequestError):
            call(host, "visit", **wrong)
    assert call(host, "visit", 1, wait=True) == {"index": host.index, "answer": 121}


WORK = {
    "encode": lambda value, _: CODEC.encode(value, "it"),
    "decode": lambda _, data: CODEC.decode(data),
    "copy": lambda value, _: batteries._copy(value),
}


@pytest.mark.skipif(not hasattr(signal, "setitimer"), reason="needs a timer signal")
@pytest.mark.parametrize("work", WORK)
def test_the_interpreter_gets_control_during_long_work(work):
    """It runs signal handlers at the points where it also switches threads."""
    handled = []
    # The handler stays installed, because a signal that another thread receives late would end the process.
    signal.signal(signal.SIGVTALRM, lambda *_: handled.append(None))
    try:
        # Without such points, the signals of a whole call count as one.
        for size in (20_000, 200_000, 2_000_000):
            value, data = [[0]] * size, b"[%b0]" % (b"0,0," * size)
            signal.setitimer(signal.ITIMER_VIRTUAL, 0.001, 0.001)
            WORK[work](value, data)
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
            if len(handled) >= 4:
                return
            handled.clear()
        pytest.fail("no handler ran during the call")
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)


def test_a_dictionary_that_grows_while_it_is_encoded_raises():
    codec, growing = CollectionsCodec(ClassRegistry([])), {"a": 1j, "b": 2}
    codec.write_as(complex, lambda _: growing.setdefault("c", 3))
    with pytest.raises(RuntimeError, match="changed size"):
        codec.encode(growing, "it")


def tree():
    return defaultdict(tree)


def test_endless_values_do_not_overflow_the_stack_of_a_nodes_thread():
    endless, errors = [], []
    endless.append(endless)

    def run():
        for work in (lambda: CODEC.encode(tree(), "it"), lambda: batteries._copy(endless)):
            with pytest.raises((TypeError, RecursionError), match="contains itself") as raised:
                work()
            errors.append(raised)

    before = threading.stack_size(2 << 20)
    try:
        (thread := threading.Thread(target=run)).start()
    finally:
        threading.stack_size(before)
    thread.join()
    assert len(errors) == 2


def test_a_result_above_the_limit_is_refused(monkeypatch):
    monkeypatch.setattr(machine_host, "MAX_QUERY_RESULT_BYTES", 100_000)
    host = MachineHost(Archive())

    def repeat(count):
        return host.protocol.decode_result(host.query(b'{"call":"repeat","args":[%d]}' % count))

    assert len(repeat(99)) == 99
    with pytest.raises(TooLargeError, match="read it in pages"):
        repeat(5_000_000)
