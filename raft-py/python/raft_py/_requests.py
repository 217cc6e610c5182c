"""The path under which pickles of 0.5.0 and earlier name these classes."""

# The native module imports it from here.
from raft_py._kv.requests import (  # noqa: F401
    Condition,
    Key,
    KeyValue,
    Operation,
    Prefix,
    Property,
    Transacted,
    exception_of,
)
