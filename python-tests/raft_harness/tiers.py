"""Assigns single cases of a parametrized test to a tier."""

from typing import Any

import pytest


def full(*values: Any) -> Any:
    """Returns parameters that run only in the full tier."""
    return pytest.param(*values, marks=pytest.mark.full)
