"""`Database.db`: routes a command's statements to the writer, and all others to read-only connections."""

from __future__ import annotations

import functools
import sqlite3
import sys
import threading
import weakref
from collections import deque
from collections.abc import Callable, Iterable
from contextvars import ContextVar
from types import FrameType, TracebackType
from typing import TYPE_CHECKING, Any

from raft_py._objects.execution_context import context
from raft_py._objects.result_limit import check_result_size, row_size
from raft_py._platform import after_fork_in_child
from raft_py._sql.errors import SQLITE_ERRORS, portable_error, with_error_code
from raft_py._sql.failures import Failure
from raft_py._sql.readers import Reader, ReaderPool
from raft_py._sql.rules import commit_advice, statements
from raft_py._sql.writer import Writer

if TYPE_CHECKING:
    from sqlalchemy import Engine
    from typing_extensions import Self

# A result with fewer rows releases its connection at once.
_PREFETCH_ROWS = 64
_PREFETCH_BYTES = 1 << 20


def _configured_row(cursor: sqlite3.Cursor, row: tuple[Any, ...]) -> Any:
    factory = cursor.connection.row_factory
    return row if factory is None else factory(cursor, row)


class Cursor:
    """Works like an `sqlite3.Cursor`. In a command it fetches all rows at once. Elsewhere it streams them,
    from the state at which the statement began."""

    def __init__(self, connection: Connection) -> None:
        self._stream: tuple[ReaderPool, Reader, sqlite3.Cursor] | None = None
        self.connection = connection
        self.arraysize = 1
        self.description: Any = None
        self.lastrowid: int | None = None
        self.rowcount = -1
        self.row_factory: Callable[..., Any] | None = _configured_row
        """Converts each row, as in `sqlite3`. By default, that of `Database.configure` does."""
        self._rows: deque[tuple[Any, ...]] = deque()
        self._source: sqlite3.Cursor | None = None
        """The cursor that has read the rows, and describes them."""

    def execute(self, sql: str, parameters: Any = ()) -> Self:
        """As `Connection.execute`."""
        return self._run(sqlite3.Cursor.execute, sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Any]) -> Self:
        """As `Connection.executemany`."""
        return self._run(sqlite3.Cursor.executemany, sql, parameters)

    def executescript(self, script: str) -> Self:
        """As `Connection.executescript`."""
        for statement in statements(script):
            self.execute(statement)
        return self

    def close(self) -> None:
        """Drops the remaining rows."""
        self._rows = deque()
        self._end_stream()

    def _run(self, run: Callable[..., object], sql: str, parameters: Any) -> Self:
        self.close()
        if (writer := self.connection._own_writer()) is not None:
            rows, source = writer.execute(run, sql, parameters)
            self._rows.extend(rows)
            return self._describe(source)
        pool, reader = self.connection._acquire_reader()
        with reader.lock:
            reader.check()
            cursor = reader.sqlite.cursor()
            reader.cursors.add(cursor)
        cursor.row_factory = None
        self._stream = (pool, reader, cursor)
        reader.refusal = ""
        self._fetch(lambda: run(cursor, sql, parameters))
        return self._describe(cursor)

    def _describe(self, source: sqlite3.Cursor | None) -> Self:
        self._source = source
        if source is None:
            self.description = None
            self.lastrowid = None
            self.rowcount = -1
        else:
            self.description = source.description
            self.lastrowid = source.lastrowid
            self.rowcount = source.rowcount
        return self

    def _fetch(self, start: Callable[[], object] = lambda: None) -> None:
        if self._stream is None:
            return
        _, reader, cursor = self._stream
        try:
            with reader.lock:
                start()
                has_more = self._prefetch(cursor)
        except SQLITE_ERRORS as error:
            refusal = reader.refusal
            self._end_stream()
            reader.check()
            raise with_error_code(self.connection._read_error(error, refusal), error) from None
        if not has_more:
            self._end_stream()

    def _prefetch(self, cursor: sqlite3.Cursor) -> bool:
        """Returns whether more rows may follow."""
        if context.mode != "query":
            self._rows.extend(cursor.fetchmany(_PREFETCH_ROWS))
            return len(self._rows) == _PREFETCH_ROWS
        size = 0
        for row in cursor:
            self._rows.append(row)
            size += row_size(row)
            if size > _PREFETCH_BYTES or len(self._rows) == _PREFETCH_ROWS:
                return True
        return False

    def _factory(self) -> Callable[..., Any] | None:
        if self.row_factory is _configured_row and self._source is not None:
            return self._source.connection.row_factory
        return self.row_factory

    def _end_stream(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            pool, reader, cursor = stream
            if reader in pool.readers:
                reader.close_cursor(cursor)
            pool.release(reader)

    def __del__(self) -> None:
        self._end_stream()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        if not self._rows:
            self._fetch()
        if not self._rows:
            raise StopIteration
        row = self._rows.popleft()
        factory = self._factory()
        return row if factory is None else factory(self._source, row)

    def fetchone(self) -> Any:
        """Returns the next row, or None."""
        return next(self, None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        """Returns up to `size` rows; `arraysize` by default."""
        size = self.arraysize if size is None else size
        if size < 0:
            raise ValueError(f"size is {size}: it must not be negative")
        return self._take(size)

    def fetchall(self) -> list[Any]:
        """Returns the remaining rows.

        Raises:
            TooLargeError: it runs in a query, and the rows exceed the limit of a query's result.
        """
        return self._take(sys.maxsize)

    def _take(self, count: int) -> list[Any]:
        rows: list[Any] = []
        size = 0
        is_limited = context.mode == "query"
        while len(rows) < count and (self._rows or self._stream is not None):
            if not self._rows:
                self._fetch()
            if len(self._rows) <= count - len(rows):
                page = list(self._rows)
                self._rows.clear()
            else:
                page = [self._rows.popleft() for _ in range(count - len(rows))]
            if is_limited:
                size += sum(map(row_size, page))
                check_result_size(size)
            rows += page
        factory = self._factory()
        return rows if factory is None else [factory(self._source, row) for row in rows]


class _ReadBlock:
    """A `with db:` block outside a command."""

    def __init__(self, pool: ReaderPool, reader: Reader, frame: FrameType) -> None:
        self.pool = pool
        self.reader = reader
        self.thread = threading.get_ident()
        self.frame: FrameType | None = frame
        """Identifies the block at its end, which a generator may reach on another thread. None after it."""


# A context variable, because the tasks of an event loop share a thread, and so do the jobs of a thread pool.
_entered_blocks: ContextVar[tuple[_ReadBlock, ...]] = ContextVar("raft_py_read_blocks", default=())


class Connection:
    """Works like an `sqlite3.Connection`. Commands can change the database. Everything else can read it, from
    any thread. Reads see whole commands, and never block them."""

    def __init__(
        self,
        await_open: Callable[[], object],
        on_corruption: Callable[[], object],
        check_access: Callable[[], object] = lambda: None,
    ) -> None:
        self._await_open = await_open
        self._on_corruption = on_corruption
        self._check_access = check_access
        self._writer: Writer | None = None
        self._readers: ReaderPool | None = None
        self._open_blocks: list[_ReadBlock] = []
        _connections.add(self)

    def __setattr__(self, name: str, value: Any) -> None:
        if name in ("row_factory", "text_factory"):
            raise AttributeError(
                f"db.{name} cannot be assigned, because db uses several connections: set connection.{name} "
                "in the method configure(self, connection)"
            )
        super().__setattr__(name, value)

    @functools.cached_property
    def engine(self) -> Engine:
        """An SQLAlchemy engine for this database, as in `Session(self.db.engine)`. pandas accepts it too.
        Needs SQLAlchemy 2.0 or later.

        In a command, its transactions are savepoints: what they commit becomes durable with the command, and
        is rolled back if the command raises. Elsewhere, it can only read.
        """
        from raft_py._sql.sqlalchemy_dialect import create_engine

        return create_engine(self)

    def cursor(self) -> Cursor:
        """Returns a new cursor."""
        return Cursor(self)

    def execute(self, sql: str, parameters: Any = ()) -> Cursor:
        """Runs one statement.

        Raises:
            sqlite3.IntegrityError: it violates a constraint.
            BadRequestError: the parameters do not match it.
            sqlite3.ProgrammingError: it is not allowed. The message says why.
            StatementError: SQLite cannot run it in a command, for any other reason.
        """
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Any]) -> Cursor:
        """Runs one statement for each of the parameters."""
        return self.cursor().executemany(sql, parameters)

    def executescript(self, script: str) -> Cursor:
        """Runs several statements. Unlike the method of `sqlite3`, it does not commit."""
        return self.cursor().executescript(script)

    def commit(self) -> None:
        """Raises `sqlite3.ProgrammingError`: the node commits each command."""
        raise sqlite3.ProgrammingError(f"commit() is refused: {commit_advice()}{_engine_advice()}")

    def rollback(self) -> None:
        """Raises `sqlite3.ProgrammingError`: raise an exception to roll a command back."""
        raise sqlite3.ProgrammingError(f"rollback() is refused: {commit_advice()}{_engine_advice()}")

    def __enter__(self) -> Self:
        """In a command, an exception rolls back the changes of the block. Elsewhere, all statements of the
        block read the same state."""
        if (writer := self._own_writer()) is not None:
            writer.begin_block()
            return self
        pool, reader = self._acquire_reader()
        try:
            reader.begin()
        except BaseException:
            pool.release(reader)
            raise
        block = _ReadBlock(pool, reader, sys._getframe(1))
        reader.blocks += 1
        self._open_blocks.append(block)
        _entered_blocks.set((*(outer for outer in _entered_blocks.get() if outer.frame), block))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if (writer := self._own_writer()) is not None:
            writer.end_block(keep=kind is None)
            return
        frame = sys._getframe(1)
        block = next((it for it in self._open_blocks[::-1] if it.frame is frame), self._current_block())
        if block is None:
            raise RuntimeError("this `with db:` block was entered in another thread or task")
        self._open_blocks.remove(block)
        pool = block.pool
        reader = block.reader
        block.frame = None
        reader.blocks -= 1
        try:
            if not reader.blocks and reader in pool.readers:
                reader.end()
        finally:
            pool.release(reader)

    def _current_block(self) -> _ReadBlock | None:
        """Returns the innermost open block of this thread and task."""
        for block in reversed(_entered_blocks.get()):
            if block.thread == threading.get_ident() and block in self._open_blocks:
                return block
        return None

    def _own_writer(self) -> Writer | None:
        """Returns the writer if the current thread runs one of this database's commands."""
        writer = self._writer
        return writer if writer is not None and writer.command_thread == threading.get_ident() else None

    def _acquire_reader(self) -> tuple[ReaderPool, Reader]:
        """Waits until the database is open."""
        self._check_access()
        if (block := self._current_block()) is not None:
            block.pool.share(block.reader)
            return block.pool, block.reader
        while True:
            writer = self._writer
            readers = self._readers
            if writer is not None and writer.failure is Failure.CORRUPT_FILE:
                raise sqlite3.OperationalError(writer.failure_reason)
            if readers is not None:
                acquired = readers.acquire()
                if acquired is not None:
                    return readers, acquired
            self._await_open()

    def _read_error(self, error: Exception, refusal: str) -> Exception:
        if (portable := portable_error(error, refusal)) is not None:
            return portable
        if "readonly" in str(error):
            return sqlite3.ProgrammingError("only apply and @replicated methods can change the database")
        writer = self._writer
        if writer is not None and writer.note_read_error(error):
            self._on_corruption()
            return type(error)(writer.failure_reason)
        return error

    def _close(self) -> None:
        writer, readers, self._writer, self._readers = self._writer, self._readers, None, None
        for part in (readers, writer):
            if part is not None:
                part.close()


def _engine_advice() -> str:
    """Replicas compare the errors of a command without a stamp, so those must not change."""
    return ". Give pandas and SQLAlchemy `self.db.engine`" if context.stamp else ""


_connections: weakref.WeakSet[Connection] = weakref.WeakSet()


def _leave_to_parent() -> None:
    """Keeps a forked child from ever closing a connection. That would roll back the parent's transaction in
    the memory that they share."""
    for connection in list(_connections):
        writer = connection._writer
        readers = connection._readers
        if writer is not None:
            import ctypes

            ctypes.pythonapi.Py_IncRef(ctypes.py_object((writer, readers and readers.readers)))
        if readers is not None:
            readers.abandon()
        connection._writer = connection._readers = None


after_fork_in_child(_leave_to_parent)
