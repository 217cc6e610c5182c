"""Encodes and restores the snapshots of an in-memory state machine, which can consist of several objects.

    [head, attributes of each object…, extras by object, deleted names by object]

The extras exist only if an object has some, and the deleted names if there are some, or after the extras.
So the last element is the deleted names, as in stored snapshots. With shared references, that list
is the value of `"state"` in an object that also has `"shared"` (`shared_references.py`).
If records contain undeclared attributes (`undeclared_attributes.py`), the object also lists them as
`"undeclared"`, which tells them from removed fields.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Container, Iterator, Mapping
from typing import Any, TypeVar

from raft_py import _native
from raft_py._log import warn_visibly_once
from raft_py._objects.codec import Codec, DecodeError
from raft_py._objects.collections_codec import unshared_in
from raft_py._objects.object_state import CheckValue, ObjectState, Values
from raft_py._objects.shared_references import restore_shared

T = TypeVar("T")

# Between snapshots, a check of the state stops after encoding this many bytes.
_CHECK_BUDGET = 1 << 20
_STATE_KEY = b'{"state":'
_NOT_FROM_PYTHON = (
    "a Python object did not write it, and Python replicas cannot be mixed with those in Rust or C"
)

Pieces = list[bytes]
"""A snapshot before it is joined. Only `join` copies a large state just once, and without the GIL."""


class Snapshots:
    """The snapshots of one state machine."""

    def __init__(self, name: str, parts: Mapping[str, Any], codec: Codec) -> None:
        self._name = name
        self._codec = codec
        self._parts = parts
        self._states = {on: ObjectState(part, codec) for on, part in parts.items()}
        self._has_extras = any(state.has_extras for state in self._states.values())
        self._uncompared = [state.uncompared() for state in self._states.values()] + [[]] * self._has_extras
        self._is_compared = True
        self.is_large = False
        """Whether the state was above the budget when it was last encoded."""
        self._omits_values = False
        self.keeps_undeclared = True
        """Whether snapshots get the attributes that a dataclass does not declare."""
        # At the start, only references from the state count: a restart detaches those of the program anyway.
        self.guard_defaultdicts(functools.cache(lambda: unshared_in(parts)))
        self.initial = b"".join(self.encode(b"0", with_references=True))

    @property
    def uncompared(self) -> list[list[str] | None]:
        """For each element after the head of the latest snapshot, what the digest leaves out
        (`raft-py/src/state_digest.rs`). A snapshot has no digest if it contains attributes that 0.12.0 omits.
        Replicas with that release would differ from it, and programs keep caches there."""
        return self._uncompared if self._is_compared else []

    def note_first_start(self) -> None:
        """As `ObjectState.note_first_start`."""
        for state in self._states.values():
            state.note_first_start()

    def guard_defaultdicts(self, unshared: Callable[[], Container[int]] = tuple) -> None:
        """Keeps reads from inserting keys."""
        for state in self._states.values():
            state.guard_defaultdicts(unshared)

    @contextlib.contextmanager
    def without_caching(self) -> Iterator[None]:
        """Empties the cached properties that are filled meanwhile."""
        with contextlib.ExitStack() as stack:
            for state in self._states.values():
                stack.enter_context(state.without_caching())
            yield

    def encode(self, head: bytes, *, with_references: bool) -> Pieces:
        """Returns a snapshot, or raises TypeError."""
        pieces = self._read(functools.partial(self._encode, head, with_references), None)
        self.is_large = sum(map(len, pieces)) > _CHECK_BUDGET
        return pieces

    def check(self) -> None:
        """Raises TypeError if a snapshot cannot contain the beginning of the state. Warns of data that
        snapshots lack."""
        self.is_large = not self._read(self._fits_budget, _CHECK_BUDGET)
        self.are_complete(_CHECK_BUDGET)

    def are_complete(self, budget: int | None = None) -> bool:
        """Whether snapshots have all that a replay would rebuild, as far as is known. Warns if not."""
        check = self._checker(budget)
        if unsaved := [name for state in self._states.values() for name in state.find_unsaved(check)]:
            warn_visibly_once(
                f"Snapshots of {self._name} lack {', '.join(unsaved)}. A stop therefore takes none, but the "
                "node takes one once its log has grown, and a restart then loses that data. Keep it in an "
                "attribute of the instance, with a supported type, or define snapshot and restore"
            )
        return not unsaved

    def _checker(self, budget: int | None) -> CheckValue:
        return functools.partial(self._codec.encode_within, budget, is_state=True)

    def _read(self, use: Callable[[dict[str, Values]], T], budget: int | None) -> T:
        """Finding the values to omit means encoding them twice, so that begins only after a failure."""
        check = self._checker(budget) if self._omits_values else None
        values: dict[str, Values] = {}
        try:
            values = {on: state.read(check) for on, state in self._states.items()}
            return use(values)
        except TypeError:
            if check:
                self._check_extras(values, check)
                raise
        self._omits_values = True
        return self._read(use, budget)

    def _check_extras(self, values: Mapping[str, Values], check: CheckValue) -> None:
        """Raises an error that names an unsupported extra as the program does, instead of by its element."""
        for on, it in values.items():
            for name, value in it.extras.items():
                check(value, f"{on or self._name}.{name}")

    def _elements(self, values: Mapping[str, Values]) -> list[tuple[Any, str]]:
        """Returns the elements after the head, each with its name for messages."""
        elements = [(it.attributes, f"the state of {on or self._name}") for on, it in values.items()]
        has_extras = self._has_extras or any(it.extras for it in values.values())
        if has_extras:
            elements.append(({on: it.extras for on, it in values.items()}, f"the slots of {self._name}"))
        if has_extras or any(it.deleted for it in values.values()):
            elements.append(({on: it.deleted for on, it in values.items()}, "the deleted names"))
        return elements

    def _fits_budget(self, values: Mapping[str, Values]) -> bool:
        budget = _CHECK_BUDGET
        for value, name in self._elements(values):
            if (data := self._codec.encode_within(budget, value, name, is_state=True)) is None:
                return False
            budget -= len(data)
        return True

    def _encode(self, head: bytes, with_references: bool, values: Mapping[str, Values]) -> Pieces:
        codec = self._codec
        codec.written_undeclared = set()
        codec.writes_undeclared = self.keeps_undeclared
        try:
            pieces = self._write(head, with_references, self._elements(values))
        finally:
            codec.writes_undeclared = True  # `AddedAttributes` compares encodings across cluster versions.
        has_added = any(it.extras and not self._states[on].has_extras for on, it in values.items())
        self._is_compared = not (has_added or codec.written_undeclared)
        return pieces

    def _write(self, head: bytes, with_references: bool, elements: list[tuple[Any, str]]) -> Pieces:
        references = _native.References() if with_references else None
        pieces = [b"[", head]
        for value, name in elements:
            pieces += b",", self._codec.encode(value, name, is_state=True, references=references)
        pieces.append(b"]")
        undeclared = sorted(map(list, self._codec.written_undeclared))
        if not (references or undeclared):
            return pieces
        pairs = [references.pair(number) for number in range(len(references))] if references else []
        shared = self._codec.encode(pairs, f"the state of {self._name}", is_state=True)
        end = b',"undeclared":%s}' % self._codec.encode(undeclared, "the names") if undeclared else b"}"
        return [_STATE_KEY, *pieces, b',"shared":', shared, end]

    def _decode(self, snapshot: bytes) -> tuple[Any, list[Values]]:
        if not snapshot.startswith((b"[", b"{")):
            raise DecodeError(_NOT_FROM_PYTHON)
        decoded = self._codec.decode(snapshot, is_state=True)
        whole = decoded if isinstance(decoded, dict) else {"state": decoded, "shared": []}
        if not _has_snapshot_form(whole):
            raise DecodeError(_NOT_FROM_PYTHON)
        head, *elements = whole["state"]
        restore_shared(elements, whole["shared"])
        self._codec.note_undeclared(whole.get("undeclared", ()))
        trailer: list[dict[str, Any]] = [{}, {}, *elements[len(self._states) :]]
        extras, deleted = trailer[-2:]
        found = zip(self._states, elements)
        return head, [Values(it, extras.get(on, {}), deleted.get(on, [])) for on, it in found]

    def restore(self, snapshot: bytes, *, keeps_unchanged: bool) -> list[int]:
        """Replaces the state. Returns the head: the log index, the version, and any cluster version."""
        _, initial = self._decode(self.initial)
        head, stored = self._decode(snapshot)  # Last, because it decides which attributes are removed fields.
        numbers: list[int] = head if isinstance(head, list) else [head, 1]
        for state, values, first in zip(self._states.values(), stored, initial):
            if keeps_unchanged:
                state.reuse_unchanged(values, lambda it: self._codec.encode(it, self._name, is_state=True))
            state.replace(values, first, version=numbers[1])
        self.is_large = len(snapshot) > _CHECK_BUDGET
        return numbers


def _has_snapshot_form(whole: dict[str, Any]) -> bool:
    state = whole.get("state")
    return "shared" in whole and type(state) is list and len(state) > 1 and type(state[0]) in (int, list)


def without_references(pieces: Pieces) -> Pieces:
    """Returns a snapshot without its list of shared references."""
    return pieces[1:-3] if pieces[0] == _STATE_KEY else pieces
