"""Runs a `Database`: the leader decides the outcome of each command, and the log records it.

The leader executes a batch in an open transaction (prepare). The replica appends the outcomes to the log, and
only then does any node commit them, or any caller receive a result. Other nodes, and every replay, skip the
commands that raised. They execute the others with the recorded time and seed, and must change the same rows.
So neither corrected code nor another version of SQLite can change an outcome.

Because the log has the results, a restart need not execute a command again. The file stores how far it is.
"""

from __future__ import annotations

import contextlib
import sqlite3
import zlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from raft_py._errors import BadRequestError, ConfigError
from raft_py._execution_context import CommandStamp, context
from raft_py._log import warn_in_background
from raft_py._machine_host import MachineFailure, call_of, describe_error, format_user_traceback
from raft_py._machine_protocol import has_method
from raft_py._method_dispatcher import MethodDispatcher
from raft_py._on_disk import OnDiskHost
from raft_py._outcome_record import MAX_RECORDED_RESULT, Outcome, OutcomeRecord, ReplicaRequest, Step
from raft_py._replicated import is_replicated
from raft_py._sql_change_hash import ChangeHash, hash_database
from raft_py._sql_errors import quote_statement
from raft_py._sql_rules import NODE_TABLE
from raft_py._sql_writer import NodeRow, SqlRules, Writer, connect_read_only

if TYPE_CHECKING:
    from raft_py.database import Database

DATABASE_FILE = "state.sqlite3"
# Clients can send any name.
_MAX_COUNTED_METHODS = 256
_MAX_MESSAGE_LENGTH = 4000
_USE_DETERMINISTIC = "Use now(), random() and uuid() of raft_py.deterministic, and sort sets"


class _Progress(NamedTuple):
    """The last recorded command in the file."""

    log_index: int = 0
    microseconds: int = 0
    seed: str = ""


class _Discard(Exception):
    """Rolls back an execution that has succeeded."""


