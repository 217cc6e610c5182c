"""The path under which pickles of 0.5.0 and earlier name these classes."""

from raft_py._objects.locks import ReplLockManager  # noqa: F401
