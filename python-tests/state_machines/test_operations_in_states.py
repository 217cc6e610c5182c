"""Every operation of Python, C and HTTP keeps its promises in every state of a node.

The two tables are `states.py` and `operations.py` in raft_harness/state_table. The promises are:

- An operation ends. On an idle host, it ends within its timeout.
- It succeeds if the state serves what it needs, and fails if the state refuses that.
- An error has one of the state's codes, with the right `maybe_happened`.
- A read has every acknowledged write, and a stale read has what the node had applied before the state began.
- After a successful write, the next read at that node has it.
- A successful write is applied once. A failed one is not applied, unless its error says that it may be.
- The other members keep serving, and all replicas are equal once the state has ended.

Calls that are in flight when a state begins keep the same promises.
"""

import itertools
import threading
import time
from dataclasses import dataclass, replace

import pytest
from raft_harness import TIMEOUT, MakeCluster, eventually
from raft_harness.state_table.nodes import (
    REPORTED_ERRORS,
    REQUEST_TIMEOUT,
    CNode,
    HeldCluster,
    PythonNode,
    WorkersNode,
    retry,
)
from raft_harness.state_table.operations import (
    ADMINISTRATIVE,
    IN_FLIGHT,
    REQUESTS,
    SHORT_TIMEOUT,
    STOP,
    TRIGGERS,
    Operation,
)
from raft_harness.state_table.states import (
    BUSY_HOST_ERRORS,
    CONFLICT,
    NOTHING,
    STATES,
    TIMED_OUT,
    TRANSITIONS,
    UNREACHABLE,
    Error,
    State,
)

NODE_CLASSES = {"python": PythonNode, "workers": WorkersNode, "c": CNode}
TARGETS = ("notes", "rows", "store")
# Tags that are written before the state begins, during it, and after it.
BEFORE, DURING, AFTER = "before", "during", "after"
# By how many seconds an operation may exceed its timeouts.
SLACK = 3


@dataclass
class Write:
    target: str
    tag: str
    allowed_counts: tuple[int, ...]


