"""Waits until the objects of a single node have replayed its log and migrated.

Local reads would otherwise see an empty or outdated object. A node with peers cannot wait for this, because
it needs a quorum to learn what is committed, and the program may start the peers next.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping, Sequence
from typing import Any

from raft_py import _native
from raft_py._errors import (
    OUTAGE_ERRORS,
    RETRY_DELAY,
    FailedError,
    OtherStateMachineError,
    RaftError,
    RaftTimeoutError,
)
from raft_py._log import warn_visibly
from raft_py._objects.machine_host import MachineHost
from raft_py._objects.replicated import BARRIER_QUERY, object_status

_LOG = logging.getLogger("raft_py")
# Seconds between checks for a failed object.
_CHECK_INTERVAL = 0.25


def wait_for_replay(node: _native.Node, hosts: Sequence[MachineHost], deadline: float) -> None:
    """Warns instead of raising after a failure or at the deadline, because a repair needs a running node."""
    replaying, stored = list(hosts), 0
    try:
        while replaying:
            status = node.status(max(deadline - time.monotonic(), _CHECK_INTERVAL))
            voters = [member["node_id"] for member in status["members"] if member["role"] != "learner"]
            if voters != [status["node_id"]]:
                return
            stored = stored or status["last_log_index"]
            if _has_replayed(node, replaying[0], status, stored):
                del replaying[0]
            elif time.monotonic() >= deadline:
                break
            else:
                time.sleep(RETRY_DELAY)
        if failure := first_failure(node.status(max(deadline - time.monotonic(), _CHECK_INTERVAL))):
            warn_visibly(_LOG, failure)
    except RaftTimeoutError:  # The deadline has passed.
        pass
    except RaftError:  # The node has stopped, which its calls will report.
        return
    if replaying and stored:
        warn_visibly(
            _LOG, f"{replaying[0].name} is still replaying its log or migrating: read it with latest()"
        )


def first_failure(status: Mapping[str, Any]) -> str | None:
    """Returns why the node or one of its objects has failed."""
    details = (it["detail"] for it in status.get("problems", ()) if it["code"] == "object_failed")
    return status.get("failed") or next(details, None)


def _has_replayed(node: _native.Node, host: MachineHost, before: Mapping[str, Any], stored: int) -> bool:
    """Whether an object has applied the log up to the index `stored`, and has migrated if it can. A read does
    not wait for the undecided commands of a `Database`. `before` is the latest status."""
    # A migration sets this as it begins, so only a later read is certain to wait for its end.
    is_migrated = host.running >= host.version
    try:
        node.query(BARRIER_QUERY, "linearizable", _CHECK_INTERVAL, host.on)
        after = node.status(_CHECK_INTERVAL)
    except (FailedError, OtherStateMachineError):  # The object has failed, or was removed.
        return True
    except OUTAGE_ERRORS:
        return False
    # A migration takes several entries, each appended once the last one is applied, so a single status can
    # look idle. If the leader has appended nothing by the end of a later read, no migration is due.
    is_idle = before["last_applied"] == after["last_log_index"]
    own = object_status(after, host.on)
    return own is None or (own["last_applied"] >= stored and (is_migrated or is_idle))
