"""`@replicated(at=…)`."""

import random
import sys
import threading
import time
from datetime import datetime, timedelta, timezone

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.node_metrics import committed_writes
from raft_harness.ports import free_ports
from raft_harness.python_binding import make_leader, solo
from raft_py import RaftNode, deterministic, latest, replicated
from raft_py._node import timers
from raft_py._objects.timer import NOT_DUE
from raft_py.database import Database
from raft_py.testing import RaftCluster, SimulationError, simulate

PAST = datetime(2020, 1, 1, tzinfo=timezone.utc)
HOUR = 3600
RING_IF_DUE = {"call": "ring", "due": True}


class Bell:
    def __init__(self):
        self.due = None
        self.rings = []

    def next_ring(self):
        return self.due

    def count(self):
        return len(self.rings)

    @replicated
    def arm(self, seconds):
        self.due = deterministic.now() + timedelta(seconds=seconds)

    @replicated(at=next_ring)
    def ring(self):
        self.rings.append(self.note())
        self.due = None

    def note(self):
        return (deterministic.now() - self.due).total_seconds()


class SqlBell(Database):
    tables = "CREATE TABLE alarms (due TEXT); CREATE TABLE rings (delay REAL)"

    def next_ring(self):
        (due,) = self.db.execute("SELECT min(due) FROM alarms").fetchone()
        return due and datetime.fromisoformat(due)

    def count(self):
        return self.db.execute("SELECT count(*) FROM rings").fetchone()[0]

    @replicated
    def arm(self, seconds):
        due = deterministic.now() + timedelta(seconds=seconds)
        self.db.execute("INSERT INTO alarms VALUES (?)", (due.isoformat(),))

    @replicated(at=next_ring)
    def ring(self):
        self.db.execute("INSERT INTO rings VALUES (?)", (self.note(),))
        self.db.execute("DELETE FROM alarms")

    def note(self):
        return (deterministic.now() - self.next_ring()).total_seconds()


def timer_warnings(caplog):
    return [record.getMessage() for record in caplog.records if "The timer" in record.getMessage()]


@pytest.mark.parametrize("workers", [False, pytest.param(True, marks=pytest.mark.full)])
@pytest.mark.parametrize("kind", [Bell, pytest.param(SqlBell, marks=pytest.mark.full)])
def test_a_timer_runs_once_after_its_leader_has_crashed(raft_cluster, tmp_path, kind, workers):
    cluster = raft_cluster(kind, data_dir=tmp_path, workers=workers, request_timeout=TIMEOUT)
    leader = cluster.leader
    cluster.state_machines[leader].arm(0.5)
    cluster.crash(leader)
    eventually(cluster.state_machines[leader - 1].count, "the timer has run")
    cluster.start()
    assert cluster[leader].propose(RING_IF_DUE) == NOT_DUE
    assert [latest(bell).count() for bell in cluster.state_machines] == [1, 1, 1]


@pytest.mark.parametrize("kind", [Bell, SqlBell])
def test_only_the_programs_own_call_runs_early(tmp_path, kind):
    with solo(state_machine=(bell := kind()), data_dir=tmp_path) as node:
        bell.arm(HOUR)
        assert node.propose(RING_IF_DUE) == NOT_DUE
        assert bell.count() == 0
        bell.ring()
        assert bell.count() == 1


@pytest.mark.full
def test_a_timer_is_neither_early_nor_late(timed):
    with solo(state_machine=(bell := Bell())):
        for count, seconds in enumerate([0.3, 0.01, 0.06, 0, 0.2, 1.2], 1):
            time.sleep(0.1)
            bell.arm(seconds)
            eventually(lambda count=count: bell.count() == count, "the timer has run")
    assert min(bell.rings) >= 0
    if timed:
        assert max(bell.rings) < 0.05


@pytest.mark.full
def test_an_override_changes_the_time_or_removes_the_timer():
    class Early(Bell):
        def next_ring(self):
            return self.due and PAST

    class Manual(Bell):
        @replicated
        def ring(self):
            super().ring()

    early = Early()
    manual = Manual()
    with solo(shared={"manual": manual, "early": early}) as node:
        manual.arm(0)
        early.arm(HOUR)
        eventually(early.count, "the override counts")
        assert manual.count() == 0
        node.propose(RING_IF_DUE, on="manual")  # As a leader does after a rollback of this node.
        assert manual.count() == 1


