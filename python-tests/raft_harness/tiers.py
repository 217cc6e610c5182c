"""Marks single cases of a parametrized test."""

from typing import Any

import pytest


def full(*values: Any) -> Any:
    """Returns parameters with the marker `full`."""
    return pytest.param(*values, marks=pytest.mark.full)