class Checker:
    """Runs operations at a node in a state, and collects the promises that they break."""

    def __init__(self, cluster, state, timed, repeats=True):
        self.cluster = cluster
        self.state = state
        self.timed = timed
        self.repeats = repeats
        """Whether an operation gets a further attempt after an error that a busy host may have caused."""
        self.writes = []
        self.broken = []

    def run_together(self, operations, timeout):
        self.wait_for(self.start(operations, timeout))

    def start(self, operations, timeout):
        """Runs each operation on a thread, which cannot keep the process alive if it hangs."""
        threads = [
            threading.Thread(target=self._check, args=(name, operation, timeout), name=name, daemon=True)
            for name, operation in operations.items()
        ]
        for thread in threads:
            thread.start()
        return threads

    def wait_for(self, threads):
        deadline = time.monotonic() + 2 * TIMEOUT
        for thread in threads:
            thread.join(max(deadline - time.monotonic(), 0))
        self.broken += [f"{thread.name}: it does not end" for thread in threads if thread.is_alive()]

    def _check(self, name, operation, timeout):
        """Runs an operation until it succeeds, or fails as the state allows."""
        expected = () if operation.needs in self.state.serves else self.state.errors
        deadline = time.monotonic() + TIMEOUT
        try:
            for number in itertools.count():
                reported = self._attempt(name, operation, operation.tag or f"{name}-{number}", timeout)
                error = reported and Error(reported.code, reported.maybe_happened)
                print(f"{name}: {error or 'ok'}\n", end="")  # One write for all threads.
                if error is None or error in expected:
                    return
                assert error in BUSY_HOST_ERRORS, f"unexpected {error}: {reported}"
                assert not self.timed, f"unexpected {error} on an idle host: {reported}"
                if not self.repeats:
                    return
                assert time.monotonic() < deadline, f"it keeps failing with {error}: {reported}"
                time.sleep(0.1)
        except Exception as violation:
            self.broken.append(f"{name}: {type(violation).__name__}: {violation}".splitlines()[0])

    def _attempt(self, name, operation, tag, timeout):
        """Runs an operation once, and returns its error, or None."""
        began = time.monotonic()
        error = None
        try:
            result = operation.run(self.cluster.node, tag)
        except REPORTED_ERRORS as reported:
            error = reported
        took = time.monotonic() - began
        if operation.writes:
            counts = (1,) if error is None else (0, 1) if error.maybe_happened else (0,)
            self.writes.append(Write(operation.writes, tag, counts))
        if operation.reads and error is not None and not name.startswith("http."):
            assert not error.maybe_happened, f"a read has an unknown outcome: {error!r}"
        if self.timed:
            self._check_duration(name, operation, timeout, took)
        if error is None:
            self._check_success(operation, tag, result)
        return error

    def _check_duration(self, name, operation, timeout, took):
        limit = operation.requests * timeout + SLACK
        if name in self.state.ignores_timeout_of:
            assert took > limit, "the limitation no longer applies: correct `ignores_timeout_of` of the state"
            limit = REQUEST_TIMEOUT + SLACK
        assert took < limit, f"it took {took:.1f} s"

    def _check_success(self, operation, tag, result):
        assert not operation.needs & self.state.refuses, "it succeeded, although the state refuses it"
        if operation.reads:
            assert BEFORE in result, f"it read {result}"
            if not operation.is_stale and operation.reads in self.state.others_write:
                assert DURING in result, f"it read {result}"
        if operation.then_read:
            try:
                seen = operation.then_read(self.cluster.node)
            except REPORTED_ERRORS:
                return
            assert BEFORE in seen, f"it succeeded, and the next read has only {seen}"
            may_lag = operation.is_read_local and self.state.is_behind
            assert tag in seen or may_lag, f"it succeeded, and the next read has only {seen}"

    def check_writes(self, contents):
        for write in self.writes:
            count = contents[write.target].count(write.tag)
            if count not in write.allowed_counts:
                self.broken.append(f"{write.tag}: applied {count} times, instead of {write.allowed_counts}")


def cells(kinds, quick=None):
    """The parameters for each kind of node in each state that it can meet. All but one are `full`."""
    return [
        pytest.param(kind, name, marks=[] if (kind, name) == quick else [pytest.mark.full])
        for kind in kinds
        for name, state in STATES.items()
        if state.in_c or kind != "c"
    ]


def start_cluster(make_cluster: MakeCluster, kind: str, settings: dict[str, int]) -> HeldCluster:
    """Returns a cluster whose `node` is a follower with a snapshot."""
    cluster = make_cluster(kind=HeldCluster, node_class=NODE_CLASSES[kind], settings=settings).start()
    cluster.make_leader(cluster.other)
    cluster.write(BEFORE, TARGETS)
    cluster.snapshot()
    return cluster


@pytest.fixture
def checker(make_cluster, kind, state_name, timed):
    """A checker whose node has entered the state."""
    state = STATES[state_name]
    if kind == "workers":  # Its reads are queries, and other members can serve what this one refuses.
        errors = (*state.errors, TIMED_OUT, UNREACHABLE, CONFLICT)
        state = replace(state, refuses=NOTHING, errors=errors, is_behind=False)
    cluster = start_cluster(make_cluster, kind, state.settings)
    state.enter(cluster)
    cluster.write(DURING, state.others_write)
    return Checker(cluster, state, timed)


def operations_of(interfaces, table):
    return {f"{it}.{name}": operation for it in interfaces for name, operation in table[it].items()}


def run_operations(checker, interfaces):
    checker.run_together(operations_of(interfaces, REQUESTS), REQUEST_TIMEOUT)
    checker.run_together(operations_of(interfaces, ADMINISTRATIVE), SHORT_TIMEOUT)


