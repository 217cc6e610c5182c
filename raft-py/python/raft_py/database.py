"""State machines whose state is on disk: `Database` for SQLite, and `OnDisk` for other storage."""

from __future__ import annotations

import contextlib
import hashlib
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raft_py._errors import ConfigError
from raft_py._log import tell
from raft_py._on_disk import OnDisk
from raft_py._replicated import latest
from raft_py._sql import MARK, TABLES, VERSION, Connection, Rows
from raft_py._sql_rules import OWN

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["Connection", "Database", "OnDisk", "Rows"]

_FILE = "state.sqlite3"
_IN_MEMORY = Path(":memory:")
_PRAGMAS = (
    # A copy reads the last commit while commands go on.
    "journal_mode = WAL",
    "journal_size_limit = 67108864",
    # A commit that a power failure undoes only makes the node unpack its snapshot.
    "synchronous = NORMAL",
    "foreign_keys = ON",
)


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
    `BadRequestError` and what the class lists in `errors`. Any other exception stops the node.

    Only the database is state: attributes of the object are neither saved nor restored.
    """

    tables = ""
    """The SQL that creates the first state. Never change it: raise `version`, and alter the tables in
    `run_version`."""
    errors: Any = (sqlite3.IntegrityError,)
    db: Connection
    """The database. Commands can change it, and every thread can read it."""

    _raft_own_use = (*OnDisk._raft_own_use, "configure")
    _raft_version = 1

    def __new__(cls, *_arguments: Any, **_named: Any) -> Self:
        # Not in `__init__`, which a subclass may replace.
        self = super().__new__(cls)
        self.db = Connection(lambda: latest(self))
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
            db._open(self._connect(folder / _FILE, _PRAGMAS), folder / _FILE)
            mark: str | None = db._get(MARK)
            self._raft_version = db._get(VERSION) or 1
            if mark is None:
                with db._command():
                    db.executescript(self.tables)
                    db._put(TABLES, self.tables)
                    db._put(VERSION, 1)
            elif db._get(TABLES).split() != self.tables.split():
                kind = type(self).__name__
                tell(
                    f"{kind}.tables has changed, which has no effect on the existing database. Change it "
                    f"back, raise {kind}.version, and alter the tables in run_version"
                )
        return mark

    def save(self, mark: str) -> None:
        """The node calls this; see `OnDisk`."""
        self.db._save(mark)

    def copy(self, folder: Path) -> None:
        """The node calls this; see `OnDisk`."""
        assert self.db._file is not None
        source = sqlite3.connect(f"{self.db._file.absolute().as_uri()}?mode=ro", uri=True)
        with contextlib.closing(source):
            target = self._connect(folder / _FILE, ("journal_mode = OFF", "synchronous = OFF"))
            with contextlib.closing(target):
                source.backup(target)
                # A backup copies pages without looking at them. Damage must not reach the other nodes.
                target.row_factory = None
                (verdict,) = target.execute("PRAGMA quick_check(1)").fetchone()
        if verdict != "ok":
            raise sqlite3.DatabaseError(verdict)

    def close(self) -> None:
        """The node calls this; see `OnDisk`."""
        self.db._close()

    def _connect(self, file: Path, pragmas: tuple[str, ...]) -> sqlite3.Connection:
        connection = sqlite3.connect(file, isolation_level=None, check_same_thread=False)
        try:
            for pragma in pragmas:
                connection.execute(f"PRAGMA {pragma}").close()
            self.configure(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    def _raft_check(self) -> None:
        db = Connection(lambda: None)
        try:
            db._open(self._connect(_IN_MEMORY, _PRAGMAS), _IN_MEMORY)
            with db._command():
                db.executescript(self.tables)
        except sqlite3.Error as error:
            raise ConfigError(f"{type(self).__name__}.tables cannot be used: {error}") from None
        finally:
            db._close()

    @contextlib.contextmanager
    def _raft_changing(self, version: int) -> Iterator[None]:
        with self.db._command():
            if version != self._raft_version:
                self.db._own(f"UPDATE {OWN} SET value = ? WHERE id = ?", version, VERSION)
                self._raft_version = version
            yield

    def _raft_problem(self) -> str:
        return self.db._problem

    def _raft_digest(self) -> int:
        db = self.db
        digest = hashlib.blake2b(digest_size=8)
        with db._lock:
            tables = db._own("SELECT name, sql FROM sqlite_master WHERE type = 'table' ORDER BY name")
            # The tables behind a virtual one, such as a text index, depend on the times of the commits.
            hidden = [name for name, sql in tables if sql.upper().startswith("CREATE VIRTUAL")]
            for name, _ in tables:
                if not name.startswith((OWN, *hidden)):
                    quoted = name.replace('"', '""')
                    rows = sorted(map(repr, db._own(f'SELECT * FROM "{quoted}"')))
                    digest.update(repr((name, rows)).encode())
        return int.from_bytes(digest.digest(), "little")
