"""The formats of leader-executed commands, which `raft-core/src/parts/outcome_records.rs` explains.

The replica's request:  step u8 · is_upgrade u8 · record length u32 · record · command or version u32
An outcome record:      is_applied u8 · is_complete u8 · time u64 · seed · changes 2 u32 · SQLite u24 · result

Records are stored in the log. Numbers are little-endian. Level 6 adds `_sql/statement_record.py`.
"""

from __future__ import annotations

import enum
import hashlib
import sqlite3
import struct
from typing import NamedTuple

from raft_py._objects.execution_context import SEED_BYTES, CommandStamp
from raft_py._sql.change_hash import ChangeHash

MAX_RECORDED_RESULT = 1 << 16
"""A longer result is recorded as its hash, so that a batch of records fits in one log entry."""

_REQUEST = struct.Struct("<B?I")
_RECORD = struct.Struct(f"<??Q{SEED_BYTES}sII3s")
SQLITE_VERSION = bytes(sqlite3.sqlite_version_info)


class Step(enum.IntEnum):
    """What the replica asks for."""

    DIRECT = 0
    """Apply a command from before cluster version 5, and return its result."""
    PREPARE = 1
    """Execute a command without committing it, and return its record."""
    COMMIT = 2
    """Apply a command as its record says, and return its result."""
    PREPARE_STATEMENTS = 3
    """As PREPARE, from cluster version 6 on. An empty record defers a command to the next batch."""


class ReplicaRequest(NamedTuple):
    """One command, as the replica passes it."""

    log_index: int
    step: Step
    is_upgrade: bool
    record: bytes
    command: bytes

    @classmethod
    def decode(cls, log_index: int, data: bytes) -> ReplicaRequest:
        """Parses a request."""
        step, is_upgrade, length = _REQUEST.unpack_from(data)
        end = _REQUEST.size + length
        return cls(log_index, Step(step), is_upgrade, data[_REQUEST.size : end], data[end:])

    def encode(self) -> bytes:
        """Returns the request as a replica would send it."""
        return _REQUEST.pack(self.step, self.is_upgrade, len(self.record)) + self.record + self.command

    @property
    def version(self) -> int:
        """The target version of an upgrade."""
        return int.from_bytes(self.command, "little")


class Outcome(NamedTuple):
    """What one execution of a command did."""

    is_applied: bool
    """False if it raised, and was rolled back."""
    changes: ChangeHash
    result: bytes

    @classmethod
    def rejected(cls, result: bytes) -> Outcome:
        """Returns the outcome of a command that was rolled back."""
        return cls(False, ChangeHash(), result)


class OutcomeRecord(NamedTuple):
    """The leader's outcome of a command, with what other replicas need to reproduce it."""

    is_applied: bool
    is_complete: bool
    """Whether `result` is the result itself, and not its hash."""
    microseconds: int
    seed: bytes
    changes: ChangeHash
    sqlite_version: bytes
    result: bytes

    @classmethod
    def of(cls, outcome: Outcome, stamp: CommandStamp, *, is_complete: bool = False) -> OutcomeRecord:
        """Records an outcome of this node. `is_complete` keeps a result of any size, which needs level 6."""
        is_complete |= len(outcome.result) <= MAX_RECORDED_RESULT
        result = outcome.result if is_complete else _hash(outcome.result)
        is_applied, changes, _ = outcome
        return cls(is_applied, is_complete, stamp.microseconds, stamp.seed, changes, SQLITE_VERSION, result)

    @classmethod
    def decode(cls, data: bytes) -> OutcomeRecord:
        """Parses a record."""
        *head, rounded, exact, sqlite = _RECORD.unpack_from(data)
        return cls._make((*head, ChangeHash(rounded, exact), sqlite, data[_RECORD.size :]))

    def encode(self) -> bytes:
        """Returns the bytes for the log."""
        return _RECORD.pack(*self[:4], *self.changes, self.sqlite_version) + self.result

    def stamp(self) -> CommandStamp:
        """Returns the stamp for another execution."""
        return CommandStamp(self.microseconds, self.seed)

    def has_same_changes(self, own: Outcome) -> bool:
        """Whether this node has changed the same rows as the leader."""
        if self.sqlite_version == SQLITE_VERSION:
            return own.changes == self.changes
        return own.changes.rounded == self.changes.rounded

    def is_reproduced_by(self, own: Outcome) -> bool:
        """Whether this node has changed the same rows, and knows the result that the caller received."""
        return self.has_same_changes(own) and (self.is_complete or _hash(own.result) == self.result)


def _hash(result: bytes) -> bytes:
    return hashlib.blake2b(result, digest_size=16).digest()
