"""Reads /proc: the memory of a process, and the threads and file descriptors of the test process."""

from collections.abc import Collection
from pathlib import Path


def thread_ids() -> set[str]:
    return {task.name for task in Path("/proc/self/task").iterdir()}


def thread_names(without: Collection[str] = ()) -> list[str]:
    """The names of the threads, except those with these IDs, which may exit at any time."""
    names = []
    for task in Path("/proc/self/task").iterdir():
        try:
            if task.name not in without:
                names.append((task / "comm").read_text().strip())
        except OSError:
            continue  # The thread has just exited.
    return sorted(names)


def open_descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


def memory_bytes(pid: int) -> dict[str, int]:
    """The memory fields of proc_pid_status(5), such as VmRSS and VmHWM. Empty for a zombie."""
    fields = (line.split() for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return {name.rstrip(":"): int(rest[0]) << 10 for name, *rest in fields if name.startswith("Vm")}
