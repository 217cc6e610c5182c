"""Tracks from which snapshots the file of a `Database` can continue.

The file gets a snapshot's mark before that snapshot exists. If it is never completed, a restart begins at an
earlier one. The file is still usable then, provided that the log has the result of every command since.
"""

from __future__ import annotations

from raft_py._sql.database_file import NodeRow
from raft_py._sql.writer import Writer

# A restart keeps the file if fewer snapshots in a row have failed.
_MAX_MARKS = 16


class SnapshotMarks:
    """The saved marks, oldest first. Each begins with the node's mark and a log index."""

    def __init__(self, writer: Writer) -> None:
        """Reads the list. It is void unless it has the file's mark: earlier releases do not update it."""
        self._writer = writer
        last = writer.get(NodeRow.MARK)
        saved = (writer.get(NodeRow.MARKS) or "").split("\n")
        self._saved: list[str] = saved[: saved.index(last) + 1] if last in saved else [last] if last else []

    def add(self, mark: str) -> None:
        """Commits the list with the mark that is about to be saved."""
        saved = [*self._saved, mark][-_MAX_MARKS:]
        self._writer.begin()
        self._writer.put(NodeRow.MARKS, "\n".join(saved))
        self._writer.end(commit=True)
        self._saved = saved

    def require_replay(self) -> None:
        """Makes a restart begin at the last snapshot, so that it computes the results that the log lacks."""
        self._writer.put(NodeRow.MARK, None)
        self._writer.put(NodeRow.NEEDS_REPLAY, 1)
        self._saved = []

    def rewind(self, node_mark: str) -> int | None:
        """Forgets the marks after this one. Returns its log index, or None if it is unknown."""
        for position, saved in enumerate(self._saved):
            mark, index, *_ = saved.split()
            if mark == node_mark:
                del self._saved[position + 1 :]
                return int(index)
        return None
