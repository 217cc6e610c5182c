"""Two replicated lists of tags, whose methods a test can block or fail. data/held_node.c has the same in C.

A test controls a node with empty files, whose names are the node's prefix and one of these flags:

    hold-restore, hold-open, hold-migrate, hold-save   That step blocks.
    hold-install                                       A restore blocks if its snapshot has MISSED.
    hold-apply, fail-apply                             The command that adds TRIGGER blocks, or fails.
    fail-restore                                       A restore fails.
    limit-disk                                         The database cannot grow beyond 50 pages.

The node creates the flag `reached` when it blocks, or when a restore fails.
"""

import time
from pathlib import Path

from raft_py import replicated
from raft_py.database import Database

TRIGGER = "trigger"
MISSED = "missed"


def flag(prefix, name):
    return Path(f"{prefix}.{name}")


def hold(prefix, step):
    """Blocks for as long as the test holds this step."""
    while flag(prefix, f"hold-{step}").exists():
        flag(prefix, "reached").touch()
        time.sleep(0.05)


class Notes:
    """In memory."""

    def __init__(self, prefix):
        self.prefix = prefix
        self.items = []

    @replicated
    def add(self, tag):
        if tag == TRIGGER:
            hold(self.prefix, "apply")
            if flag(self.prefix, "fail-apply").exists():
                raise OSError("this host cannot apply the command")
        self.items.append(tag)
        return tag

    def tags(self):
        return list(self.items)

    def snapshot(self):
        hold(self.prefix, "save")
        return self.items

    def restore(self, items):
        if flag(self.prefix, "fail-restore").exists():
            flag(self.prefix, "reached").touch()
            raise OSError("this host cannot restore the snapshot")
        if items:
            hold(self.prefix, "install" if MISSED in items else "restore")
        self.items = items


class Rows(Database):
    """On disk."""

    tables = "CREATE TABLE tags (tag TEXT, padding BLOB)"

    def __init__(self, prefix):
        self.prefix = prefix

    @replicated
    def add(self, tag, padding=0):
        self.db.execute("INSERT INTO tags VALUES (?, zeroblob(?))", (tag, padding))
        return tag

    def tags(self):
        return [tag for (tag,) in self.db.execute("SELECT tag FROM tags ORDER BY rowid")]

    def open(self, folder):
        hold(self.prefix, "open")
        return super().open(folder)

    def configure(self, connection):
        if flag(self.prefix, "limit-disk").exists():
            connection.execute("PRAGMA max_page_count = 50")


class MigratedRows(Rows):
    version = 2

    def run_version(self, _version):
        hold(self.prefix, "migrate")
