"""Waits until the objects of a restarted single node have their state again.

Local reads would otherwise see an empty object. A node with peers cannot wait for this, because it needs a
quorum to learn what is committed, and the program may start the peers next.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import Mapping, Sequence
from typing import Any

from raft_py import _native
from raft_py._errors import OUTAGE_ERRORS, RETRY_DELAY, FailedError, OtherStateMachineError, RaftError
from raft_py._log import warn_visibly
from raft_py._objects.machine_host import MachineHost
from raft_py._objects.replicated import BARRIER_QUERY, has_waiting

_LOG = logging.getLogger("raft_py")
# Seconds between checks for a failed object.
_CHECK_INTERVAL = 0.25


def wait_for_replay(node: _native.Node, hosts: Sequence[MachineHost], deadline: float) -> None:
    """Warns instead of raising after a failure or at the deadline, because a repair needs a running node."""
    replaying = list(hosts)
    with contextlib.suppress(RaftError):  # The node has stopped or is blocked, which its calls will report.
        while replaying:
            status = node.status(max(deadline - time.monotonic(), _CHECK_INTERVAL))
            voters = [member["node_id"] for member in status["members"] if member["role"] != "learner"]
            if voters != [status["node_id"]]:
                return
            if failure := first_failure(status):
                warn_visibly(_LOG, failure)
                return
            if _has_replayed(node, replaying[0]):
                del replaying[0]
            elif time.monotonic() >= deadline:
                warn_visibly(_LOG, f"{replaying[0].name} is still replaying its log: read it with latest()")
                return


def first_failure(status: Mapping[str, Any]) -> str | None:
    """Returns why the node or one of its objects has failed."""
    details = (it["detail"] for it in status.get("problems", ()) if it["code"] == "object_failed")
    return status.get("failed") or next(details, None)


def _has_replayed(node: _native.Node, host: MachineHost) -> bool:
    try:
        node.query(BARRIER_QUERY, "linearizable", _CHECK_INTERVAL, host.on)
        if host.running < host.version and _is_migrating(node, host):
            time.sleep(RETRY_DELAY)
            return False
    except (FailedError, *OUTAGE_ERRORS):
        time.sleep(RETRY_DELAY)
        return False
    except OtherStateMachineError:  # The object was removed.
        pass
    return True


def _is_migrating(node: _native.Node, host: MachineHost) -> bool:
    # The node appends a migration before it serves the first read, but may not have committed it yet.
    status = node.status(_CHECK_INTERVAL)
    return status["commit_index"] < status["last_log_index"] or has_waiting(status, host.on)