class DatabaseHost(OnDiskHost):
    """A `Database` as the native module uses it."""

    records_outcomes = True
    machine: Database

    def __init__(self, machine: Database, on: str | None = None) -> None:
        super().__init__(machine, on)
        self.protocol.codec.write_as(sqlite3.Row, dict)
        self._progress = _Progress()
        self._is_ahead = False
        """Whether the file has commands that the replica has yet to pass since the start."""
        self._prepared: list[tuple[bytes, bytes]] = []
        """The record and result of each command in the open transaction."""
        self._applied_calls: dict[str, int] = {}
        self._nondeterministic: set[str] = set()

    def _create_dispatcher(self) -> Any:
        """A database without commands is read-only, with the data of its `tables`."""
        if is_replicated(self.machine) or has_method(self.machine, "apply"):
            return super()._create_dispatcher()
        return MethodDispatcher(self._parts)

    @property
    def _writer(self) -> Writer:
        assert self.machine.db._writer is not None
        return self.machine.db._writer

    @property
    def complaint(self) -> str | None:
        """Names the commands that this node has rejected as nondeterministic."""
        names = ", ".join(sorted(self._nondeterministic))
        return f"{names} would make the copies of {self.name} differ, and was rejected" if names else None

    def check_start(self, data_dir: Path | None) -> None:
        """Raises ConfigError if the node would replay its whole log on another initial schema, or if the
        database was migrated to a version that this code lacks."""
        if data_dir is None:
            return
        root = data_dir / f"database-{self.name}"
        if not any(data_dir.glob("snapshot-*")):
            self.machine._raft_check_first_tables(root)
        if (version := _read_node_table(root / "current").get(NodeRow.VERSION, 1)) > self.version:
            raise ConfigError(
                f"{self.name} was migrated to version {version}, and this code supports versions up to "
                f"{self.version}. A migration cannot be undone: deploy code with version = {version} or "
                f"later. If the data directory was restored from an earlier backup, delete {root}"
            )

    def can_resume(self, folder: str | Path) -> bool:
        """Whether a node without a snapshot can keep this folder."""
        rows = _read_node_table(Path(folder))
        return bool(rows.get(NodeRow.PROGRESS)) and not (
            rows.get(NodeRow.MARK) or rows.get(NodeRow.NEEDS_REPLAY)
        )

    def open(self, folder: str | Path) -> str | None:
        """Opens the database, and returns the node's mark."""
        mark = super().open(folder)
        self._file = Path(folder, DATABASE_FILE)
        with self._calling("open", folder):
            index, microseconds, seed = (self._writer.get(NodeRow.PROGRESS) or "0,0,").split(",")
            self._load_version()
        self._progress = _Progress(int(index), int(microseconds), seed)
        self._is_ahead, self._prepared = self._progress.log_index > self.index, []
        return mark

    def save(self, mark: str) -> None:
        """Commits a snapshot's mark."""
        self._was_ahead_at_save = self._is_ahead
        if not self._is_ahead:
            with self._failing_on_host_errors():
                self._discard_prepared()
            super().save(mark)

    def copy(self, folder: str | Path) -> None:
        """Copies the saved state. A backup of later commands would not match its log index."""
        if self._was_ahead_at_save:
            raise MachineFailure(f"{self.name} already has later commands. The next snapshot will succeed")
        super().copy(folder)

    def query(self, question: bytes) -> bytes:
        """Runs a query on one state, beside the commands. An empty one only waits for them."""
        with self.machine.db if question else contextlib.nullcontext():
            return super().query(question)

    def digest(self) -> int:
        """Hashes all rows, in a simulation."""
        return hash_database(self._writer.run_internal)

    def apply(self, batch: Sequence[tuple[int, bytes]]) -> list[bytes]:
        """Carries out the replica's requests, which all have the same step. An upgrade comes alone."""
        if self.is_simulated:
            requests = [ReplicaRequest(index, Step.DIRECT, False, b"", data) for index, data in batch]
        else:
            requests = [ReplicaRequest.decode(index, data) for index, data in batch]
        with context.entered("apply", self), self._failing_on_host_errors():
            if requests[0].step is Step.PREPARE:
                return self._prepare(requests)
            results = (
                self._commit(requests) if requests[0].step is Step.COMMIT else self._apply_direct(requests)
            )
        self._notify_waiters()
        return results

    def _prepare(self, requests: list[ReplicaRequest]) -> list[bytes]:
        self._discard_prepared()
        self._check_not_ahead()
        self._begin(requests[0])
        microseconds = self._progress.microseconds
        for request in requests:
            stamp = CommandStamp.generate(not_before=microseconds)
            microseconds = stamp.microseconds
            outcome = self._decide(request, stamp)
            self._prepared.append((OutcomeRecord.of(outcome, stamp).encode(), outcome.result))
        return [record for record, _ in self._prepared]

    def _decide(self, request: ReplicaRequest, stamp: CommandStamp) -> Outcome:
        """Executes a command on the leader. The 1st, 2nd, 4th, 8th… call of a method that changes data runs
        twice, so that a nondeterministic one is rejected before any replica has to reproduce it."""
        name = self._name_of(request)
        count = self._applied_calls.get(name, 0)
        is_counted = count > 0 or len(self._applied_calls) < _MAX_COUNTED_METHODS
        if (
            name not in self._nondeterministic
            and not request.is_upgrade
            and (count & (count + 1) or not is_counted)
        ):
            outcome = self._execute(request, stamp, keep=lambda _: True)
        else:
            trial = self._execute(request, stamp, keep=lambda _: False)
            if not trial.is_applied:
                return trial
            expected = OutcomeRecord.of(trial, stamp)
            outcome = self._execute(request, expected.stamp(), keep=lambda own: _reproduces(own, expected))
            if outcome.is_applied and not _reproduces(outcome, expected):
                return self._reject_nondeterministic(request, name)
        if is_counted and outcome.is_applied and outcome.changes != ChangeHash().plus(self._schema_seed()):
            self._applied_calls[name] = count + 1
        return outcome

    def _reject_nondeterministic(self, request: ReplicaRequest, name: str) -> Outcome:
        message = f"{name} is not deterministic: two executions changed different data. {_USE_DETERMINISTIC}"
        if request.is_upgrade:
            return Outcome.rejected(message.encode())
        self._nondeterministic.add(name)
        warn_in_background(f"{self.name}.{message}", once=f"{self.name}.{message}")
        return Outcome.rejected(self.protocol.error(BadRequestError(f"{message}. Nothing was changed")))

    def _commit(self, requests: list[ReplicaRequest]) -> list[bytes]:
        records = [OutcomeRecord.decode(request.record) for request in requests]
        results: list[bytes] = []
        if [request.record for request in requests] == [record for record, _ in self._prepared]:
            results, self._prepared = [result for _, result in self._prepared], []
        else:
            self._discard_prepared()
            self._begin(requests[0])
        try:
            for request, record in zip(requests[len(results) :], records[len(results) :]):
                results.append(self._replay(request, record))
        except MachineFailure:
            # A restart with other code continues at the command that failed.
            self._commit_progress(requests[: len(results)], records[: len(results)])
            raise
        self._commit_progress(requests, records)
        return results

    def _commit_progress(self, requests: list[ReplicaRequest], records: list[OutcomeRecord]) -> None:
        if requests:
            self.index = requests[-1].log_index
        if requests and self.index > self._progress.log_index:
            self._progress = _Progress(self.index, records[-1].microseconds, records[-1].seed.hex())
            self._writer.put(NodeRow.PROGRESS, ",".join(map(str, self._progress)))
        if not all(record.is_complete for record in records):
            self._require_replay()
        self._writer.end(commit=True)
        if requests and requests[0].is_upgrade:
            self._load_version()

    def _replay(self, request: ReplicaRequest, record: OutcomeRecord) -> bytes:
        """Reproduces a recorded outcome, and returns its result."""
        # Timestamps never decrease, so a later one at an earlier index is from another log.
        if (
            request.log_index <= self._progress.log_index
            and record.microseconds <= self._progress.microseconds
        ):
            if (request.log_index, record.seed.hex()) == (self._progress.log_index, self._progress.seed):
                self._is_ahead = False
            return record.result
        self._check_not_ahead()
        if not record.is_applied:
            return record.result

        def is_accepted(own: Outcome) -> bool:
            is_equal = record.has_same_changes(own) or not self.machine.verify_changes
            return own.is_applied and is_equal and record.recover_result(own) is not None

        outcome = self._execute(request, record.stamp(), keep=is_accepted)
        if not is_accepted(outcome):
            raise self._divergence(request, record, outcome)
        return record.result if record.is_complete else outcome.result

    def _execute(
        self, request: ReplicaRequest, stamp: CommandStamp, keep: Callable[[Outcome], bool]
    ) -> Outcome:
        """Runs a command or an upgrade. Rolls it back if it raises, or unless `keep` accepts its outcome."""
        self.index, context.stamp, context.is_strict = request.log_index, stamp, True
        try:
            with self._writer.command(SqlRules.RECORDED):
                result = self._run_upgrade(request.version) if request.is_upgrade else self._run_call(request)
                changes = self._writer.take_change_hash().plus(self._schema_seed())
                outcome = Outcome(True, changes, result)
                if not keep(outcome):
                    raise _Discard
        except _Discard:
            pass
        except BaseException as error:
            self._check_files()
            self._last_error = error
            outcome = Outcome.rejected(self._encode_rejection(request, error))
        return outcome

    def _schema_seed(self) -> int:
        """Nodes whose databases began with different `tables` differ, whatever a command changes."""
        return zlib.crc32(self.machine._raft_origin.encode())

    def _run_call(self, request: ReplicaRequest) -> bytes:
        result = self._dispatcher.apply(self._decode_command(request.command))
        return self.protocol.codec.encode(result, "the result of the command")

    def _run_upgrade(self, version: int) -> bytes:
        """Runs the migrations up to a version. It takes effect in this process only after the commit."""
        if version > self.version:
            raise ConfigError(f"this node supports versions up to {self.version}")
        try:
            for step in range(self.running + 1, version + 1):
                self._migrate(step)
        finally:
            self.machine._raft_version = self.running
        return b""

    def _migrate(self, version: int) -> None:
        self.machine._raft_version = version
        self._writer.run_internal(
            f"UPDATE {NODE_TABLE} SET value = ? WHERE id = ?", version, int(NodeRow.VERSION)
        )
        if has_method(self.machine, "run_version"):
            self.machine.run_version(version)  # type: ignore[attr-defined]

    def _encode_rejection(self, request: ReplicaRequest, error: BaseException) -> bytes:
        if request.is_upgrade:
            statement = self._writer.failed_statement
            where = f", in {quote_statement(statement)}" if statement else ""
            text = f"run_version raised {describe_error(error)[:_MAX_MESSAGE_LENGTH]}{where}"
            return text.encode(errors="replace")
        if isinstance(error, self.protocol.errors):
            result = self.protocol.error(error, detailed=True)
        else:
            name, trace = self._name_of(request), format_user_traceback(error)[-_MAX_MESSAGE_LENGTH:]
            key = f"{self.name}.{name} raised {type(error).__name__}"
            warn_in_background(f"{key}, and was rolled back:\n{trace}", once=key)
            result = self.protocol.undeclared_error(error, trace)
        if len(result) <= MAX_RECORDED_RESULT:
            return result
        return self.protocol.error(BadRequestError(describe_error(error)[:_MAX_MESSAGE_LENGTH]))

    def _divergence(self, request: ReplicaRequest, record: OutcomeRecord, own: Outcome) -> MachineFailure:
        theirs = ".".join(map(str, record.sqlite_version))
        advice = (
            "Restart this node with the code that the leader ran, and raise `version` to change a command"
        )
        if self.version > self.running and not request.is_upgrade:
            advice += (
                f". The command ran at version {self.running}: if the cluster was migrated since, keep "
                f"version = {self.version}, and restore the earlier behaviour under "
                f"`if self.cluster_version <= {self.running}`"
            )
        if theirs != sqlite3.sqlite_version:
            advice += (
                f". The leader had SQLite {theirs}, and this node has {sqlite3.sqlite_version}: use the newer"
            )
        if own.is_applied:
            what = "has another result here" if record.has_same_changes(own) else "changes other data here"
            advice += ". If the code is the same, `tables` was edited or the command is not deterministic"
            advice += ": see 'Repair a replica' in docs/database.md"
        else:
            what = f"here it raises {describe_error(self._last_error)}"
            advice += f".\n{format_user_traceback(self._last_error)}"
        return self._fail(
            f"{self.name}.{self._name_of(request)} at log index {request.log_index} succeeded on the leader, "
            f"but {what}. It is rolled back on this node, and remains in the log. {advice}"
        )

    def _name_of(self, request: ReplicaRequest) -> str:
        if request.is_upgrade:
            return f"run_version({request.version})"
        # The package writes the method's name first, which saves decoding a large command twice.
        prefix = b'{"call":"'
        if request.command.startswith(prefix):
            return request.command[len(prefix) :][:64].partition(b'"')[0].decode(errors="replace") + "()"
        with contextlib.suppress(BadRequestError):
            if isinstance(self._dispatcher, MethodDispatcher):
                return f"{call_of(self._decode_command(request.command))[1] or 'apply'}()"
        return "apply()"

    def _begin(self, first: ReplicaRequest) -> None:
        self._writer.begin(is_migration=first.is_upgrade and has_method(self.machine, "run_version"))

    def _discard_prepared(self) -> None:
        """Rolls back a batch whose records another leader has replaced."""
        if self._prepared:
            self._prepared = []
            self._writer.end(commit=False)

    def _load_version(self) -> None:
        self.running = self.machine._raft_version = self._writer.get(NodeRow.VERSION)

    def _check_not_ahead(self) -> None:
        if self._is_ahead:
            self._writer.discard()
            raise self._fail(
                f"{self._file} had commands that are not in the log, which was replaced or rolled back. "
                "Restart the node, which rebuilds the file"
            )

    def _require_replay(self) -> None:
        """Makes a restart begin at the last snapshot, so that it computes the results that the log lacks."""
        self._writer.put(NodeRow.MARK, None)
        self._writer.put(NodeRow.NEEDS_REPLAY, 1)

    def _apply_direct(self, requests: list[ReplicaRequest]) -> list[bytes]:
        """Applies commands without records, as 0.3.0 does. A simulation gives them a stamp."""
        with self._direct_transaction(is_migration=False):
            results = []
            for request in requests:
                self.index = request.log_index
                results.append(self._apply(request.command, False))
                self._check_files()
        return results

    @contextlib.contextmanager
    def _direct_transaction(self, *, is_migration: bool) -> Iterator[None]:
        self._check_not_ahead()
        self._writer.begin(is_migration=is_migration)
        self._require_replay()
        try:
            yield
        finally:
            self._writer.end(commit=True)

    def _direct_command(self) -> contextlib.AbstractContextManager[None]:
        context.stamp = CommandStamp.simulated(self.index) if self.is_simulated else None
        return self._writer.command(SqlRules.STAMPED if self.is_simulated else SqlRules.LEGACY)

    def _run(self, command: Any, _is_due: bool) -> Any:
        with self._direct_command():
            result = self._dispatcher.apply(command)
        if isinstance(self._dispatcher, MethodDispatcher) and command.get("wait") is True:
            # The caller does not see this, but nodes compare it.
            result["tables"] = self.machine._raft_origin
        return result

    def _switch_version(self) -> None:
        """Migrates without a record: in a simulation, or because a leader with 0.3.0 has switched."""
        is_migration = has_method(self.machine, "run_version")
        with self._direct_transaction(is_migration=is_migration), self._direct_command():
            self._migrate(self.running)

    @contextlib.contextmanager
    def _failing_on_host_errors(self) -> Iterator[None]:
        try:
            yield
        finally:
            self._check_files()

    def _check_files(self) -> None:
        writer = self.machine.db._writer
        if writer is not None and writer.host_failure:
            raise self._fail(f"{self.name} cannot continue: {writer.host_failure}") from None


def _read_node_table(folder: Path) -> dict[int, Any]:
    """Returns the rows of the node's own table, or none if the file is missing or unreadable."""
    try:
        with contextlib.closing(connect_read_only(folder / DATABASE_FILE)) as connection:
            return dict(connection.execute(f"SELECT id, value FROM {NODE_TABLE}").fetchall())
    except sqlite3.Error:
        return {}


def _reproduces(own: Outcome, record: OutcomeRecord) -> bool:
    return record.has_same_changes(own) and record.recover_result(own) is not None
