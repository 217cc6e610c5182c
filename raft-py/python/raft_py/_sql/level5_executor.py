"""Executes the commands of a `Database` as 0.4.0 does: every replica runs the method with the leader's time
and seed, and must change the same rows.

Frozen: released logs, and clusters at level 5, depend on this behaviour. Level 6 uses it only for a command
that a statement record cannot describe.
"""

from __future__ import annotations

import sqlite3
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING

from raft_py._errors import BadRequestError
from raft_py._log import warn_in_background
from raft_py._objects.execution_context import CommandStamp
from raft_py._objects.machine_host import MachineFailure, describe_error, format_user_traceback
from raft_py._sql.change_hash import ChangeHash, ChangeTracker, hash_schema
from raft_py._sql.outcome_record import Outcome, OutcomeRecord, ReplicaRequest
from raft_py._sql.rules import changes_schema
from raft_py._sql.writer import SqlRules, Writer

if TYPE_CHECKING:
    from raft_py._sql.database_host import DatabaseHost

# Clients can send any name.
_MAX_COUNTED_METHODS = 256
_USE_DETERMINISTIC = "Use now(), random() and uuid() of raft_py.deterministic, and sort sets"


class _Discard(Exception):
    """Rolls back an execution that has succeeded."""


class _Level5Rules(SqlRules):
    """The log records the leader's outcome: errors can quote SQLite, and changes are hashed."""

    is_compared = True
    triggers: ChangeTracker

    def __init__(self, writer: Writer) -> None:
        super().__init__(writer)
        self.triggers = ChangeTracker(writer.sqlite, writer.run_internal)

    def before_statement(self, sql: str) -> None:
        if changes_schema(sql):
            self.has_changed_schema = True
            self.triggers.uninstall()
        else:
            self.triggers.install()

    def take_hash(self) -> ChangeHash:
        """Returns the hash of what the running command has changed."""
        rows = self.triggers.take_hash()
        return rows.combine(hash_schema(self.writer.run_internal)) if self.has_changed_schema else rows


class Level5Executor:
    """Decides and replays the outcomes of one database."""

    def __init__(self, host: DatabaseHost) -> None:
        self._host: DatabaseHost = weakref.proxy(host)
        self._applied_calls: dict[str, int] = {}
        self.nondeterministic: set[str] = set()
        """The methods that were rejected."""

    def decide(self, request: ReplicaRequest, stamp: CommandStamp, fallback_reason: str = "") -> Outcome:
        """Executes a command on the leader. The 1st, 2nd, 4th, 8th… call of a method that changes data runs
        twice, so that a nondeterministic one is rejected before any replica has to reproduce it. So does
        every call at level 6, where `fallback_reason` says why it has no statement record."""
        name = self._host.name_of(request)
        count = self._applied_calls.get(name, 0)
        is_counted = count > 0 or len(self._applied_calls) < _MAX_COUNTED_METHODS
        if (
            name not in self.nondeterministic
            and not (request.is_upgrade or fallback_reason)
            and (count & (count + 1) or not is_counted)
        ):
            outcome = self._execute(request, stamp, keep=lambda _: True)
        else:
            trial = self._execute(request, stamp, keep=lambda _: False)
            if not trial.is_applied:
                return trial
            expected = OutcomeRecord.of(trial, stamp, is_complete=bool(fallback_reason))
            outcome = self._execute(request, expected.stamp(), keep=expected.is_reproduced_by)
            if outcome.is_applied and not expected.is_reproduced_by(outcome):
                return self._reject_nondeterministic(request, name, fallback_reason)
        if (
            is_counted
            and outcome.is_applied
            and outcome.changes != ChangeHash().plus(self._host.schema_seed())
        ):
            self._applied_calls[name] = count + 1
        return outcome

    def _reject_nondeterministic(self, request: ReplicaRequest, name: str, fallback_reason: str) -> Outcome:
        message = f"{name} is not deterministic: two executions changed different data. {_USE_DETERMINISTIC}"
        if fallback_reason:
            message += f". Every replica must run this call, because it {fallback_reason}"
        if request.is_upgrade:
            return Outcome.rejected(message.encode())
        self.nondeterministic.add(name)
        warn_in_background(f"{self._host.name}.{message}", once=f"{self._host.name}.{message}")
        return Outcome.rejected(self._host.protocol.error(BadRequestError(f"{message}. Nothing was changed")))

    def replay(self, request: ReplicaRequest, record: OutcomeRecord) -> bytes:
        """Reproduces the outcome of a successful command, and returns its result."""

        def is_accepted(own: Outcome) -> bool:
            return own.is_applied and (record.is_reproduced_by(own) or not self._host.machine.verify_changes)

        outcome = self._execute(request, record.stamp(), keep=is_accepted)
        if not is_accepted(outcome):
            raise self._divergence(request, record, outcome)
        return record.result if record.is_complete else outcome.result

    def _execute(
        self, request: ReplicaRequest, stamp: CommandStamp, keep: Callable[[Outcome], bool]
    ) -> Outcome:
        """Runs a command or an upgrade. Rolls it back if it raises, or unless `keep` accepts its outcome."""
        self._host.enter(request, stamp)
        rules = self._host.writer.rules(_Level5Rules)
        try:
            with self._host.writer.command(rules):
                result = self._host.run_method(request)
                changes = rules.take_hash().plus(self._host.schema_seed())
                outcome = Outcome(True, changes, result)
                if not keep(outcome):
                    raise _Discard
        except _Discard:
            pass
        except BaseException as error:
            self._host.writer.check()
            self._last_error = error
            outcome = Outcome.rejected(self._host.encode_rejection(request, error))
        return outcome

    def _divergence(self, request: ReplicaRequest, record: OutcomeRecord, own: Outcome) -> MachineFailure:
        theirs = ".".join(map(str, record.sqlite_version))
        advice = (
            "Restart this node with the code that the leader ran, and raise `version` to change a command"
        )
        if self._host.version > self._host.running and not request.is_upgrade:
            advice += (
                f". The command ran at version {self._host.running}: if the cluster was migrated since, keep "
                f"version = {self._host.version}, and restore the earlier behaviour under "
                f"`if self.cluster_version <= {self._host.running}`"
            )
        if theirs != sqlite3.sqlite_version:
            advice += (
                f". The leader had SQLite {theirs}, and this node has {sqlite3.sqlite_version}: use the same"
            )
        if own.is_applied:
            what = "has another result here" if record.has_same_changes(own) else "changes other data here"
            advice += ". If the code is the same, `tables` was edited or the command is not deterministic"
            advice += ": see docs/reference/older-releases.md#before-cluster-version-6"
        else:
            what = f"here it raises {describe_error(self._last_error)}"
            advice += f".\n{format_user_traceback(self._last_error)}"
        return self._host.diverged(request, what, advice)
