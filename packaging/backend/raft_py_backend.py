"""The PEP 517 build backend: maturin's, after a check that refuses an unsupported Python before compiling."""

import os
import runpy
import sys
from pathlib import Path

from maturin import (  # noqa: F401
    build_editable,
    build_sdist,
    build_wheel,
    get_requires_for_build_editable,
    get_requires_for_build_sdist,
    get_requires_for_build_wheel,
    prepare_metadata_for_build_editable,
    prepare_metadata_for_build_wheel,
)

os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"

try:
    runpy.run_path(str(Path(__file__).parents[2] / "raft-py/python/raft_py/_forbid_free_threading.py"))
except ImportError as refusal:
    # pip would report an ImportError as a missing backend.
    sys.exit(f"error: {refusal}")
