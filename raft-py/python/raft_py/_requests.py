"""The path under which pickles of 0.5.0 and earlier name these classes."""

from raft_py._kv.requests import Condition, Key, Operation, Prefix, Property, Transacted  # noqa: F401
from raft_py._types import KeyValue  # noqa: F401
