"""Refuses free-threaded builds of CPython. The package and its build backend both run this module first.

The native module uses the stable ABI, which these builds lack, and the package relies on the GIL.
"""

import sysconfig

if sysconfig.get_config_var("Py_GIL_DISABLED"):
    raise ImportError(
        f"raft-py does not support free-threaded Python, and this is {sysconfig.get_python_version()}t. "
        "Use a standard build of CPython 3.9 or later, or a node's HTTP API"
    )
