"""State machines whose state is on disk: `Database` for SQLite, and `OnDisk` for other storage."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import inspect
import sqlite3
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raft_py._errors import ConfigError
from raft_py._log import warn_in_background
from raft_py._objects.class_checks import check_hook
from raft_py._objects.class_traits import ClassTraits, declare_traits, traits_of
from raft_py._objects.execution_context import context
from raft_py._objects.on_disk import OnDisk
from raft_py._objects.replicated import check_own_object, latest, wake
from raft_py._sql.connection import Connection, Cursor
from raft_py._sql.database_digest import digest_database
from raft_py._sql.database_file import IN_MEMORY, NodeRow, connect_read_only
from raft_py._sql.database_host import DATABASE_FILE, DatabaseHost
from raft_py._sql.errors import StatementError
from raft_py._sql.failures import find_corruption
from raft_py._sql.files import create_for_directory_owner
from raft_py._sql.functions import DeterministicFunctions
from raft_py._sql.initial_schema import load_script
from raft_py._sql.pragmas import UNTRUSTED_SCHEMA
from raft_py._sql.program_functions import InterceptingConnection
from raft_py._sql.readers import ReaderPool
from raft_py._sql.rules import NODE_TABLE, refused_setting
from raft_py._sql.writer import SqlRules, Writer

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["Connection", "Cursor", "Database", "OnDisk", "StatementError"]

# It lies beside the state's folder, which a restart may empty.
_INITIAL_SCHEMA_FILE = "tables"
_ADVICE = "Change it back, raise the version, and alter the tables in run_version"
_PRAGMAS = (
    "journal_size_limit = 67108864",
    # A commit that a power failure undoes is replayed from the log.
    "synchronous = NORMAL",
    # On macOS, a plain fsync lets the drive reorder writes, so a power failure could tear a checkpoint.
    "fullfsync = ON",
    "checkpoint_fullfsync = ON",
    "foreign_keys = ON",
)
# These change the file, so they are ignored on read-only connections.
_FILE_PRAGMAS = ("auto_vacuum", "page_size", "user_version", "application_id")
# These keep an operator's sort out of the memory, whatever `configure` sets. They come before it, because a
# change of `temp_store` drops its temporary views.
_INSPECTION_PRAGMAS = {"temp_store": "FILE", "cache_size": "-2000", "threads": "0"}


def _hash(tables: str) -> str:
    return hashlib.blake2b(" ".join(tables.split()).encode(), digest_size=8).hexdigest()


class Database(OnDisk):
    """A state machine whose state is an SQLite database in the node's data directory.

    >>> from raft_py import RaftNode, latest, replicated
    >>> from raft_py.database import Database
    >>> class Ledger(Database):
    ...     tables = "CREATE TABLE payments (name TEXT, amount INTEGER)"
    ...     @replicated
    ...     def pay(self, name, amount):
    ...         self.db.execute("INSERT INTO payments VALUES (?, ?)", (name, amount))
    >>> ledger = Ledger()
    >>> peers = {"solo": "127.0.0.1:12000"}
    >>> with RaftNode("solo", 12000, peers=peers, ephemeral=True, state_machine=ledger):
    ...     ledger.pay("ann", 30)
    ...     latest(ledger).db.execute("SELECT * FROM payments").fetchall()
    [('ann', 30)]

    Only the leader runs a command, and the other replicas run its SQL statements. So a command can use the
    clock and random numbers, and its code can change at any time.

    Each command is atomic. Any exception rolls it back and reaches the caller: built-in ones, those of
    `sqlite3` and those in `errors` as themselves, and others as ConflictError. An `sqlite3.Row` in a result
    arrives as a dictionary.

    Only the database is state: attributes of the object are neither saved nor restored.
    """

    tables = ""
    """The SQL that creates the first state, such as a dump. Never change it: raise `version`, and alter the
    tables in `run_version`."""
    errors: Any = (sqlite3.IntegrityError, sqlite3.ProgrammingError, StatementError)
    verify_changes = True
    """Whether a replica must change the same rows as the leader did. Disable it only to rebuild a database
    from a log that no node can reproduce."""
    command_timeout: float | None = 30
    """After how many seconds the leader rejects a command that still runs. None disables the limit.
    Migrations have none."""
    db: Connection
    """The database. Commands can change it, and every thread can read it."""

    # A hash of the `tables` that created the file, which must be the same on all nodes.
    _raft_origin = ""
    _raft_version = 1
    # Only the running migration sees this version: other threads still read the earlier schema.
    _raft_migration = 0

    def __new__(cls, *_arguments: Any, **_named: Any) -> Self:
        # Not in `__init__`, which a subclass may replace.
        self = super().__new__(cls)
        self.db = Connection(lambda: latest(self), lambda: wake(self), lambda: check_own_object(self))
        return self

    def __init__(self) -> None:
        """Takes no arguments: the node chooses the file."""

    @property
    def cluster_version(self) -> int:
        """The version that the cluster runs, as far as this copy has come."""
        return (self._raft_migration if context.mode == "apply" else 0) or self._raft_version

    def configure(self, connection: sqlite3.Connection) -> None:
        """Prepares each new connection, including the read-only ones. Override it to set pragmas or
        `row_factory`, or to add functions."""

    def open(self, folder: Path) -> str | None:
        """The node calls this; see `OnDisk`."""
        file = folder / DATABASE_FILE
        # With WAL, readers and the copy see the last commit while commands continue.
        writer = self.db._writer = self._raft_open_writer(file, "WAL")
        if not writer.run_internal("SELECT 1 FROM sqlite_master WHERE name = ?", NODE_TABLE):
            self._raft_check_initial_schema(folder.parent, create=True)
            self._raft_create_tables(writer)
        self._raft_version, self._raft_origin = writer.get(NodeRow.VERSION), writer.get(NodeRow.TABLES)
        if self._raft_origin != _hash(self.tables):
            warn_in_background(
                f"{type(self).__name__}.tables has changed, which has no effect on the existing database. "
                f"{_ADVICE}",
                is_visible=True,
            )
        self.db._readers = ReaderPool(functools.partial(self._raft_connect_reader, file), folder.absolute())
        mark: str | None = writer.get(NodeRow.MARK)
        return mark

    def save(self, mark: str) -> None:
        """The node calls this; see `OnDisk`."""
        assert self.db._writer is not None
        self.db._writer.save(mark)

    def copy(self, folder: Path) -> None:
        """The node calls this; see `OnDisk`."""
        assert self.db._writer is not None
        with contextlib.closing(self._raft_connect(folder / DATABASE_FILE, "OFF", None)) as target:
            target.execute("PRAGMA synchronous = OFF")
            self.db._writer.copy(target)
            # A backup copies pages without looking at them. Corruption must not reach the other nodes.
            if defect := find_corruption(target):
                raise sqlite3.DatabaseError(defect)

    def close(self) -> None:
        """The node calls this; see `OnDisk`."""
        self.db._close()

    def _raft_digest(self, file: Path) -> int | None:
        try:
            with contextlib.closing(self._raft_connect(file, "OFF", None)) as copy:
                return digest_database(copy)
        except sqlite3.Error as error:  # The snapshot is more important.
            what = f"This replica of {type(self).__name__} cannot be compared with the others"
            warn_in_background(f"{what}: {error}", once=what)
            return None

    def _raft_open_writer(self, file: Path, journal_mode: str) -> Writer:
        connect = functools.partial(self._raft_connect, file, journal_mode)
        return Writer(file, connect, functools.partial(self._raft_connect_reader, file))

    def _raft_create_tables(self, writer: Writer) -> None:
        writer.begin(is_migration=True)
        writer.run_internal(f"CREATE TABLE {NODE_TABLE} (id INTEGER PRIMARY KEY, value)")
        with writer.command(writer.rules(SqlRules)):
            load_script(writer, self.tables)
        writer.put(NodeRow.TABLES, _hash(self.tables))
        writer.put(NodeRow.VERSION, 1)
        writer.end(commit=True)

    def _raft_check_initial_schema(self, root: Path, *, create: bool = False) -> None:
        """Refuses to apply the log to another initial schema than the last time."""
        file = root / _INITIAL_SCHEMA_FILE
        first = file.read_text(errors="replace").strip("\0") if file.exists() else ""
        if not first and create:
            create_for_directory_owner(file)
            file.write_text(_hash(self.tables))
        elif first and first != _hash(self.tables):
            raise ConfigError(
                f"{type(self).__name__}.tables has changed since this node first ran, so its copy would "
                f"differ. {_ADVICE}. If the earlier tables were a mistake of this node only, delete {root}"
            )

    def _raft_connect(
        self, file: Path, journal_mode: str, functions: DeterministicFunctions | None
    ) -> sqlite3.Connection:
        connection = sqlite3.connect(
            file, isolation_level=None, check_same_thread=False, factory=InterceptingConnection
        )
        try:
            for pragma in _PRAGMAS:
                connection.execute(f"PRAGMA {pragma}").close()
            if functions is not None:
                functions.install(connection)
            self._raft_check_pragmas(connection, self._raft_configure(connection, ignored=()))
            # This comes last: it writes the file's header, which fixes `auto_vacuum` and `page_size`.
            connection.execute(f"PRAGMA journal_mode = {journal_mode}").close()
        except BaseException:
            connection.close()
            raise
        return connection

    def _raft_connect_reader(self, file: Path, is_for_inspection: bool = False) -> sqlite3.Connection:
        connection = connect_read_only(file)
        fixed = _INSPECTION_PRAGMAS if is_for_inspection else {}
        try:
            connection.execute("PRAGMA foreign_keys = ON").close()  # A read of the pragma must not mislead.
            for pragma, value in fixed.items():
                connection.execute(f"PRAGMA {pragma} = {value}").close()
            self._raft_configure(connection, ignored=(*_FILE_PRAGMAS, *fixed))
        except BaseException:
            connection.close()
            raise
        return connection

    def _raft_configure(self, connection: sqlite3.Connection, ignored: tuple[str, ...]) -> dict[str, str]:
        """Calls `configure`, and returns the pragmas that it has set."""
        settings: dict[str, str] = {}

        def authorize(action: int, name: str | None, value: str | None, *_: object) -> int:
            if action == sqlite3.SQLITE_PRAGMA and (name or "").lower() == "optimize":
                return sqlite3.SQLITE_IGNORE  # It would write statistics on this node only, also on readers.
            if action != sqlite3.SQLITE_PRAGMA or name is None or value is None:
                return sqlite3.SQLITE_OK
            settings[name.lower()] = value.lower()
            return sqlite3.SQLITE_IGNORE if name.lower() in ("journal_mode", *ignored) else sqlite3.SQLITE_OK

        connection.set_authorizer(authorize)
        self.configure(connection)
        connection.set_authorizer(lambda *_: sqlite3.SQLITE_OK)  # None needs Python 3.11.
        return settings

    def _raft_check_pragmas(self, connection: sqlite3.Connection, settings: dict[str, str]) -> None:
        kind = type(self).__name__
        for pragma, value in settings.items():
            if refusal := refused_setting(pragma, value):
                raise ConfigError(f"{kind}.configure cannot be used: {refusal}")
        with contextlib.closing(connection.cursor()) as cursor:
            cursor.row_factory = None
            if "trusted_schema" in settings and cursor.execute("PRAGMA trusted_schema").fetchall() == [(0,)]:
                warn_in_background(f"{kind}.configure sets trusted_schema: {UNTRUSTED_SCHEMA}", once=kind)
            is_wanted = settings.get("auto_vacuum", "none") not in ("none", "0")
            if is_wanted and cursor.execute("PRAGMA auto_vacuum").fetchall() == [(0,)]:
                warn_in_background(
                    f"{kind}.configure sets auto_vacuum, which has no effect on the existing database"
                )

    def _raft_create_host(self, on: str | None) -> DatabaseHost:
        host = DatabaseHost(self, on)
        self._raft_check_overrides()
        writer = self._raft_open_writer(IN_MEMORY, "MEMORY")
        try:
            self._raft_create_tables(writer)
        except sqlite3.Error as error:
            raise ConfigError(f"{type(self).__name__}.tables cannot be used: {error}") from None
        finally:
            writer.close()
        return host

    def _raft_check_overrides(self) -> None:
        kind = type(self)
        if not isinstance(self.db, Connection):
            raise ConfigError(f"{kind.__name__}.db belongs to Database: give your attribute another name")
        check_hook(self, "configure", "connection")
        bases = {"super", *(base.__name__ for base in kind.__mro__)}
        for name in ("open", "save", "copy", "close"):
            method = inspect.unwrap(getattr(kind, name))
            code = getattr(method, "__code__", None)
            if code is not None and method is not getattr(Database, name) and bases.isdisjoint(code.co_names):
                raise ConfigError(
                    f"{kind.__name__}.{name} replaces the method with which the node manages the database "
                    f"file: give your method another name, or call super().{name}"
                )


declare_traits(
    Database,
    ClassTraits((*traits_of(OnDisk).node_only_methods, "configure"), is_on_disk=True, leader_stamps=True),
)
