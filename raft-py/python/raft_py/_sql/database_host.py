"""Runs a `Database`: the leader decides the outcome of each command, and the log records it.

The leader executes a batch in an open transaction (prepare). The replica appends the outcomes to the log, and
only then does any node commit them, or any caller receive a result. A record's first byte selects what
replays it: `_sql/statement_executor.py`, or `_sql/level5_executor.py`.

Because the log has the results, a restart need not execute a command again. The file stores how far it is.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import sqlite3
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Protocol, TypeVar, Union, cast

from raft_py._errors import BadRequestError, ConfigError, DiskFullError
from raft_py._log import warn_in_background
from raft_py._objects.execution_context import CommandStamp, context
from raft_py._objects.machine_host import MachineFailure, call_of, describe_error, format_user_traceback
from raft_py._objects.machine_protocol import has_method
from raft_py._objects.method_dispatcher import MethodDispatcher
from raft_py._objects.on_disk import OnDisk, OnDiskHost
from raft_py._objects.replicated import is_replicated, node_of
from raft_py._sql import statement_executor
from raft_py._sql.change_hash import hash_database
from raft_py._sql.command_clock import last_reset, next_stamp
from raft_py._sql.command_guard import CommandCrashed, CommandGuard, CommandInterrupted
from raft_py._sql.connection import Connection
from raft_py._sql.errors import StatementError, quote_statement
from raft_py._sql.failures import Failure, is_corrupt
from raft_py._sql.level5_executor import Level5Executor
from raft_py._sql.outcome_record import MAX_RECORDED_RESULT, Outcome, OutcomeRecord, ReplicaRequest, Step
from raft_py._sql.rules import NODE_TABLE
from raft_py._sql.snapshot_marks import SnapshotMarks
from raft_py._sql.statement_record import TAG, StatementRecord
from raft_py._sql.statement_recorder import Unrecordable
from raft_py._sql.writer import NodeRow, SqlRules, Writer, connect_read_only

DATABASE_FILE = "state.sqlite3"
_MAX_MESSAGE_LENGTH = 4000
# A batch ends with the record that exceeds this.
_MAX_BATCH_BYTES = 4 << 20
_DISK_RETRY_SECONDS = 0.5
_INTERRUPTED_MIGRATION = (
    "The migration of {} to version {} was rolled back, because its node stops or has removed the object. "
    "The next leader begins it again. If workers are recycled before it ends, as with --max-requests, turn "
    "that off, or keep a script with the same code running"
)

_Record = Union[OutcomeRecord, StatementRecord]
_T = TypeVar("_T")


class _Progress(NamedTuple):
    """The last recorded command in the file."""

    log_index: int = 0
    microseconds: int = 0
    seed: str = ""


class _Prepared(NamedTuple):
    """A command that this node has executed as the leader."""

    encoded: bytes
    record: _Record
    result: bytes


class SqlMachine(Protocol):
    """What the host needs of a `Database`. The prefix keeps names from clashing with the program's."""

    db: Connection
    command_timeout: float | None
    verify_changes: bool
    _raft_origin: str
    _raft_version: int
    _raft_migration: int

    def _raft_check_first_tables(self, root: Path) -> None: ...

    def _raft_connect_reader(self, file: Path) -> sqlite3.Connection: ...

    def _raft_digest(self, file: Path) -> int | None: ...


