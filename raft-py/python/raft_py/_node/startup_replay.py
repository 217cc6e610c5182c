"""Waits until the objects of a restarted single node have their state again.

Local reads would otherwise see an empty object. A node with peers cannot wait for this, because it needs a
quorum to learn what is committed, and the program may start the peers next.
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
            if failure := first_failure(status):
                warn_visibly(_LOG, failure)
                return
            stored = stored or status["last_log_index"]
            if _has_replayed(node, replaying[0], stored):
                del replaying[0]
            elif time.monotonic() >= deadline:
                break
    except RaftTimeoutError:  # The deadline has passed.
        pass
    except RaftError:  # The node has stopped, which its calls will report.
        return
    if replaying and stored:
        warn_visibly(_LOG, f"{replaying[0].name} is still replaying its log: read it with latest()")


def first_failure(status: Mapping[str, Any]) -> str | None:
    """Returns why the node or one of its objects has failed."""
    details = (it["detail"] for it in status.get("problems", ()) if it["code"] == "object_failed")
    return status.get("failed") or next(details, None)


def _has_replayed(node: _native.Node, host: MachineHost, stored: int) -> bool:
    try:
        node.query(BARRIER_QUERY, "linearizable", _CHECK_INTERVAL, host.on)
        if _has_undecided(node.status(_CHECK_INTERVAL), host, stored):
            time.sleep(RETRY_DELAY)
            return False
    except (FailedError, *OUTAGE_ERRORS):
        time.sleep(RETRY_DELAY)
        return False
    except OtherStateMachineError:  # The object was removed.
        pass
    return True


def _has_undecided(status: Mapping[str, Any], host: MachineHost, stored: int) -> bool:
    """Whether a migration or a command up to the log index `stored` still runs. No read waits for those."""
    if (own := object_status(status, host.on)) is None:
        return False
    # The node appends a migration before it serves the first read, but may not have committed it yet.
    is_busy = own["waiting"] or status["commit_index"] < status["last_log_index"]
    return bool(own["last_applied"] < stored or (host.running < host.version and is_busy))
