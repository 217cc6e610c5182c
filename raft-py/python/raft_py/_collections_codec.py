"""The path under which pickles of 0.5.0 and earlier name this class."""

from raft_py._objects.collections_codec import CopyOf as _CopyOf  # noqa: F401
