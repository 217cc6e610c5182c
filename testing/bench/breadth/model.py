"""How the rows of the broad benchmark are declared.

A `Table` has a setup for our system and one for the peer, which are not timed. Each takes a `Trial`, and
returns the subject, such as a client of a filled store. A row adds a call for each, which is timed. It takes
the subject and the size. Setups and calls may be coroutine functions.

A call proves its work by its result: a number or a collection, which must match the size, or the row's
`count`. If finding that number takes work of its own, the call returns a function for it, which is not timed.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from breadth.trial import Trial

Setup = Callable[[Trial], Any]
Call = Callable[[Any, int], Any]


class Size(NamedTuple):
    """A usual size. A row also runs at ten times that."""

    usual: int
    unit: str


@dataclass(frozen=True)
class Table:
    """What several rows have in common."""

    interface: str
    ours: Setup
    peer: str = ""
    theirs: Setup | None = None
    reads: bool = False
    """Whether the calls change nothing, so that short ones can be repeated."""
    servers_only: bool = False
    """Whether the client is the benchmark's own, so that its CPU time does not count."""

    def row(
        self, feature: str, size: Size, ours: Call, theirs: Call | None = None, count: int | None = None
    ) -> "Case":
        return Case(self, feature, size, ours, theirs, count)

    def both(self, feature: str, size: Size, call: Call, count: int | None = None) -> "Case":
        """Returns a row whose peer has the same API."""
        return Case(self, feature, size, call, call, count)


@dataclass(frozen=True)
class Case:
    """A row: one feature through one interface."""

    table: Table
    feature: str
    size: Size
    ours: Call
    theirs: Call | None
    count: int | None

    @property
    def name(self) -> str:
        return f"{self.table.interface}: {self.feature}"


def repeat(times: int, call: Callable[[], Any]) -> Any:
    """Returns the last result."""
    for _ in range(times - 1):
        call()
    return call()


def chunks(items: Any, size: int = 1000) -> list[Any]:
    return [items[at : at + size] for at in range(0, len(items), size)]


def nothing(_trial: Trial) -> None:
    """The setup of a row that needs none."""