class DatabaseHost(OnDiskHost):
    """A `Database` as the native module uses it."""

    records_outcomes = True
    machine: SqlMachine  # type: ignore[assignment]  # It is an `OnDisk` too.

    def __init__(self, machine: SqlMachine, on: str | None = None) -> None:
        super().__init__(cast(OnDisk, machine), on)
        self.protocol.codec.write_as(sqlite3.Row, dict)
        self._progress = _Progress()
        self._clock_reset = 0
        self._marks = SnapshotMarks()
        self._request: ReplicaRequest | None = None
        """The command that is being executed or replayed."""
        self._is_ahead = False
        """Whether the file has commands that the replica has yet to pass since the start."""
        self._prepared: list[_Prepared] = []
        """The commands in the open transaction."""
        self._level = 0
        """The cluster version when a command last needed it. 0 without a node."""
        self._level5 = Level5Executor(self)
        self._guard = CommandGuard(self.name, machine.command_timeout, self.protocol)
        self.command_guard = self._guard.native

    def _create_dispatcher(self) -> Any:
        """A database without commands is read-only, with the data of its `tables`."""
        if is_replicated(self.machine) or has_method(self.machine, "apply"):
            return super()._create_dispatcher()
        return MethodDispatcher(self._parts)

    @property
    def writer(self) -> Writer:
        """The connection of the open database."""
        assert self.machine.db._writer is not None
        return self.machine.db._writer

    @property
    def complaint(self) -> str | None:
        """Names the commands that this node has rejected as nondeterministic."""
        names = ", ".join(sorted(self._level5.nondeterministic))
        return f"{names} would make the copies of {self.name} differ, and was rejected" if names else None

    def check_start(self, data_dir: Path | None) -> None:
        """Raises ConfigError if the node would replay its whole log on another initial schema, or if the
        database was migrated to a version that this code lacks."""
        if data_dir is None:
            return
        root = data_dir / f"database-{self.name}"
        if not any(data_dir.glob("snapshot-*[0-9]")):  # An unfinished one has a suffix.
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
        self.writer.can_record_deferral = self._has_level_7
        with self._calling("open", folder):
            index, microseconds, seed = (self.writer.get(NodeRow.PROGRESS) or "0,0,").split(",")
            self._load_version()
            self._clock_reset = self.writer.get(NodeRow.CLOCK_RESET) or 0
            self._marks.load(self.writer)
        self._progress = _Progress(int(index), int(microseconds), seed)
        self._is_ahead, self._prepared = self._progress.log_index > self.index, []
        return mark

    def resume_from(self, mark: str) -> bool:
        """Continues from an earlier snapshot, if possible. Corruption may be why the last one has failed."""
        index = self._marks.rewind(mark)
        if index is None or is_corrupt(lambda: self.machine._raft_connect_reader(self._file)):
            return False
        self.index, self._is_ahead = index, self._progress.log_index > index
        return True

    def save(self, mark: str) -> None:
        """Commits a snapshot's mark."""
        self._was_ahead_at_save = self._is_ahead
        if not self._is_ahead:
            with self._failing_on_host_errors():
                self._discard_prepared()
                self._awaiting_disk_space(lambda: self._marks.add(self.writer, self._saved_mark(mark)))
            self._awaiting_disk_space(functools.partial(super().save, mark))

    def copy(self, folder: str | Path, is_compared: bool = True) -> None:
        """Copies the saved state. A backup of later commands would not match its log index."""
        if self._was_ahead_at_save:
            raise MachineFailure(f"{self.name} already has later commands. The next snapshot will succeed")
        super().copy(folder)
        self.digest_of_copy = self.machine._raft_digest(Path(folder, DATABASE_FILE)) if is_compared else None

    def close(self) -> None:
        """Closes the database. If the node continues, a snapshot replaces the folder, so reads must end."""
        readers = self.machine.db._readers
        if readers is not None and self._is_node_running():
            readers.close_all()
        super().close()

    def query(self, question: bytes, _may_write: bool = True) -> bytes:
        """Runs a query on one state, beside the commands. An empty one only waits for them."""
        with self.machine.db if question else contextlib.nullcontext():
            return super().query(question)

    def digest(self) -> int:
        """Hashes all rows, in a simulation."""
        return hash_database(self.writer.run_internal)

    def apply(self, batch: Sequence[tuple[int, bytes]]) -> list[bytes]:
        """Carries out the replica's requests, which all have the same step. An upgrade comes alone."""
        with context.entered("apply", self), self._failing_on_host_errors():
            if self.is_simulated:
                return [self._simulate(index, command, is_upgrade=False) for index, command in batch]
            requests = [ReplicaRequest.decode(index, data) for index, data in batch]
            if requests[0].step is Step.DIRECT:
                results = self._apply_direct(requests)
            elif requests[0].step is Step.COMMIT:
                results = self._awaiting_disk_space(lambda: self._commit(requests))
            else:
                return self._awaiting_disk_space(lambda: self._prepare(requests))
        self._notify_waiters()
        return results

    def _awaiting_disk_space(self, transaction: Callable[[], _T]) -> _T:
        """Retries a transaction until the disk has space for it, or the node stops."""
        is_waiting = False
        try:
            while True:
                try:
                    return transaction()
                except Exception:
                    if self.writer.failure is not Failure.DISK_FULL or not self._is_node_running():
                        raise
                if not is_waiting:
                    self._guard.native.set_disk_full(self.writer.failure_reason)
                    warn_in_background(f"{self.name} waits: {self.writer.failure_reason}")
                is_waiting, self._prepared, self.failure = True, [], ""
                self.writer.recover()
                time.sleep(_DISK_RETRY_SECONDS)
        finally:
            if is_waiting:
                self._guard.native.set_disk_full(None)

    def _is_node_running(self) -> bool:
        node = node_of(self.machine)
        return node is not None and node.is_open

    def _has_level_7(self) -> bool:
        """Whether all members can replay deferred foreign keys, and timestamps that decrease."""
        if self._level < 7 and (node := node_of(self.machine)) and (native := node.native):
            self._level = native.status(None)["level"]
        return self._level == 0 or self._level >= 7

    def _prepare(self, requests: list[ReplicaRequest]) -> list[bytes]:
        self._discard_prepared()
        self._check_not_ahead()
        self._begin(requests[0])
        microseconds, size = self._progress.microseconds, 0
        for request in requests:
            stamp = next_stamp(self.name, microseconds, may_decrease=self._has_level_7)
            try:
                record, result = self._decide_guarded(request, stamp)
            except CommandInterrupted:
                self._prepared = []
                if self.writer.failure in (None, Failure.COMMAND, Failure.DISK_FULL):
                    self.writer.recover()
                break
            except sqlite3.Error:
                if self.writer.failure not in (Failure.COMMAND, Failure.DISK_FULL):
                    raise
                result = self._reject_after_failure(request, requests)
                # Without a new timestamp, its commit writes nothing, and so succeeds on a full disk.
                record = OutcomeRecord.of(Outcome.rejected(result), CommandStamp(microseconds, stamp.seed))
            microseconds = record.microseconds
            self._prepared.append(_Prepared(record.encode(), record, result))
            size += len(self._prepared[-1].encoded)
            if size > _MAX_BATCH_BYTES and request.step is not Step.PREPARE:
                break
        return [it.encoded for it in self._prepared] + [b""] * (len(requests) - len(self._prepared))

    def _decide_guarded(self, request: ReplicaRequest, stamp: CommandStamp) -> tuple[_Record, bytes]:
        if request.step is Step.PREPARE:
            return self._decide(request, stamp)
        try:
            return self._guard.run(request, lambda: self._decide(request, stamp))
        except CommandCrashed as crash:
            result = (
                str(crash).encode()
                if request.is_upgrade
                else self.protocol.error(BadRequestError(*crash.args))
            )
            return OutcomeRecord.of(Outcome.rejected(result), stamp), result

    def interrupt(self) -> None:
        """Ends a command that has timed out or was abandoned. Another thread calls this."""
        self._guard.interrupt(self.writer.interrupt)

    def describe_progress(self) -> str | None:
        """Says how far the running command is. Another thread calls this."""
        request, writer = self._request, self.machine.db._writer
        if request is None or writer is None or writer.command_thread is None:
            return None
        name, count = self.name_of(request), writer.statement_count
        return f"{name} has reached statement {count}, {quote_statement(writer.statement)}" if count else name

    def _decide(self, request: ReplicaRequest, stamp: CommandStamp) -> tuple[_Record, bytes]:
        """Executes a command on the leader, and returns its record and result."""
        obstacle = ""
        if request.step is not Step.PREPARE:
            try:
                record = statement_executor.prepare(self, request, stamp)
                return record, record.result
            except Unrecordable as error:
                obstacle, stamp = str(error), CommandStamp(stamp.microseconds, stamp.seed)
        outcome = self._level5.decide(request, stamp, obstacle)
        return OutcomeRecord.of(outcome, stamp, is_complete=bool(obstacle)), outcome.result

    def _reject_after_failure(self, request: ReplicaRequest, batch: list[ReplicaRequest]) -> bytes:
        """Returns the result of a command that has aborted the transaction, and restores the earlier ones."""
        writer = self.writer
        kind = DiskFullError if writer.failure is Failure.DISK_FULL else StatementError
        message = f"{self.name_of(request)} was rolled back: {writer.failure_reason}"
        warn_in_background(f"{self.name}.{message}", once=f"{self.name}.{message}")
        writer.recover()
        self._begin(request)
        for earlier, prepared in zip(batch, self._prepared):
            self._replay(earlier, prepared.record)
        return message.encode() if request.is_upgrade else self.protocol.error(kind(message), detailed=True)

    def _commit(self, requests: list[ReplicaRequest]) -> list[bytes]:
        if [request.record for request in requests] == [it.encoded for it in self._prepared]:
            records, results = [it.record for it in self._prepared], [it.result for it in self._prepared]
            self._prepared = []
        else:
            records, results = [_decode_record(request.record) for request in requests], []
            self._discard_prepared()
            self._begin(requests[0], records[0])
            is_new = not self._is_ahead and requests[0].log_index > self._progress.log_index
            if is_new and statement_executor.replay_together(self, requests, records):
                results = [record.result for record in records]
        try:
            for request, record in zip(requests[len(results) :], records[len(results) :]):
                results.append(self._replay(request, record))
        except MachineFailure:
            # A restart with other code continues at the command that failed.
            self._commit_progress(requests[: len(results)], records[: len(results)])
            raise
        self._commit_progress(requests, records)
        return results

    def _commit_progress(self, requests: list[ReplicaRequest], records: list[_Record]) -> None:
        progress = self._progress
        if requests:
            self.index = requests[-1].log_index
        has_changes = any(it.is_applied or it.microseconds != progress.microseconds for it in records)
        if has_changes and self.index > progress.log_index:
            times = ((request.log_index, record.microseconds) for request, record in zip(requests, records))
            if reset := last_reset(progress.microseconds, (it for it in times if it[0] > progress.log_index)):
                self.writer.put(NodeRow.CLOCK_RESET, reset)
                self._clock_reset = reset
            progress = _Progress(self.index, records[-1].microseconds, records[-1].seed.hex())
            self.writer.put(NodeRow.PROGRESS, ",".join(map(str, progress)))
        if records and isinstance(records[-1], StatementRecord):
            self._level5.nondeterministic.clear()
        if any(isinstance(record, OutcomeRecord) and not record.is_complete for record in records):
            self._require_replay()
        self.writer.end(commit=has_changes)
        self._progress = progress
        if requests and requests[0].is_upgrade:
            self._load_version()

    def _replay(self, request: ReplicaRequest, record: _Record) -> bytes:
        """Reproduces a recorded outcome, and returns its result."""
        # After the last reset, timestamps never decrease: a later one at an earlier index is of another log.
        if request.log_index <= self._progress.log_index and (
            record.microseconds <= self._progress.microseconds or request.log_index < self._clock_reset
        ):
            if (request.log_index, record.seed.hex()) == (self._progress.log_index, self._progress.seed):
                self._is_ahead = False
            return record.result
        self._check_not_ahead()
        if not record.is_applied:
            return record.result
        if isinstance(record, StatementRecord):
            return statement_executor.replay(self, request, record)
        return self._level5.replay(request, record)

    def enter(self, request: ReplicaRequest, stamp: CommandStamp) -> None:
        """Sets the context in which a command runs."""
        self.index, context.stamp, context.is_strict = request.log_index, stamp, True
        self._request = request

    def schema_seed(self) -> int:
        """Nodes whose databases began with different `tables` differ, whatever a command changes."""
        return zlib.crc32(self.machine._raft_origin.encode())

    def run_method(self, request: ReplicaRequest) -> bytes:
        """Runs the program's code. A new version takes effect in this process only after the commit."""
        if not request.is_upgrade:
            result = self._guard.interruptibly(self._dispatcher.apply, self._decode_command(request.command))
            return self.protocol.codec.encode(result, "the result of the command")
        for version in self.versions_up_to(request.version):
            self._migrate(version)
        return b""

    def versions_up_to(self, version: int) -> range:
        """Returns the migrations of an upgrade."""
        if version > self.version:
            raise ConfigError(f"this node supports versions up to {self.version}")
        return range(self.running + 1, version + 1)

    def _migrate(self, version: int) -> None:
        self.writer.set_version(version)
        try:
            self.machine._raft_migration = version
            if has_method(self.machine, "run_version"):
                self._guard.interruptibly(self.machine.run_version, version)  # type: ignore[attr-defined]
        finally:
            self.machine._raft_migration = 0

    def encode_rejection(self, request: ReplicaRequest, error: BaseException) -> bytes:
        """Returns the result of a command that has raised."""
        if isinstance(wrapped := getattr(error, "orig", None), (sqlite3.Error, BadRequestError)):
            error = wrapped  # SQLAlchemy's exception cannot be sent.
        if self.is_simulated and (request.is_upgrade or not isinstance(error, self.protocol.errors)):
            raise self._stop(self.name_of(request), error) from error
        if request.is_upgrade and isinstance(error, CommandInterrupted):
            warn_in_background(_INTERRUPTED_MIGRATION.format(self.name, request.version), is_visible=True)
            return b"the node has stopped"
        if request.is_upgrade:
            statement = self.writer.failed_statement
            where = f", in {quote_statement(statement)}" if statement else ""
            text = f"run_version raised {describe_error(error)[:_MAX_MESSAGE_LENGTH]}{where}"
            warning = f"The upgrade of {self.name} to version {request.version} was rolled back: {text}"
            warn_in_background(warning, once=warning, is_visible=True)
            return text.encode(errors="replace")
        if isinstance(error, self.protocol.errors):
            result = self.protocol.error(error, detailed=True)
        else:
            name, trace = self.name_of(request), format_user_traceback(error)[-_MAX_MESSAGE_LENGTH:]
            key = f"{self.name}.{name} raised {type(error).__name__}"
            warn_in_background(f"{key}, and was rolled back:\n{trace}", once=key)
            result = self.protocol.undeclared_error(error, trace)
        if len(result) <= MAX_RECORDED_RESULT:
            return result
        return self.protocol.error(BadRequestError(describe_error(error)[:_MAX_MESSAGE_LENGTH]))

    def diverged(self, request: ReplicaRequest, symptom: str, advice: str) -> MachineFailure:
        """Fails the object, because it cannot reproduce a record."""
        return self._fail(
            f"{self.name}.{self.name_of(request)} at log index {request.log_index} succeeded on the leader, "
            f"but {symptom}. It is rolled back on this node, and remains in the log. {advice}"
        )

    def name_of(self, request: ReplicaRequest) -> str:
        """Names the method of a command, for messages."""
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

    def _begin(self, first: ReplicaRequest, record: _Record | None = None) -> None:
        is_migration = first.is_upgrade and (
            bool(record.steps)
            if isinstance(record, StatementRecord)
            else has_method(self.machine, "run_version")
        )
        self.writer.begin(is_migration=is_migration)

    def _discard_prepared(self) -> None:
        """Rolls back a batch whose records another leader has replaced."""
        if self._prepared:
            self._prepared = []
            self.writer.end(commit=False)

    def _load_version(self) -> None:
        self.running = self.machine._raft_version = self.writer.get(NodeRow.VERSION)

    def _check_not_ahead(self) -> None:
        if self._is_ahead:
            self.writer.set_aside()
            raise self._fail(
                f"{self._file} had commands that are not in the log, which was replaced or rolled back. "
                "Restart the node, which rebuilds the file"
            )

    def _require_replay(self) -> None:
        """Makes a restart begin at the last snapshot, so that it computes the results that the log lacks."""
        self.writer.put(NodeRow.MARK, None)
        self.writer.put(NodeRow.NEEDS_REPLAY, 1)
        self._marks.clear()

    def _apply_direct(self, requests: list[ReplicaRequest]) -> list[bytes]:
        """Applies commands without records, as 0.3.0 does."""
        with self._direct_transaction(is_migration=False):
            results = []
            for request in requests:
                results += self._apply_each([(request.log_index, request.command)], {})
                self._check_files()
        return results

    @contextlib.contextmanager
    def _direct_transaction(self, *, is_migration: bool) -> Iterator[None]:
        self._check_not_ahead()
        self.writer.begin(is_migration=is_migration)
        self._require_replay()
        try:
            yield
        finally:
            self.writer.end(commit=True)

    def _direct_command(self) -> contextlib.AbstractContextManager[None]:
        context.stamp = None
        return self.writer.command(SqlRules.LEGACY)

    def run_unresolved(self, command: Any, _shape: object) -> Any:
        """Applies a command without a record."""
        with self._direct_command():
            result = self._dispatcher.apply(command)
        if isinstance(self._dispatcher, MethodDispatcher) and command.get("wait") is True:
            # The caller does not see this, but nodes compare it.
            result["tables"] = self.machine._raft_origin
        return result

    def _simulate(self, index: int, command: bytes, *, is_upgrade: bool) -> bytes:
        """The first server that reaches a command decides it. Every server then replays that record."""
        request = ReplicaRequest(index, Step.PREPARE_STATEMENTS, is_upgrade, b"", command)
        history = hashlib.blake2b(f"{self._progress.seed} {index} ".encode() + command).digest()
        if history not in self.simulated_records:
            self._begin(request)
            self.simulated_records[history] = self._decide(request, CommandStamp.simulated(index))[0].encode()
            self.writer.end(commit=False)
        with self._direct_transaction(is_migration=is_upgrade):
            result = self._replay(request, _decode_record(self.simulated_records[history]))
            self.index, self._progress = index, _Progress(seed=history.hex())
            self.writer.put(NodeRow.PROGRESS, ",".join(map(str, self._progress)))
        self._load_version()
        return result

    def run_version(self, version: int) -> None:
        """Switches to a version. Outside a simulation, an upgrade with a record has usually done so."""
        if self.is_simulated and version > self.running:
            with context.entered("apply", self):
                self._simulate(self.index, version.to_bytes(4, "little"), is_upgrade=True)
        super().run_version(version)

    def _switch_version(self) -> None:
        """Migrates without a record, because a leader with 0.3.0 has switched."""
        is_migration = has_method(self.machine, "run_version")
        with self._direct_transaction(is_migration=is_migration), self._direct_command():
            self._migrate(self.running)
        self.machine._raft_version = self.running

    @contextlib.contextmanager
    def _failing_on_host_errors(self) -> Iterator[None]:
        try:
            yield
        finally:
            self._request = None
            self._check_files()

    def _check_files(self) -> None:
        writer = self.machine.db._writer
        if writer is not None and writer.failure:
            raise self._fail(f"{self.name} cannot continue: {writer.failure_reason}") from None


def _decode_record(data: bytes) -> _Record:
    return StatementRecord.decode(data) if data[0] == TAG else OutcomeRecord.decode(data)


def _read_node_table(folder: Path) -> dict[int, Any]:
    """Returns the rows of the node's own table, or none if the file is missing or unreadable."""
    try:
        with contextlib.closing(connect_read_only(folder / DATABASE_FILE)) as connection:
            return dict(connection.execute(f"SELECT id, value FROM {NODE_TABLE}").fetchall())
    except sqlite3.Error:
        return {}
