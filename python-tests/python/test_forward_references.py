"""`model=` resolves quoted names within annotations. This also runs on the oldest Python."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, make_dataclass
from typing import Dict, List, Literal, Optional, Union  # noqa: UP035

import pytest
from raft_harness.python_binding import solo


@dataclass
class Line:
    count: int


Tree = Union[Line, list["Tree"]]  # noqa: UP007


@pytest.fixture(scope="module")
def node():
    with solo() as node:
        yield node


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (list["Line"], [Line(1)]),
        ("list['Line']", [Line(1)]),
        (Sequence["Line"], [Line(1)]),
        (Optional[list["Line"]], [Line(1)]),  # noqa: UP045
        (Mapping[str, list["Line"]], {"a": [Line(1)]}),
        (Dict[str, list["Line"]], {"a": [Line(1)]}),  # noqa: UP006
        (dict[Literal["a"], "list['Line']"], {"a": [Line(1)]}),
        (Tree, [Line(1)]),
        (List, [1]),  # noqa: UP006
    ],
    ids=str,
)
def test_a_quoted_name_in_a_container_is_resolved(node, annotation, value):
    order = make_dataclass("Order", [("lines", annotation)])
    order.__module__ = __name__
    node["order"] = order(value)
    assert node.get("order", model=order) == order(value)
