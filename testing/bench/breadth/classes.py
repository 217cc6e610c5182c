"""The replicated classes of the rows.

A node that starts fingerprints all code that its classes can reach. In a module with rows, that would include
the benchmark itself.
"""

from dataclasses import dataclass
from typing import Any

from raft_py import replicated
from raft_py.database import Database

INSERT = "INSERT INTO t VALUES (?, ?, ?, ?)"
SCHEMA = (
    "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT, price REAL, note TEXT);"
    "CREATE INDEX by_name ON t (name)"
)


@dataclass
class User:
    name: str
    age: int
    tags: list[str]


class Users:
    def __init__(self) -> None:
        self.users: list[User] = []

    @replicated
    def add(self, users: list[User]) -> None:
        self.users.extend(users)


@dataclass
class Team:
    name: str
    members: list[User]


class Company:
    """Its snapshots need a graph: each user refers to its team, in an attribute that is not declared."""

    def __init__(self) -> None:
        self.teams: list[Team] = []
        self.users: dict[str, User] = {}

    @replicated
    def add(self, users: list[User]) -> None:
        for first in range(0, len(users), 20):
            team = Team(f"team {len(self.teams)}", users[first : first + 20])
            self.teams.append(team)
            for user in team.members:
                user.team = team
                self.users[user.name] = user


class Rows(Database):
    tables = SCHEMA

    @replicated
    def insert(self, rows: list[Any]) -> int:
        return self.db.executemany(INSERT, rows).rowcount

    @replicated
    def insert_each(self, rows: list[Any]) -> int:
        return sum(self.db.execute(INSERT, row).rowcount for row in rows)

    @replicated
    def change(self, statement: str) -> int:
        return self.db.execute(statement).rowcount

    def select(self) -> list[Any]:
        return self.db.execute("SELECT * FROM t").fetchall()
