"""Drives a `Database` as a replica does, without starting a node."""

import json
import shutil
import struct
from pathlib import Path
from typing import Any

from raft_py._objects.on_disk import create_host
from raft_py._sql.outcome_record import Step
from raft_py.database import Database

# The log index, whether it is an upgrade, the command and the leader's record.
Entry = tuple[int, bool, bytes, bytes]


def encode_call(name: str, *arguments: Any) -> bytes:
    return json.dumps({"call": name, "args": arguments}).encode()


def dump(db: Any) -> dict[str, str]:
    """Returns the schema and all rows with their IDs and types, except for the pages of virtual tables."""
    found = {}
    for kind, name, sql in db.execute("SELECT type, name, sql FROM sqlite_master").fetchall():
        if name == "raft_state" or name.endswith(("_data", "_idx", "_segments", "_segdir", "_node")):
            continue
        rowid = "" if "WITHOUT ROWID" in (sql or "") else "rowid, "
        rows = db.execute(f'SELECT {rowid}* FROM "{name}"').fetchall() if kind == "table" else []
        found[name] = repr((sql, rows))
    return found


class OpenDatabase:
    """A database with its host. `call` acts as the leader, and `replay` as any other node."""

    def __init__(self, database: Database, folder: Path, level: int = 6) -> None:
        self.level = level
        self.host: Any = create_host(database)
        self.db = database.db
        self.log: list[Entry] = []
        self.folder = folder / "current"
        self.folder.mkdir(parents=True, exist_ok=True)
        self.host.open(self.folder)

    def request(self, step: Step, *entries: Entry) -> list[bytes]:
        batch = [
            (index, struct.pack("<B?I", step, is_upgrade, len(record)) + record + command)
            for index, is_upgrade, command, record in entries
        ]
        return self.host.apply(batch)

    def prepare(self, command: bytes, *, is_upgrade: bool = False) -> Entry:
        return self.prepare_batch(self.host.index + 1, [command], is_upgrade=is_upgrade)[0]

    def prepare_batch(self, first: int, commands: list[bytes], *, is_upgrade: bool = False) -> list[Entry]:
        entries = [(index, is_upgrade, command, b"") for index, command in enumerate(commands, first)]
        records = self.request(Step.PREPARE if self.level == 5 else Step.PREPARE_STATEMENTS, *entries)
        return [(*entry[:3], record) for entry, record in zip(entries, records, strict=True)]

    def replay(self, *entries: Entry) -> list[bytes]:
        self.log += entries
        return [self.request(Step.COMMIT, entry)[0] for entry in entries]

    def call(self, name: str, *arguments: Any) -> Any:
        return self.host.protocol.decode_result(*self.replay(self.prepare(encode_call(name, *arguments))))

    def call_as_released(self, name: str, *arguments: Any) -> Any:
        """Applies a command from before cluster version 5."""
        entry = (self.host.index + 1, False, encode_call(name, *arguments), b"")
        return self.host.protocol.decode_result(*self.request(Step.DIRECT, entry))

    def upgrade(self, version: int) -> str:
        """Returns why the migration has failed, or ""."""
        return self.replay(self.prepare(version.to_bytes(4, "little"), is_upgrade=True))[0].decode()

    def ask(self, name: str, *arguments: Any) -> Any:
        return self.host.protocol.decode_result(self.host.query(encode_call(name, *arguments)))

    def reopen(self) -> str | None:
        self.host.close()
        return self.host.open(self.folder)

    def discard(self) -> None:
        """Closes the database and deletes its files."""
        self.host.close()
        shutil.rmtree(self.folder)

    def column(self, name: str, table: str) -> list[Any]:
        return [value for (value,) in self.db.execute(f"SELECT {name} FROM {table} ORDER BY rowid")]
