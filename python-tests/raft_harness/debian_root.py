"""A minimal Debian root file system, for tests of what a fresh machine can do."""

import os
import shutil
from pathlib import Path

import pytest

from raft_harness.c_toolchain import require_tools, run
from raft_harness.process import REPOSITORY


def debian_root(release: str, *packages: str) -> Path:
    """Installs Debian's base system and these packages under target/systems, once."""
    if os.geteuid() != 0:
        pytest.skip("debootstrap and chroot need root")
    require_tools("debootstrap", "unshare", "ip")
    root = REPOSITORY / "target/systems" / "-".join([release, *packages])
    complete = root / ".complete"
    if not complete.exists():
        shutil.rmtree(root, ignore_errors=True)
        root.mkdir(parents=True)
        run(
            "debootstrap", "--variant=minbase", f"--include={','.join(packages)}", release, root, timeout=1800
        )
        complete.touch()
    return root
