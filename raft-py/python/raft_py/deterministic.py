"""The time, random numbers and UUIDs for commands. Every replica gets the same values, also on replay.

>>> from raft_py import RaftNode, deterministic, replicated
>>> class Tickets:
...     def __init__(self):
...         self.issued = {}
...     @replicated
...     def issue(self):
...         ticket = deterministic.uuid()
...         self.issued[ticket] = deterministic.now()
...         return ticket
>>> tickets = Tickets()
>>> peers = {"solo": "127.0.0.1:12000"}
>>> with RaftNode("solo", 12000, peers=peers, ephemeral=True, state_machine=tickets):
...     tickets.issue() in tickets.issued
True

They work in the commands and migrations of a `Database`, and in the `@replicated` methods of other classes.
In any other command they raise BadRequestError. Outside a command, they use this host's clock and randomness.
"""

from __future__ import annotations

from datetime import datetime
from random import Random
from uuid import UUID

from raft_py._errors import BadRequestError
from raft_py._objects.execution_context import CommandStamp, context
from raft_py._objects.graph_types import GRAPH_LEVEL

__all__ = ["now", "random", "uuid"]

# Replicas compare these as results, so a text can change only with the cluster version.
_NO_STAMP = (
    'this command has no timestamp and seed: add "stamp": [MICROSECONDS, "SEED"] to the call, or give the '
    "class to the Python client. Only @replicated methods can have them, not apply or run_version"
)
_NO_STAMP_BEFORE_VERSION_10 = (
    "this command has no timestamp and seed. A Database has them once all nodes run 0.4 or later. "
    "Another class has them in @replicated methods, if the caller is a node or was given the class"
)


def now() -> datetime:
    """Returns the command's timestamp in UTC. It does not advance during the command.

    It is the caller's time, or for a `Database` the leader's. So of two concurrent calls, the later in the
    log can have the earlier time, also after a timer has run. If that matters, test the state as well as
    the time, or keep `self.time = max(self.time, now())`.
    """
    return _stamp().now()


def random() -> Random:
    """Returns a new random number generator, as in `random().randint(1, 6)`."""
    return Random(int.from_bytes(_stamp().random_bytes(32), "little"))


def uuid() -> UUID:
    """Returns a new random UUID (version 4)."""
    return UUID(bytes=_stamp().random_bytes(16), version=4)


def _stamp() -> CommandStamp:
    if context.mode != "apply":
        return CommandStamp.generate()
    if (stamp := context.command_stamp()) is None:
        is_current = context.host is not None and context.host.level >= GRAPH_LEVEL
        raise BadRequestError(_NO_STAMP if is_current else _NO_STAMP_BEFORE_VERSION_10)
    return stamp