def run_operations_while_http_is_blocked(checker, interfaces):
    """No HTTP request gets a response during the state. Each must keep the other promises after it."""
    operations = operations_of(["http"], REQUESTS) | operations_of(["http"], ADMINISTRATIVE)
    blocked = checker.start(operations, REQUEST_TIMEOUT)
    run_operations(checker, [it for it in interfaces if it != "http"])
    ended = [thread.name for thread in blocked if not thread.is_alive()]
    assert not ended, "the limitation no longer applies: correct `blocks_http_in` of the state"
    checker.state = replace(checker.state, refuses=NOTHING)
    checker.timed = False
    checker.cluster.release()
    checker.wait_for(blocked)


def equal_contents(cluster, target):
    """Waits until all replicas have the last write, and returns what they hold."""

    def replicas():
        members = cluster.others(*cluster.removed)
        found = [
            retry(lambda it=node: it.tags(target, "stale"), f"{node} reads {target}") for node in members
        ]
        assert all(AFTER in it and it == found[0] for it in found), found
        return found

    return eventually(replicas, f"the replicas of {target} are equal", interval=0.1)[0]


def end_state_and_check(checker, restart):
    cluster = checker.cluster
    cluster.release()
    if restart:
        cluster.node.restart()
    for node in cluster:
        if node.is_stopping:
            node.restart()
        elif not node.running:
            node.start()
    cluster.write(AFTER, TARGETS)
    checker.check_writes({target: equal_contents(cluster, target) for target in TARGETS})
    if checker.broken:
        pytest.fail("\n".join(checker.broken))


@pytest.mark.deadline(400)
@pytest.mark.parametrize(("kind", "state_name"), cells(NODE_CLASSES, quick=("python", "restoring")))
def test_operations_keep_their_promises(checker, kind):
    interfaces = checker.cluster.node.interfaces
    if kind in checker.state.blocks_http_in:
        run_operations_while_http_is_blocked(checker, interfaces)
    else:
        run_operations(checker, interfaces)
    end_state_and_check(checker, restart=checker.state.needs_restart)


@pytest.mark.deadline(400)
@pytest.mark.parametrize(("kind", "state_name"), cells(["python", "c"]))
def test_a_stop_ends_and_the_node_starts_again(checker):
    checker.state = replace(checker.state, errors=(TIMED_OUT,))
    checker.run_together({"stop": STOP}, SHORT_TIMEOUT)
    end_state_and_check(checker, restart=True)


def start_in_flight(checker: Checker, name: str, operation: Operation) -> threading.Thread:
    """Starts an operation, and returns once its write, if it has one, is committed."""
    node = checker.cluster.node
    last_index = node.status()["last_log_index"]
    (thread,) = checker.start({name: operation}, REQUEST_TIMEOUT)
    if operation.writes:
        eventually(
            lambda: node.status()["commit_index"] > last_index or not thread.is_alive(),
            f"{name} is committed",
        )
    return thread


@pytest.mark.full
@pytest.mark.deadline(400)
@pytest.mark.parametrize("role", ["follower", "leader"])
@pytest.mark.parametrize("state_name", TRANSITIONS)
@pytest.mark.parametrize("kind", NODE_CLASSES)
def test_calls_in_flight_keep_their_promises(
    make_cluster: MakeCluster, kind: str, state_name: str, role: str, timed: bool
) -> None:
    transition = TRANSITIONS[state_name]
    cluster = start_cluster(make_cluster, kind, {})
    if role == "leader":
        cluster.make_leader(cluster.node)
    state = State(transition.begin, serves=NOTHING, errors=transition.errors, others_write=())
    checker = Checker(cluster, state, timed, repeats=False)
    for node in cluster:
        node.set_flags("hold-apply")
    interfaces = cluster.node.interfaces
    calls = {"trigger": TRIGGERS[interfaces[0]]} | operations_of(interfaces, IN_FLIGHT)
    threads = [start_in_flight(checker, name, operation) for name, operation in calls.items()]
    state.enter(cluster)
    if transition.blocks_http:
        checker.wait_for([thread for thread in threads if not thread.name.startswith("http.")])
        checker.timed = False
        cluster.release()
    checker.wait_for(threads)
    end_state_and_check(checker, restart=False)
