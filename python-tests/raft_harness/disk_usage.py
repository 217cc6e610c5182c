"""Measures the files of a running node, which may delete some of them meanwhile."""

from pathlib import Path


def bytes_in(directory: Path) -> int:
    """The total size of a directory's files. A file that is deleted meanwhile counts as 0."""
    return sum(size(path) for path in directory.iterdir())


def size(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0
