"""What a node's status says about an object."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def object_status(status: Mapping[str, Any], on: str | None) -> Mapping[str, Any] | None:
    """Finds a shared object, or the default one, in a node's status."""
    name = on or status.get("state_machine", {}).get("name")
    return next((it for it in status.get("objects", ()) if it["name"] == name), None)


def still_migrating_message(version: int, seconds: float) -> str:
    """Explains the timeout of a call that has waited for a migration."""
    return (
        f"the migration to version {version} is still running after {seconds:g} s, so the call was not made: "
        "retry it later. explain() reports the progress"
    )
