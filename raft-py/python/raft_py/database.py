"""State machines whose state is on disk: `Database` for SQLite, and `OnDisk` for other storage."""

from __future__ import annotations

import contextlib
import hashlib
import sqlite3
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raft_py._errors import ConfigError
from raft_py._log import warn_in_background
from raft_py._machine_protocol import has_method
from raft_py._on_disk import OnDisk
from raft_py._replicated import latest, wake
from raft_py._sql_connection import MARK, TABLES, VERSION, Connection, Cursor
from raft_py._sql_errors import StatementError
from raft_py._sql_rules import NODE_TABLE, refused_setting

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["Connection", "Cursor", "Database", "OnDisk", "StatementError"]

_FILE = "state.sqlite3"
_IN_MEMORY = Path(":memory:")
# It lies beside the state's folder, which a restart without a snapshot empties.
_FIRST_TABLES = "tables"
_ADVICE = "Change it back, raise the version, and alter the tables in run_version"
_PRAGMAS = (
    "journal_size_limit = 67108864",
    # A commit that a power failure undoes only makes the node unpack its snapshot.
    "synchronous = NORMAL",
    "foreign_keys = ON",
)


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

    Each command is applied as a whole or not at all. Its caller gets `sqlite3.IntegrityError`,
    `StatementError`, `sqlite3.ProgrammingError` for a refused statement, `BadRequestError`, and what the
    class lists in `errors`. Any other exception stops the node, as does a statement that names a missing
    table, column or function. An `sqlite3.Row` in an answer arrives as a dictionary.

    Only the database is state: attributes of the object are neither saved nor restored.
    """

    tables = ""
    """The SQL that creates the first state, such as a dump. Never change it: raise `version`, and alter the
    tables in `run_version`."""
    errors: Any = (sqlite3.IntegrityError, sqlite3.ProgrammingError, StatementError)
    db: Connection
    """The database. Commands can change it, and every thread can read it."""

    _raft_node_only_methods = (*OnDisk._raft_node_only_methods, "configure")
    _raft_conversions = ((sqlite3.Row, dict),)
    _raft_version = 1

    def __new__(cls, *_arguments: Any, **_named: Any) -> Self:
        # Not in `__init__`, which a subclass may replace.
        self = super().__new__(cls)
        self.db = Connection(lambda: latest(self), lambda: wake(self))
        return self

    def __init__(self) -> None:
        """Takes no arguments: the node chooses the file."""

    @property
    def cluster_version(self) -> int:
        """The version that the cluster runs, as far as this copy has come."""
        return self._raft_version

    def configure(self, connection: sqlite3.Connection) -> None:
        """Prepares each new connection. Override it to set pragmas or `row_factory`, or to add functions."""

    def open(self, folder: Path) -> str | None:
        """The node calls this; see `OnDisk`."""
        db = self.db
        with db._lock:
            # With WAL, a copy reads the last commit while commands continue.
            db._open(self._connect(folder / _FILE, "WAL"), folder / _FILE)
            mark: str | None = db._get(MARK)
            self._raft_version = db._get(VERSION) or 1
            if db._get(TABLES) is None:
                self._raft_check_first_tables(folder.parent / _FIRST_TABLES)
                with db._migration():
                    db.executescript(self.tables)
                    db._put(TABLES, _hash(self.tables))
                    db._put(VERSION, 1)
            self._raft_origin = db._get(TABLES)
            if self._raft_origin != _hash(self.tables):
                kind = type(self).__name__
                warn_in_background(
                    f"{kind}.tables has changed, which has no effect on the existing database. {_ADVICE}"
                )
        return mark

    def _raft_check_first_tables(self, file: Path) -> None:
        """Refuses to apply the log to other tables than the last time."""
        first = file.read_text(errors="replace").strip("\0") if file.exists() else ""
        if not first:
            file.write_text(_hash(self.tables))
        elif first != _hash(self.tables):
            raise ConfigError(
                f"{type(self).__name__}.tables has changed since this node first ran, so its copy would "
                f"differ. {_ADVICE}. If the earlier tables were a mistake of this node only, delete {file}"
            )

    def save(self, mark: str) -> None:
        """The node calls this; see `OnDisk`."""
        self.db._save(mark)

    def copy(self, folder: Path) -> None:
        """The node calls this; see `OnDisk`."""
        with contextlib.closing(self._connect(folder / _FILE, "OFF")) as target:
            target.execute("PRAGMA synchronous = OFF")
            self.db._copy(target)
            # A backup copies pages without looking at them. Corruption must not reach the other nodes.
            target.row_factory = None
            (verdict,) = target.execute("PRAGMA quick_check(1)").fetchone()
        if verdict != "ok":
            raise sqlite3.DatabaseError(verdict)

    def close(self) -> None:
        """The node calls this; see `OnDisk`."""
        self.db._close()

    def _connect(self, file: Path, journal_mode: str) -> sqlite3.Connection:
        connection = sqlite3.connect(file, isolation_level=None, check_same_thread=False)
        try:
            for pragma in _PRAGMAS:
                connection.execute(f"PRAGMA {pragma}").close()
            self._raft_configure(connection)
            # This comes last: it writes the file's header, which fixes `auto_vacuum` and `page_size`.
            connection.execute(f"PRAGMA journal_mode = {journal_mode}").close()
        except BaseException:
            connection.close()
            raise
        return connection

    def _raft_configure(self, connection: sqlite3.Connection) -> None:
        """Calls `configure`, and watches its pragmas."""
        kind = type(self).__name__
        settings: dict[str, str] = {}

        def authorize(action: int, name: str | None, value: str | None, *_: object) -> int:
            if action != sqlite3.SQLITE_PRAGMA or name is None or value is None:
                return sqlite3.SQLITE_OK
            settings[name.lower()] = value.lower()
            return sqlite3.SQLITE_IGNORE if name.lower() == "journal_mode" else sqlite3.SQLITE_OK

        connection.set_authorizer(authorize)
        self.configure(connection)
        connection.set_authorizer(lambda *_: sqlite3.SQLITE_OK)  # None needs Python 3.11.
        for pragma, value in settings.items():
            if refusal := refused_setting(pragma, value):
                raise ConfigError(f"{kind}.configure cannot be used: {refusal}")
        with contextlib.closing(connection.cursor()) as cursor:
            cursor.row_factory = None
            is_wanted = settings.get("auto_vacuum", "none") not in ("none", "0")
            if is_wanted and cursor.execute("PRAGMA auto_vacuum").fetchall() == [(0,)]:
                warn_in_background(
                    f"{kind}.configure sets auto_vacuum, which has no effect on the existing database"
                )

    def _raft_check(self) -> None:
        db = Connection(lambda: None, lambda: None)
        try:
            db._open(self._connect(_IN_MEMORY, "MEMORY"), _IN_MEMORY)
            with db._migration():
                db.executescript(self.tables)
        except sqlite3.Error as error:
            raise ConfigError(f"{type(self).__name__}.tables cannot be used: {error}") from None
        finally:
            db._close()

    @contextlib.contextmanager
    def _raft_changing(self, version: int) -> Iterator[None]:
        is_new = version != self._raft_version
        with self.db._migration() if is_new and has_method(self, "run_version") else self.db._command():
            if is_new:
                self.db._internal(f"UPDATE {NODE_TABLE} SET value = ? WHERE id = ?", version, VERSION)
                self._raft_version = version
            yield

    def _raft_is_held(self) -> bool:
        return threading.get_ident() in self.db._readers

    def _raft_problem(self) -> str:
        return self.db._problem

    def _raft_digest(self) -> int:
        db = self.db
        digest = hashlib.blake2b(digest_size=8)
        with db._lock:
            tables = db._internal("SELECT name, sql FROM sqlite_master WHERE type = 'table' ORDER BY name")
            # The tables behind a virtual one, such as a text index, depend on the times of the commits.
            hidden = [name for name, sql in tables if sql.upper().startswith("CREATE VIRTUAL")]
            for name, _ in tables:
                if not name.startswith((NODE_TABLE, *hidden)):
                    quoted = name.replace('"', '""')
                    rows = sorted(map(repr, db._internal(f'SELECT * FROM "{quoted}"')))
                    digest.update(repr((name, rows)).encode())
        return int.from_bytes(digest.digest(), "little")
