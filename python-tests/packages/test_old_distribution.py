"""The packages on an older distribution: the Debian package and the wheel run the quick start there."""

import re
import shutil
from pathlib import Path

import pytest
from raft_harness import Process
from raft_harness.c_toolchain import require_tools
from raft_harness.cli import run
from raft_harness.debian_root import debian_root
from raft_harness.doc_runner import block_with
from raft_harness.process import REPOSITORY

# The lines of README.md and docs/getting-started/quick-start.md. The leader is the node that is killed.
QUICK_START = """
set -e
dpkg --install /packages/*.deb
python3 -m venv --clear /venv
/venv/bin/pip install --no-index /packages/*.whl
cd /root && rm -rf raft-data
raft-server cluster --no-dashboard >cluster.log 2>&1 &
raft-server client set name Raft --timeout 30000
raft-server client get name
leader=$(raft-server client status | grep -w leader | grep -o 'node_[0-9]' | head -1)
kill -9 "$(cat raft-data/$leader/lock)"
raft-server client set was "led by $leader" --timeout 30000
raft-server client get was
/venv/bin/python /packages/first_write.py
/venv/bin/raft-server client get name
"""


@pytest.mark.deadline(5000)
@pytest.mark.long
def test_the_quick_start_with_packages_that_were_built_here(tmp_path: Path) -> None:
    require_tools("readelf")
    root = debian_root("bullseye", "python3-venv")
    packages = root / "packages"
    shutil.rmtree(packages, ignore_errors=True)
    packages.mkdir()
    for kind in ("deb", "wheel"):
        done = run([REPOSITORY / "packaging/build", kind], timeout=3000)
        assert done.code == 0, done.err
        shutil.copy(done.out.splitlines()[-1], packages)
    assert list(packages.glob("raft_py-*manylinux_2_17_*.whl")), list(packages.iterdir())
    block = block_with(REPOSITORY / "docs/getting-started/quick-start.md", "RaftClient").text
    (packages / "first_write.py").write_text(block.replace('"Raft"', '"Raft from Python"'))
    (packages / "quick-start").write_text(QUICK_START)
    inside = ["unshare", "--net", "--pid", "--fork", "--kill-child", f"--mount-proc={root}/proc", "sh", "-c"]
    lines = f"ip link set lo up && exec chroot {root} bash /packages/quick-start"
    process = Process([*inside, lines], tmp_path / "log", tmp_path)
    try:
        code = process.wait(200)
    finally:
        process.kill()
    said = process.output()
    assert code == 0, said
    assert re.search(r"^Raft\n(.*\n)*led by node_\d\n(.*\n)*Raft from Python$", said, re.MULTILINE), said
