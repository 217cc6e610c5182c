"""Which pragmas a program can run outside `configure`, and what to do instead of the others."""

from __future__ import annotations

import re

# Pragmas that only read: with any argument, and without one. Virtual tables use the latter.
_DESCRIBING = re.compile(r"(table|index)_(x?info|list)|foreign_key_(list|check)|(integrity|quick)_check")
_SETTINGS = ("data_version", "page_count", "page_size", "user_version")
# These only read too, but can differ between nodes, and stored logs of 0.5.0 or earlier refuse them.
_LOCAL_SETTINGS = re.compile(
    r"(collation|database|function|module|pragma)_list|(freelist|max_page)_count|(cache|mmap)_size|"
    r"(defer_)?foreign_keys|(journal|locking)_mode|(application_id|auto_vacuum|automatic_index|busy_timeout|"
    r"cache_spill|cell_size_check|compile_options|encoding|journal_size_limit|legacy_alter_table|query_only|"
    r"read_uncommitted|recursive_triggers|schema_version|secure_delete|synchronous|temp_store|"
    r"trusted_schema|wal_autocheckpoint)"
)
_CONFIGURE = "set it in the method `configure`"
_MANAGED = "the node manages the file"
UNTRUSTED_SCHEMA = "if it is off, commands fail on time and random functions in defaults, triggers and views"
_ADVICE = {
    "optimize": "run ANALYZE in a command",
    "user_version": "raise the `version` of the class, and migrate in `run_version`",
    "incremental_vacuum": "set PRAGMA auto_vacuum = FULL in the method `configure`",
    "defer_foreign_keys": "run `PRAGMA defer_foreign_keys = ON` in a command",
    "trusted_schema": UNTRUSTED_SCHEMA,
    "writable_schema": "use ALTER TABLE, or rebuild the table in `run_version`",
    **dict.fromkeys(("journal_mode", "locking_mode", "query_only"), _MANAGED),
    **dict.fromkeys(("schema_version", "wal_checkpoint"), _MANAGED),
}


def is_local_read(pragma: str, value: str | None) -> bool:
    """Whether a pragma reads a setting that can differ between nodes."""
    return value is None and _LOCAL_SETTINGS.fullmatch(pragma.lower()) is not None


def refused_pragma(pragma: str, value: str | None, *, is_compared: bool) -> str:
    """Returns why a pragma is refused, or "". If replicas compare the text, it is that of 0.3.0."""
    name = pragma.lower()
    if _DESCRIBING.fullmatch(name) or (name in _SETTINGS and value is None):
        return ""
    if is_compared:
        advice = _CONFIGURE
    elif is_local_read(name, value):
        advice = "it can differ between nodes. Read it in a statement of its own"
    else:
        advice = _ADVICE.get(name, "leave it out" if value is None else _CONFIGURE)
    return f"PRAGMA {pragma} is refused here: {advice}"
