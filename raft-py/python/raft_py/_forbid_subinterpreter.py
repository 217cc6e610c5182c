"""Refuses to be imported in a sub-interpreter. The package imports this module before the native one.

A process has only one copy of the native module. Its state belongs to the first interpreter that loads it, so
after a sub-interpreter the main one could not import it.
"""

from __future__ import annotations

import importlib


def _is_main() -> bool:
    for name in ("_interpreters", "_xxsubinterpreters"):  # from Python 3.13 on, and before
        try:
            interpreters = importlib.import_module(name)
        except ImportError:
            continue
        return bool(interpreters.get_current() == interpreters.get_main())
    return True


if not _is_main():
    raise ImportError(
        "raft_py works in the main interpreter only, and this is a sub-interpreter. Under mod_wsgi, set "
        "WSGIApplicationGroup %{GLOBAL}; elsewhere, use a process of its own or a node's HTTP API"
    )
