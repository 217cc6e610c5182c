"""Executes the commands of a `Database` from cluster version 6 on.

Only the leader runs a method. Other replicas, and every replay, run the statements in its record, and verify
the hash of their changes. So the log does not depend on the program's code.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from raft_py._objects.execution_context import CommandStamp
from raft_py._objects.machine_host import describe_error
from raft_py._sql.outcome_record import SQLITE_VERSION, OutcomeRecord, ReplicaRequest
from raft_py._sql.rules import classify
from raft_py._sql.statement_record import Block, StatementRecord
from raft_py._sql.statement_recorder import Unrecordable
from raft_py._sql.statement_rules import StatementRules

if TYPE_CHECKING:
    from raft_py._sql.database_host import DatabaseHost

# Larger records gain nothing from a shared savepoint, which needs all of them decoded at once.
_MAX_SHARED_BYTES = 4 << 20


class _HashMismatch(Exception):
    """Rolls back a replay whose hash is not the leader's."""


def prepare(host: DatabaseHost, request: ReplicaRequest, stamp: CommandStamp) -> StatementRecord:
    """Runs a command or an upgrade on the leader. Rolls it back if it raises.

    Raises:
        Unrecordable: it was rolled back, and needs a level 5 record.
    """
    writer = host.writer
    rules = host.writer.rules(StatementRules)
    host.enter(request, stamp)
    try:
        with writer.command(rules):
            result = host.run_method(request)
            steps, blobs = rules.recorder.finish()
            changes = _take_hash(host, rules)
    except BaseException as error:
        writer.check()
        if rules.recorder.fallback_reason:
            raise Unrecordable(rules.recorder.fallback_reason) from None
        result = host.encode_rejection(request, error)
        return StatementRecord(False, stamp.microseconds, stamp.seed, 0, SQLITE_VERSION, result)
    finally:
        rules.recorder.clear()
    return StatementRecord(
        True, stamp.microseconds, stamp.seed, changes, SQLITE_VERSION, result, steps, blobs
    )


def replay(host: DatabaseHost, request: ReplicaRequest, record: StatementRecord) -> bytes:
    """Applies the record of a successful command, and returns its result. Fails the object if it cannot."""
    writer = host.writer
    rules = host.writer.rules(StatementRules)
    host.enter(request, CommandStamp(record.microseconds, record.seed))
    steps, results = record.decode_steps()
    try:
        with writer.command(rules, results):
            for version in host.versions_up_to(request.version) if request.is_upgrade else ():
                writer.set_version(version)
            for step in steps:
                _replay_step(rules, step)
            changes = _take_hash(host, rules)
            if changes != record.changes and host.machine.verify_changes:
                raise _HashMismatch
    except Exception as error:
        writer.check()
        raise host.diverged(request, _symptom(error), _likely_cause(record)) from None
    return record.result


def replay_together(
    host: DatabaseHost, requests: Sequence[ReplicaRequest], records: Sequence[StatementRecord | OutcomeRecord]
) -> bool:
    """Applies the records of several commands under one savepoint, and compares the sum of their hashes.
    Returns False if it has changed nothing: `replay` must then apply each one, and finds any that differs."""
    writer = host.writer
    rules = host.writer.rules(StatementRules)
    seed = host.schema_seed()
    applied = [(request, record) for request, record in zip(requests, records) if record.is_applied]
    batch = [(request, record) for request, record in applied if isinstance(record, StatementRecord)]
    size = sum(len(record.steps) + len(record.blobs) for _, record in batch)
    if len(batch) < max(2, len(applied)) or size > _MAX_SHARED_BYTES or not host.machine.verify_changes:
        return False
    decoded = [record.decode_steps() for _, record in batch]
    if not all(_can_share_savepoint(step) for steps, _ in decoded for step in steps):
        return False
    try:
        with writer.command(rules, {}):
            if rules.hasher.schema_reads_counters():
                return False
            for (request, record), (steps, results) in zip(batch, decoded):
                host.enter(request, CommandStamp(record.microseconds, record.seed))
                writer.functions.begin_command(results)
                for step in steps:
                    if type(step) is list and not step[1] and classify(step[0]).is_plain_change:
                        rules.replay_plain_change(step[0], step[2])
                    else:
                        _replay_step(rules, step)
                rules.hasher.end_command()
            if rules.hasher.take_hash() != sum(record.changes ^ seed for _, record in batch) % (1 << 64):
                raise _HashMismatch
    except Exception:
        writer.check()
        return False
    return True


def _can_share_savepoint(step: Any) -> bool:
    if type(step) is not list:
        return True
    sql, may_fail, _ = step
    kind = classify(sql)
    # A RELEASE that has failed on the leader could find the savepoint of an earlier command here.
    return kind.is_plain_change or (kind.is_savepoint and not may_fail)


def _replay_step(rules: StatementRules, step: Any) -> None:
    if type(step) is list:
        rules.replay(*step)
    elif step == Block.BEGIN:
        rules.writer.begin_block()
    else:
        rules.writer.end_block(keep=step == Block.KEEP)


def _take_hash(host: DatabaseHost, rules: StatementRules) -> int:
    rules.hasher.end_command()
    return rules.hasher.take_hash() ^ host.schema_seed()


def _symptom(error: Exception) -> str:
    if isinstance(error, _HashMismatch):
        return "changes other data here"
    return f"here it raises {describe_error(error)}"


def _likely_cause(record: StatementRecord) -> str:
    if record.sqlite_version == SQLITE_VERSION:
        return "Check that all nodes have the same `tables` and `configure`"
    return (
        f"The leader had SQLite {'.'.join(map(str, record.sqlite_version))}, and this node has "
        f"{sqlite3.sqlite_version}: this can recur until all nodes have the same version"
    )
