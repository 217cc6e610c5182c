"""Detects nondeterministic commands of in-memory state machines, even if their results are equal.

Each node hashes the state before and after a sample of the commands. The proposing node appends its hashes to
the log as a *report*, and nodes with the same code compare them with their own.

A difference stops a node only if both nodes share a process, as in tests: it returns a different result for
the report, which changes its state hash. Otherwise the node continues, and its log and `why` name the
difference. Two processes cannot be proved to have the same code and settings, least of all during a rolling
restart, and programs older than reports may store harmless differences such as a time.

Releases without reports treat one as an undecodable command. A node that continues returns that same result,
so mixed clusters agree.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Any

from raft_py._log import warn_in_background
from raft_py._objects.code_fingerprint import CodeFingerprint, fingerprint_of
from raft_py._objects.codec import Codec
from raft_py._objects.state_digest import has_canonical_snapshot

_REPORT_PREFIX = b"compare "
# How many of the latest commands a node remembers, and how many attributes one report has.
_MAX_SAMPLES = 32
_MAX_REPORT_ATTRIBUTES = 32

_text = json.JSONEncoder(sort_keys=True).encode

StateHashes = Mapping[str, str]
"""The hash of each attribute of the state."""


class DivergenceDetector:
    """This node's samples, and the reports that it has yet to send."""

    def __init__(self, owners: Iterable[type]) -> None:
        self.complaint: str | None = None
        """How this node differs from another one, if it does."""
        self._program = fingerprint_of(owners)
        self._samples: dict[int, dict[str, Any]] = {}
        # Other threads take reports from here.
        self._unsent_reports: deque[tuple[int, bytes]] = deque(maxlen=_MAX_SAMPLES)

    def remember(self, index: int, call: str, before: StateHashes, after: StateHashes) -> None:
        """Records what a command has changed."""
        names = sorted(before.keys() | after.keys())
        changed = {name: after.get(name) for name in names if before.get(name) != after.get(name)}
        if not changed or len(changed) > _MAX_REPORT_ATTRIBUTES:
            return
        self._samples[index] = {"call": call, "before": _hash_value(dict(before)), "after": changed}
        if len(self._samples) > _MAX_SAMPLES:
            del self._samples[min(self._samples)]
        text = f"{', '.join(changed)} after {call} at log index {index}\n"
        content = json.dumps({"index": index, "program": self._program, **self._samples[index]})
        self._unsent_reports.append((index, _REPORT_PREFIX + (text + content).encode(errors="replace")))

    def clear(self) -> None:
        """Drops the samples of a state that a snapshot has replaced."""
        self._samples.clear()
        self._unsent_reports.clear()

    def report(self) -> bytes | None:
        """Takes an unsent report."""
        try:
            return self._unsent_reports.pop()[1]
        except IndexError:
            return None

    def differs(self, command: bytes) -> str:
        """Returns how this node differs from a report, if it must isolate the object. Returns "" otherwise,
        and if this is no report."""
        if not command.startswith(_REPORT_PREFIX):
            return ""
        try:
            theirs = json.loads(command.partition(b"\n")[2])
            index, program = theirs["index"], CodeFingerprint(*theirs["program"])
            ours = self._samples.get(index)
            # What only one of them has changed may come from another thread, which has read the object.
            after = {name: mark for name, mark in theirs["after"].items() if mark is not None}
        except (AttributeError, LookupError, TypeError, ValueError, RecursionError):
            return ""  # Clients can send arbitrary commands.
        told = [item for item in list(self._unsent_reports) if item[0] != index]
        self._unsent_reports = deque(told, maxlen=_MAX_SAMPLES)
        if ours is None or not self._program.is_same(program):
            return ""
        names = [name for name, mark in ours["after"].items() if mark and after.get(name, mark) != mark]
        if names and ours["before"] != theirs.get("before"):
            self._warn_of_divergence(names, f"log index {index} or before")
        elif names:
            self._warn_of_divergence(names, f"{ours['call']} at log index {index}")
            if self._program.is_same_process(program):
                return ", ".join(f"{name} {ours['after'][name]}" for name in names)
        return ""

    def _warn_of_divergence(self, names: Iterable[str], since: str) -> None:
        """Reports the first divergence without stopping the node."""
        if self.complaint is not None:
            return
        self.complaint = f"{', '.join(names)} differs between the nodes since {since}"
        warn_in_background(
            f"{self.complaint}. Did the program change the object before its node had started? Does a "
            "command use the time, random numbers, files or the order of a set? Correct the program, and "
            "restart every node with it"
        )


def hash_state(parts: Mapping[str, Any], codec: Codec, budget: int) -> StateHashes | None:
    """Returns the hashes of the state, or None if its encoding has more than `budget` bytes.

    An object that makes its snapshot itself is left out, unless it is one of this package: equal states may
    become different snapshots, as with `list(a_set)` or `pickle`.
    """
    found: dict[str, str] = {}
    for name, part in parts.items():
        if getattr(type(part), "snapshot", None) is None:
            state = vars(part).copy()
        elif has_canonical_snapshot(part):
            state = {"state": part.snapshot()}
        else:
            continue
        for attribute, value in state.items():
            data = codec.encode_within(budget, value, attribute, is_state=True)
            if data is None:
                return None
            budget -= len(data)
            found[f"{name or type(part).__name__}.{attribute}"] = _hash_value(_read_canonical(data.decode()))
    return found


def _hash_value(plain: Any) -> str:
    return blake2b(_text(plain).encode(), digest_size=8).hexdigest()


def _sort_pairs(found: dict[str, Any]) -> dict[str, Any]:
    """Equal dictionaries can have different orders."""
    if len(found) == 1 and "$dict" in found:
        found["$dict"].sort(key=_text)
    return found


_read_canonical = json.JSONDecoder(object_hook=_sort_pairs).decode
