"""The threads and file descriptors of the test process, for finding leaks."""

from pathlib import Path


def thread_names() -> list[str]:
    names = []
    for task in Path("/proc/self/task").iterdir():
        try:
            names.append((task / "comm").read_text().strip())
        except OSError:
            continue  # The thread has just exited.
    return sorted(names)


def open_descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))
