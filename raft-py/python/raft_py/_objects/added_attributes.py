"""The attributes that a subclass adds to a battery whose own `snapshot` has only the items.

Released programs keep settings, locks and callbacks there. So a snapshot gets only the supported values that
have changed since the first start, and a restore leaves all others alone.
"""

from __future__ import annotations

from typing import Any

from raft_py._log import warn_in_background
from raft_py._objects.class_traits import cached_properties, traits_of
from raft_py._objects.codec import Codec


class AddedAttributes:
    """Those of one object."""

    def __init__(self, part: Any, codec: Codec) -> None:
        self._part = part
        self._codec = codec
        self.take_as_initial()

    def take_as_initial(self) -> None:
        """Lets the current values stay with the process, unless they change later."""
        kind: Any = type(self._part)
        self._ignored = {*traits_of(kind).own_attributes, *cached_properties(kind)}
        self._initial = self._encoded()
        self._ignored |= {name for name, it in self._initial.items() if it is None}

    def _encoded(self) -> dict[str, bytes | None]:
        attributes = sorted(vars(self._part).copy().items())
        # A snapshot has each two levels deep, which counts towards the limit.
        return {name: self._codec.try_encode([[it]]) for name, it in attributes if name not in self._ignored}

    def changed(self) -> dict[str, Any]:
        """Returns those that belong into a snapshot."""
        changed = {}
        for name, encoded in self._encoded().items():
            if encoded is None:
                where = f"{type(self._part).__name__}.{name}"
                warn_in_background(
                    f"Snapshots omit {where}, because it is unsupported or too deep", once=where
                )
            elif encoded != self._initial.get(name):
                changed[name] = vars(self._part)[name]
        return changed

    def replace(self, stored: dict[str, Any]) -> None:
        """Takes those of a snapshot, and undoes all other changes."""
        attributes = vars(self._part)
        for name in self.changed().keys() - stored.keys():
            if (initial := self._initial.get(name)) is None:
                del attributes[name]
            else:
                attributes[name] = self._codec.decode(initial, is_state=True)[0][0]
        attributes.update(stored)
