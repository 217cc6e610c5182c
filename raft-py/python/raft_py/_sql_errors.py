"""The path under which pickles of 0.5.0 and earlier name this class."""

from raft_py._sql.errors import StatementError  # noqa: F401
