"""The states of a node: how to enter each, what the node serves and refuses in it, and with which errors."""

import enum
import os
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from raft_harness.state_table.nodes import HeldCluster, retry
from raft_harness.state_table.objects import MISSED, TRIGGER
from raft_harness.waiting import eventually


class Service(enum.Flag):
    """What an operation needs of its node."""

    STATUS = enum.auto()
    READINESS = enum.auto()
    WRITES = enum.auto()  # Of the store, as are the next two.
    READS = enum.auto()
    STALE_READS = enum.auto()
    NOTES = enum.auto()
    ROWS = enum.auto()
    ADMINISTRATION = enum.auto()


STATUS, READINESS, WRITES, READS, STALE_READS, NOTES, ROWS, ADMINISTRATION = Service
NOTHING = Service(0)
EVERYTHING = ~NOTHING
STORE = WRITES | READS | STALE_READS


class Error(NamedTuple):
    code: str
    maybe_happened: bool


NO_LEADER = Error("no_leader", maybe_happened=False)
TIMED_OUT = Error("timeout", maybe_happened=False)
OUTCOME_UNKNOWN = Error("outcome_unknown", maybe_happened=True)
# HTTP's 504, which does not tell the previous two apart.
GATEWAY_TIMEOUT = Error("timeout", maybe_happened=True)
TIMEOUTS = (TIMED_OUT, OUTCOME_UNKNOWN, GATEWAY_TIMEOUT)
CONFLICT = Error("conflict", maybe_happened=False)
FAILED = Error("failed", maybe_happened=False)
FAILED_MEANWHILE = Error("failed", maybe_happened=True)
SHUTTING_DOWN = Error("shutting_down", maybe_happened=False)
STOPPED_MEANWHILE = Error("shutting_down", maybe_happened=True)
UNREACHABLE = Error("unreachable", maybe_happened=False)
DISCONNECTED = Error("unreachable", maybe_happened=True)
STOP_ERRORS = (SHUTTING_DOWN, STOPPED_MEANWHILE, UNREACHABLE, DISCONNECTED, *TIMEOUTS)
# A busy host can cause these in any state. A transfer that takes too long is aborted with a conflict.
BUSY_HOST_ERRORS = (NO_LEADER, UNREACHABLE, CONFLICT, *TIMEOUTS)


@dataclass(frozen=True)
class State:
    enter: Callable
    """Gets the cluster, and returns once its `node` is in the state."""
    serves: Service
    """An operation that needs only these must succeed. Any other may fail."""
    refuses: Service = NOTHING
    """An operation that needs one of these must fail."""
    errors: tuple[Error, ...] = ()
    """How an operation may fail, if it need not succeed."""
    others_write: tuple[str, ...] = ("notes", "rows", "store")
    """What the other members must still be able to write."""
    is_behind: bool = False
    """Whether a Python call may return before the node has applied it, after the documented 5 seconds."""
    needs_restart: bool = False
    """Whether the node must be restarted to leave the state."""
    blocks_http_in: tuple[str, ...] = ()
    """A known limitation: in these languages, the node responds to no HTTP request until the state ends."""
    ignores_timeout_of: tuple[str, ...] = ()
    """A known limitation: these operations wait for the node's request timeout, instead of their own."""
    in_c: bool = True
    """Whether a C program can meet the state."""
    settings: dict = field(default_factory=dict)
    """Those of all three nodes."""


def wait_until_held(cluster):
    eventually(cluster.node.is_held, f"{cluster.node} is held")


def restart_with(flag):
    def enter(cluster):
        cluster.node.restart(flag)
        wait_until_held(cluster)

    return enter


def trigger_with(*flags):
    def enter(cluster):
        cluster.node.set_flags(*flags)
        cluster.add("notes", TRIGGER)
        wait_until_held(cluster)

    return enter


def apply_at_node(cluster, on, tag):
    cluster.add(on, tag)
    retry(lambda: cluster.node.tags(on), f"{cluster.node} has applied the command")


def replay(cluster):
    apply_at_node(cluster, "notes", TRIGGER)
    cluster.node.restart("hold-apply")
    wait_until_held(cluster)


def install_snapshot(cluster):
    def set_large_value():
        headers = {"Content-Type": "application/octet-stream"}
        cluster.other.request("PUT", "/api/raw/large", os.urandom(1 << 20), headers)

    cluster.node.stop()
    cluster.add("notes", MISSED)
    # The others keep two snapshots, and `history_mib` of log before those.
    for _ in range(3):
        for _ in range(5):
            retry(set_large_value, "the log grows")
        cluster.snapshot()
    cluster.node.set_flags("hold-install")
    cluster.node.start()
    wait_until_held(cluster)


def lose_quorum(cluster):
    for node in cluster.others(cluster.node):
        node.stop()


def begin_stop(cluster):
    # With over 4 MiB on disk, no snapshot follows a pause in the commands, so only the stop is held.
    cluster.add("rows", "large", 5 << 20)
    cluster.snapshot()
    # A stop saves only what has changed: it is held in the rows in C, and in the notes in Python.
    for on in ("rows", "notes"):
        apply_at_node(cluster, on, "unsaved")
    cluster.node.set_flags("hold-save")
    cluster.node.begin_stop()
    wait_until_held(cluster)


