"""The golden files of released formats never change, not even if someone deletes and regenerates them."""

import hashlib

from raft_harness.process import REPOSITORY


def test_released_golden_files_are_unchanged():
    lines = (REPOSITORY / "testing/released_golden.sha256").read_text().splitlines()
    assert lines
    changed = [
        name
        for checksum, name in map(str.split, lines)
        if hashlib.sha256((REPOSITORY / name).read_bytes()).hexdigest() != checksum
    ]
    assert not changed, "restore these files, and give the new format a version of its own"