@pytest.mark.full
def test_the_objects_of_a_dictionary_have_their_own_timers():
    bells = {"late": Bell(), "soon": Bell()}
    with solo(state_machine=bells):
        bells["late"].arm(HOUR)
        bells["soon"].arm(0)
        eventually(bells["soon"].count, "the timer has run")
        assert bells["late"].count() == 0


@pytest.mark.full
def test_only_the_leader_reads_the_time_and_only_after_changes(raft_cluster):
    readers = []

    class Watched(Bell):
        def next_ring(self):
            readers.append(self)
            return self.due

    steady = {"election_timeout_min": 2000, "election_timeout_max": 3000}
    cluster = raft_cluster(Watched, request_timeout=TIMEOUT, **steady)
    leader = cluster.leader
    bell = cluster.state_machines[leader]
    readers.clear()
    began = time.monotonic()
    for _ in range(200):
        bell.arm(HOUR)
    time.sleep(1.5)
    assert 0 < len(readers) <= 2 * (20 * (time.monotonic() - began - 1.5) + 3)
    assert set(readers) == {bell}
    before = len(readers), committed_writes(cluster[leader])
    time.sleep(1.5)
    assert (len(readers), committed_writes(cluster[leader])) == before


@pytest.mark.full
def test_a_backlog_is_worked_off_without_pauses(monkeypatch):
    class Backlog:
        def __init__(self):
            self.left = 50

        @replicated(at=lambda self: PAST - timedelta(seconds=self.left) if self.left else None)
        def work(self):
            self.left -= 1

    monkeypatch.setattr(timers, "_MIN_PAUSE_SECONDS", 5)
    monkeypatch.setattr(timers, "_MAX_PAUSE_SECONDS", 5)
    with solo(state_machine=(backlog := Backlog())):
        eventually(lambda: backlog.left == 0, "the backlog is gone")


@pytest.mark.full
def test_a_time_that_stays_is_reported_and_paced(caplog, monkeypatch):
    class Stuck:
        def __init__(self):
            self.calls = 0

        @replicated(at=lambda _: PAST)
        def spin(self):
            self.calls += 1

    monkeypatch.setattr(timers, "_MANY_CALLS", 10)
    began = time.monotonic()
    with solo(state_machine=(stuck := Stuck())):
        (warning,) = eventually(lambda: timer_warnings(caplog), "the node warns")
    assert "Stuck.spin() was called 10 times for one time" in warning
    assert stuck.calls <= 20 * (time.monotonic() - began) + 1


@pytest.mark.full
def test_a_method_that_raises_is_retried_ever_more_slowly(caplog):
    class Failing:
        errors = KeyError

        def __init__(self):
            self.times = []

        @replicated(at=lambda _: PAST)
        def fail(self):
            self.times.append(deterministic.now().timestamp())
            raise KeyError("seat")

    with solo(state_machine=(failing := Failing())):
        eventually(lambda: len(failing.times) >= 3, "it was retried twice")
    first, second, third, *_ = failing.times
    assert second - first > 0.9
    assert third - second > 1.9
    assert timer_warnings(caplog) == ["The timer Failing.fail() raised KeyError: 'seat'"]


@pytest.mark.full
@pytest.mark.parametrize(
    ("name", "at", "problem"),
    [
        ("raises", lambda _: [][0], "raised IndexError"),
        ("naive", lambda _: PAST.replace(tzinfo=None), "returned a naive datetime"),
        ("number", lambda _: 5, "returned the type int"),
        ("clock", lambda _: deterministic.now() + timedelta(hours=1), "reads a clock"),
    ],
)
def test_a_wrong_time_is_reported_and_other_timers_run(caplog, name, at, problem):
    class Wrong(Bell):
        @replicated(at=at)
        def wrong(self):
            self.rings.append("wrong")

    with solo(shared={name: (bell := Wrong())}):
        (warning,) = eventually(lambda: timer_warnings(caplog), "the node warns")
        bell.arm(0)
        eventually(bell.count, "the other timer has run")
    assert f"{name}.wrong() cannot run" in warning
    assert problem in warning
    assert "wrong" not in bell.rings


@pytest.mark.full
def test_a_failing_time_is_reported_again_and_read_without_a_change(caplog, monkeypatch):
    is_repaired = threading.Event()

    class Unreadable(Bell):
        def next_ring(self):
            if self.due and not is_repaired.is_set():
                raise OSError("too many open files")
            return self.due

    monkeypatch.setattr(timers, "_WARNING_SECONDS", 0.5)
    with solo(state_machine=(bell := Unreadable())):
        bell.arm(0)
        eventually(lambda: len(timer_warnings(caplog)) >= 2, "the node warns again")
        is_repaired.set()
        eventually(bell.count, "the timer has run")