def migrate(cluster):
    for node in cluster:
        node.stop()
    cluster.version = 2
    for node in cluster:
        node.set_flags("hold-migrate")
        node.start()
    # Only the leader runs the migration of a Database.
    cluster.node = eventually(lambda: next((it for it in cluster if it.is_held()), None), "a node migrates")


def fill_disk(cluster):
    cluster.node.restart("limit-disk")
    cluster.add("rows", "large", 1 << 20)
    eventually(lambda: "disk_full" in str(cluster.node.status()), f"{cluster.node} waits for space")


def join_through_stopped_member(cluster: HeldCluster) -> None:
    stopped = cluster.node
    stopped.stop()
    cluster.node = cluster.new_node()
    cluster.node.join = stopped.address
    cluster.node.start()


def remove(cluster: HeldCluster) -> None:
    node = cluster.node

    def remove_if_member() -> None:
        if node.node_id in cluster.other.member_roles():  # An attempt that timed out may have removed it.
            cluster.other.request("DELETE", f"/api/members/{node.node_id}")

    retry(remove_if_member, f"{node} is removed")
    cluster.removed.append(node)
    eventually(lambda: "removed" in node.problem_codes(), f"{node} knows that it was removed")


def starting(flag):
    # A privileged request waits for the stored tokens before its `timeout_ms` is read.
    return State(
        restart_with(flag),
        serves=STATUS | WRITES,
        refuses=READINESS | READS,
        errors=TIMEOUTS,
        ignores_timeout_of=("http.backup",),
    )


def with_failed_object(flag: str) -> State:
    # A backup gets a conflict, because the node can take no snapshot.
    return State(trigger_with("fail-apply", flag), serves=STATUS | STORE | ROWS, errors=(FAILED, CONFLICT))


WITHOUT_SNAPSHOTS = {"snapshot_mib": 0}

STATES = {
    "healthy": State(lambda _: None, serves=EVERYTHING),
    "restoring": starting("hold-restore"),
    "opening": starting("hold-open"),
    "replaying": State(
        replay,
        serves=STATUS | STORE | ROWS,
        refuses=READINESS,
        errors=(TIMED_OUT, GATEWAY_TIMEOUT),
        is_behind=True,
        settings=WITHOUT_SNAPSHOTS,
    ),
    # The event loop waits for the restore.
    "installing": State(
        install_snapshot, serves=NOTHING, refuses=READS, errors=TIMEOUTS, blocks_http_in=("python", "c")
    ),
    "blocked": State(
        trigger_with("hold-apply"),
        serves=STATUS | STORE | ROWS,
        errors=(TIMED_OUT, GATEWAY_TIMEOUT),
        is_behind=True,
    ),
    "halted": with_failed_object("fail-restore"),
    "healing": with_failed_object("hold-restore"),
    "no_quorum": State(
        lose_quorum,
        serves=STATUS | STALE_READS,
        refuses=READINESS | WRITES | READS,
        errors=(NO_LEADER, DISCONNECTED, *TIMEOUTS),
        others_write=(),
    ),
    # In C, it is held in the last save of a state on disk, for which the event loop waits with an open port.
    "stopping": State(
        begin_stop,
        serves=NOTHING,
        refuses=READINESS | WRITES,
        errors=STOP_ERRORS,
        needs_restart=True,
        blocks_http_in=("c",),
    ),
    "migrating": State(
        migrate, serves=STATUS | STORE | NOTES, errors=TIMEOUTS, others_write=("notes", "store")
    ),
    "disk_full": State(
        fill_disk,
        serves=STATUS | STORE | NOTES,
        errors=(TIMED_OUT, GATEWAY_TIMEOUT),
        is_behind=True,
        needs_restart=True,
        in_c=False,
    ),
    "joining": State(
        join_through_stopped_member, serves=STATUS, refuses=READINESS | STORE, errors=(NO_LEADER,)
    ),
    "removed": State(remove, serves=STATUS, refuses=READINESS | STORE, errors=(NO_LEADER,)),
}


@dataclass(frozen=True)
class Transition:
    """The beginning of a state, while calls wait for `notes`, which all members hold at TRIGGER."""

    begin: Callable[[HeldCluster], None]
    errors: tuple[Error, ...]
    """How those calls may fail."""
    blocks_http: bool = False
    """A known limitation: the node responds to no HTTP request until `notes` is released."""


def fail_trigger_with(flag: str) -> Callable[[HeldCluster], None]:
    def begin(cluster: HeldCluster) -> None:
        cluster.node.set_flags("fail-apply", flag)
        cluster.node.clear_flag("hold-apply")

    return begin


def begin_stop_of_others(cluster: HeldCluster) -> None:
    for node in cluster.others(cluster.node):
        node.begin_stop()


# The other states begin with a start, so no call can be in flight.
TRANSITIONS = {
    "blocked": Transition(lambda _: None, TIMEOUTS),
    "halted": Transition(fail_trigger_with("fail-restore"), (FAILED, FAILED_MEANWHILE, *TIMEOUTS)),
    "healing": Transition(fail_trigger_with("hold-restore"), (FAILED, FAILED_MEANWHILE, *TIMEOUTS)),
    "no_quorum": Transition(begin_stop_of_others, (NO_LEADER, SHUTTING_DOWN, *TIMEOUTS)),
    "stopping": Transition(lambda cluster: cluster.node.begin_stop(), STOP_ERRORS, blocks_http=True),
    "removed": Transition(remove, (NO_LEADER, *TIMEOUTS)),
}
