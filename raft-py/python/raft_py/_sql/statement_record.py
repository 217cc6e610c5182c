"""The format of a statement record, which the log stores from cluster version 6 on.

    6 u8 · is_applied u8 · time u64 · seed · hash u64 · SQLite u24 · result length u32 · steps length u32 ·
    result · steps · blobs

Numbers are little-endian. The steps are JSON values in UTF-8, separated by commas:

    [sql, may_fail, rows]   Runs a statement once for each row of parameters, an array or an object. `sql` is
                            its text, or the position of that among the record's earlier texts.
    0, 1, 2                 Begins, keeps or rolls back a `with db:` block.
    {key: results}          Optional, and last: what the program's SQL functions returned, by `call_key`.
                            The result `[]` stands for an exception.

A value is null, an integer, a real number (with a fraction or exponent, or `Infinity`, `-Infinity`, `NaN`),
a string, or `{"": [offset, length]}` for a range of the blobs.
"""

from __future__ import annotations

import enum
import hashlib
import json
import struct
from typing import Any, NamedTuple

from raft_py._objects.execution_context import SEED_BYTES

TAG = 6
"""The first byte. That of an `OutcomeRecord` is 0 or 1."""

_HEADER = struct.Struct(f"<B?Q{SEED_BYTES}sQ3sII")
_DECODER = json.JSONDecoder()
_encode_call = json.JSONEncoder(separators=(",", ":"), default=lambda blob: [blob.hex()]).encode

FunctionResults = dict[str, list[Any]]


class Block(enum.IntEnum):
    """The steps of `with db:`."""

    BEGIN = 0
    KEEP = 1
    ROLL_BACK = 2


class StatementRecord(NamedTuple):
    """The leader's outcome of a command, with the statements that reproduce it."""

    is_applied: bool
    microseconds: int
    seed: bytes
    changes: int
    sqlite_version: bytes
    result: bytes
    steps: bytes = b""
    blobs: bytes = b""

    @classmethod
    def decode(cls, data: bytes) -> StatementRecord:
        """Parses a record."""
        _, *head, result_length, steps_length = _HEADER.unpack_from(data)
        steps = _HEADER.size + result_length
        blobs = steps + steps_length
        return cls._make((*head, data[_HEADER.size : steps], data[steps:blobs], data[blobs:]))

    def encode(self) -> bytes:
        """Returns the bytes for the log."""
        return b"".join((_HEADER.pack(TAG, *self[:5], len(self.result), len(self.steps)), *self[5:]))

    def decode_steps(self) -> tuple[list[Any], FunctionResults]:
        """Returns the blocks and statements, each with its text, and the results of functions."""
        text = f"[{self.steps.decode(errors='surrogatepass')}]"
        decoder = json.JSONDecoder(object_hook=self._decode_blob) if '{"":' in text else _DECODER
        steps, _ = decoder.raw_decode(text)
        results = steps.pop() if steps and type(steps[-1]) is dict else {}
        texts = []
        for step in steps:
            if type(step) is list:
                if type(step[0]) is str:
                    texts.append(step[0])
                else:
                    step[0] = texts[step[0]]
        return steps, results

    def _decode_blob(self, value: dict[str, Any]) -> Any:
        if "" not in value:
            return value
        offset, length = value[""]
        return self.blobs[offset : offset + length]


class StepEncoder:
    """Encodes the steps of one record at a time."""

    def __init__(self) -> None:
        self._encode = json.JSONEncoder(
            ensure_ascii=False, check_circular=False, separators=(",", ":"), default=self._add_blob
        ).encode
        self.clear()

    def clear(self) -> None:
        """Begins another record."""
        self.steps = bytearray()
        self.blobs = bytearray()
        self._texts: dict[str, int] = {}

    def add_statement(self, sql: str, rows: list[Any], *, may_fail: bool) -> None:
        """Adds a statement with its rows of parameters."""
        self.add([self._texts.get(sql, sql), may_fail, rows])
        self._texts.setdefault(sql, len(self._texts))

    def add(self, step: Block | FunctionResults | list[Any]) -> None:
        """Adds any step."""
        if self.steps:
            self.steps += b","
        self.steps += self._encode(step).encode(errors="surrogatepass")

    def _add_blob(self, blob: bytes) -> dict[str, list[int]]:
        self.blobs += blob
        return {"": [len(self.blobs) - len(blob), len(blob)]}


def call_key(name: str, arguments: tuple[Any, ...]) -> str:
    """Identifies the call of a function. The order of calls cannot, because it depends on the query plan."""
    return hashlib.blake2b(_encode_call([name.lower(), *arguments]).encode(), digest_size=8).hexdigest()
