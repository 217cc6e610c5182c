"""Executes the commands of a `Database` as 0.3.0 does: every replica runs the method, and the log has no
record of its outcome.

Frozen: logs from before cluster version 5 depend on this behaviour.
"""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING, Any

from raft_py._log import warn_in_background
from raft_py._objects.execution_context import context
from raft_py._objects.machine_protocol import has_method
from raft_py._objects.method_dispatcher import MethodDispatcher
from raft_py._sql.errors import StatementError, detailed_statement_error, quote_statement
from raft_py._sql.outcome_record import ReplicaRequest
from raft_py._sql.writer import SqlRules

if TYPE_CHECKING:
    from raft_py._sql.database_host import DatabaseHost

# The statement needs something that this node's tables, `configure` or SQLite do not have.
_MISSING = re.compile(r"no such |table .* has (no column named|\d+ columns but)")
# Nodes compare their results, and SQLite's texts vary with its version. These parts are in all versions.
_REASONS = {
    "malformed JSON": "malformed JSON",
    "JSON path": "bad JSON path",
    "integer overflow": "integer overflow",
    "string or blob too big": "a string or blob is too big",
    "syntax error": "syntax error",
    "user-defined": "a function of the program raised an exception",
}


class _DirectRules(SqlRules):
    """Time and randomness are refused, and errors are the same with every version of SQLite and Python."""

    has_stamp = False
    is_compared = True

    def with_details(self, portable: Exception, _sql: str, _error: Exception) -> Exception:
        return portable

    def statement_error(self, sql: str, error: Exception) -> Exception:
        if _MISSING.match(str(error)) and not self.writer.compiles(sql):
            return error
        known = (reason for part, reason in _REASONS.items() if part in str(error))
        reason = next(known, "the node's log has the reason")
        text = f"SQLite cannot run {quote_statement(sql)}: {reason}"
        warn_in_background(str(detailed_statement_error(sql, error)), once=text)
        return StatementError(text)


def apply(host: DatabaseHost, requests: list[ReplicaRequest]) -> list[bytes]:
    """Applies a batch. The native loop passes each command to `run_command`."""
    with host.records.unrecorded_transaction(is_migration=False):
        results = []
        for request in requests:
            results += host.apply_each([(request.log_index, request.command)], {})
            host.writer.check()
    return results


def run_command(host: DatabaseHost, dispatcher: Any, command: Any) -> Any:
    """Applies a decoded command."""
    with _command(host):
        result = dispatcher.apply(command)
    if isinstance(dispatcher, MethodDispatcher) and command.get("wait") is True:
        # The caller does not see this, but nodes compare it.
        result["tables"] = host.machine._raft_origin
    return result


def switch_version(host: DatabaseHost) -> None:
    """Migrates to the running version, because a leader with 0.3.0 has switched."""
    is_migration = has_method(host.machine, "run_version")
    with host.records.unrecorded_transaction(is_migration=is_migration), _command(host):
        host.migrate(host.running)
    host.machine._raft_version = host.running


def _command(host: DatabaseHost) -> contextlib.AbstractContextManager[None]:
    context.stamp = None
    return host.writer.command(host.writer.rules(_DirectRules))
