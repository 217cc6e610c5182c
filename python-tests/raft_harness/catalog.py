"""A `Database` whose commands fail, roll back in part, or insert many rows, for any release of raft_py.

As a program: `NODE_ID PORT PEERS`.
"""

import contextlib
import logging
import signal
import sqlite3
import sys

from raft_py import RaftNode, replicated
from raft_py.database import Database

WAYS = ["plain", "bulk", "open", "undo", "block", "schema", "defer"]


class Catalog(Database):
    errors = (KeyError,)
    tables = """
        CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT);
        CREATE INDEX by_name ON items (name);
        CREATE TABLE parts (item REFERENCES items);
        CREATE TABLE names (name);
    """

    @replicated
    def add(self, number, way, fails):
        """Inserts the items `number` and `-number`, whatever it does in between."""
        self.db.execute("INSERT INTO items VALUES (?, 'first')", (-number,))
        self.db.execute("INSERT INTO names VALUES (?)", (f"name {number}",))
        if way == "bulk":
            self.db.executemany("INSERT INTO parts VALUES (?)", [(-number,)] * 1500)
        elif way == "open":
            self.db.execute("SAVEPOINT step")
        elif way == "undo":
            with contextlib.suppress(sqlite3.OperationalError):
                self.db.execute("ROLLBACK TO step")
        elif way == "block":
            with contextlib.suppress(sqlite3.IntegrityError), self.db:
                self.db.executemany("INSERT INTO items VALUES (?, '')", [(number + 10**6,), (-number,)])
        elif way == "schema":
            self.db.execute(f"CREATE VIRTUAL TABLE notes_{number} USING fts5(text)")
            self.db.execute(f"INSERT INTO notes_{number} VALUES ('text')")
            if not fails:  # With a virtual table, each later command would have a savepoint.
                self.db.execute(f"DROP TABLE notes_{number}")
        elif way == "defer":
            self.db.execute("PRAGMA defer_foreign_keys = ON")
            self.db.execute("INSERT INTO parts VALUES (?)", (number,))
        if fails:
            raise KeyError(number)
        self.db.execute("INSERT INTO items VALUES (?, 'second')", (number,))

    def numbers(self):
        """Returns the IDs of all items, and the number of names."""
        ids = {number for (number,) in self.db.execute("SELECT id FROM items")}
        return ids, self.db.execute("SELECT count(*) FROM names").fetchone()[0]


def expected_numbers(calls):
    """Returns what `numbers` must return after these arguments of `add`."""
    added = [number for number, _, fails in calls if not fails]
    return {*added, *(-number for number in added)}, len(added)


def main():
    logging.basicConfig(level=logging.INFO)
    node_id, port, peers = sys.argv[1:]
    members = dict(peer.split("=") for peer in peers.split(","))
    with RaftNode(node_id, int(port), peers=members, state_machine=Catalog()):
        signal.pause()


if __name__ == "__main__":
    main()
