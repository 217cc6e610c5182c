"""Executes the commands of a `Database` from cluster version 6 on.

Only the leader runs a method. Other replicas, and every replay, run the statements in its record, and verify
the hash of their changes. So the log does not depend on the program's code.
"""

from __future__ import annotations

import sqlite3
from typing import TYPE_CHECKING

from raft_py._objects.execution_context import CommandStamp
from raft_py._objects.machine_host import describe_error
from raft_py._sql.outcome_record import SQLITE_VERSION, ReplicaRequest
from raft_py._sql.statement_record import Block, StatementRecord
from raft_py._sql.statement_recorder import Unrecordable
from raft_py._sql.writer import SqlRules

if TYPE_CHECKING:
    from raft_py._sql.database_host import DatabaseHost


class _OtherChanges(Exception):
    """Rolls back a replay whose hash is not the leader's."""


def prepare(host: DatabaseHost, request: ReplicaRequest, stamp: CommandStamp) -> StatementRecord:
    """Runs a command or an upgrade on the leader. Rolls it back if it raises.

    Raises:
        Unrecordable: it was rolled back, and needs a level 5 record.
    """
    writer = host.writer
    host.enter(request, stamp)
    try:
        with writer.command(SqlRules.STATEMENTS):
            result = host.run_method(request)
            steps, blobs = writer.recorder.finish()
            changes = _take_hash(host)
    except BaseException as error:
        writer.check()
        if writer.recorder.obstacle:
            raise Unrecordable(writer.recorder.obstacle) from None
        result = host.encode_rejection(request, error)
        return StatementRecord(False, stamp.microseconds, stamp.seed, 0, SQLITE_VERSION, result)
    finally:
        writer.recorder.clear()
    return StatementRecord(
        True, stamp.microseconds, stamp.seed, changes, SQLITE_VERSION, result, steps, blobs
    )


def replay(host: DatabaseHost, request: ReplicaRequest, record: StatementRecord) -> bytes:
    """Applies the record of a successful command, and returns its result. Fails the object if it cannot."""
    writer = host.writer
    host.enter(request, CommandStamp(record.microseconds, record.seed))
    steps, results = record.decode_steps()
    try:
        with writer.command(SqlRules.STATEMENTS, results):
            for version in host.versions_up_to(request.version) if request.is_upgrade else ():
                writer.set_version(version)
            for step in steps:
                if type(step) is list:
                    writer.replay(*step)
                elif step == Block.BEGIN:
                    writer.begin_block()
                else:
                    writer.end_block(keep=step == Block.KEEP)
            if _take_hash(host) != record.changes and host.machine.verify_changes:
                raise _OtherChanges
    except Exception as error:
        writer.check()
        raise host.diverged(request, _symptom(error), _likely_cause(record)) from None
    return record.result


def _take_hash(host: DatabaseHost) -> int:
    return host.writer.hasher.take_hash() ^ host.schema_seed()


def _symptom(error: Exception) -> str:
    if isinstance(error, _OtherChanges):
        return "changes other data here"
    return f"here it raises {describe_error(error)}"


def _likely_cause(record: StatementRecord) -> str:
    if record.sqlite_version == SQLITE_VERSION:
        return "Check that all nodes have the same `tables` and `configure`"
    return (
        f"The leader had SQLite {'.'.join(map(str, record.sqlite_version))}, and this node has "
        f"{sqlite3.sqlite_version}: this can recur until all nodes have the same version"
    )