@pytest.mark.parametrize("at", ["due", PAST, property(lambda _: PAST), lambda: PAST, lambda _, _seat: PAST])
def test_at_must_be_a_method_without_arguments(at):
    with pytest.raises(TypeError, match="give a plain method that takes only self"):
        replicated(at=at)(lambda _: None)


def test_a_timer_takes_no_arguments():
    with pytest.raises(TypeError, match="is a timer, so it gets no arguments"):
        replicated(at=lambda _: PAST)(lambda _, _seat: None)


@pytest.mark.full
def test_a_new_timer_waits_for_its_version(tmp_path, caplog):
    class Swept(Bell):
        version = 2

        @replicated(since=2, at=lambda self: None if self.rings else PAST)
        def sweep(self):
            self.rings.append("swept")

    with RaftCluster(shared={"bell": Bell}, data_dir=tmp_path, request_timeout=TIMEOUT) as cluster:
        cluster.restart(0, shared={"bell": Swept})
        make_leader(cluster[0], "node_0")
        before = committed_writes(cluster[0])
        time.sleep(1)
        assert committed_writes(cluster[0]) == before
        for position in (1, 2):
            cluster.restart(position, shared={"bell": Swept})
        eventually(cluster.shared[0]["bell"].count, "the timer has run")
        assert [latest(objects["bell"]).rings for objects in cluster.shared] == [["swept"]] * 3
    assert not timer_warnings(caplog)


def timer_threads():
    def runs_timer(frame):
        return frame is not None and (frame.f_code.co_filename == timers.__file__ or runs_timer(frame.f_back))

    return sum(map(runs_timer, sys._current_frames().values()))


@pytest.mark.full
def test_only_a_running_timer_has_a_thread():
    class Plain:
        @replicated
        def call(self):
            pass

    eventually(lambda: timer_threads() == 0, "the timers of other tests have ended")
    with solo(state_machine=(plain := Plain())):
        plain.call()
        assert timer_threads() == 0
    with solo(state_machine=Bell()) as node:
        for _ in range(3):
            node.stop()
            node.start()
        eventually(lambda: timer_threads() == 1, "one thread is left")
    eventually(lambda: timer_threads() == 0, "it has ended")


@pytest.mark.full
def test_a_node_can_be_replaced_while_its_timer_runs(caplog):
    is_running = threading.Event()

    class Slow(Bell):
        def note(self):
            is_running.set()
            time.sleep(1)

    def start(bell):
        return RaftNode(
            "a", port, single=True, ephemeral=True, state_machine=bell, request_timeout=TIMEOUT
        ).start()

    (port,) = free_ports(1)
    start(slow := Slow())
    slow.arm(0)
    assert is_running.wait(TIMEOUT)
    start(Bell()).stop()
    assert "which the program no longer references" in caplog.text


def arm_for_an_hour(_random):
    return {"call": "arm", "args": [HOUR]}


@pytest.mark.parametrize("kind", [Bell, pytest.param(SqlBell, marks=pytest.mark.full)])
def test_a_simulation_reaches_the_time_of_a_timer(kind):
    delays = []

    class Observed(kind):
        def note(self):
            delays.append(super().note())
            return delays[-1]

    simulate(Observed, arm_for_an_hour, seeds=1)
    assert min(delays) == 0


@pytest.mark.full
def test_a_simulation_finds_a_nondeterministic_timer():
    class Random(Bell):
        def note(self):
            return random.random()

    with pytest.raises(SimulationError):
        simulate(Random, arm_for_an_hour, seeds=2)
    with pytest.raises(ValueError, match="rejected every command"):
        simulate(Bell, lambda _: {"call": "typo"}, seeds=1)


@pytest.mark.full
def test_the_time_of_a_simulated_database_never_decreases():
    class Checked(SqlBell):
        tables = f"{SqlBell.tables}; CREATE TABLE clock (time REAL); INSERT INTO clock VALUES (0)"

        def _tick(self):
            now = deterministic.now().timestamp()
            assert self.db.execute("UPDATE clock SET time = ? WHERE time <= ?", (now, now)).rowcount

        @replicated
        def arm(self, seconds):
            self._tick()
            super().arm(seconds)

        def note(self):
            self._tick()

    simulate(Checked, arm_for_an_hour, seeds=1)
