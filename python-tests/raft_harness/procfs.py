"""Reads /proc. A process or thread can exit between the listing of a directory and the reading of a file."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path


def _read_each(directory: str, name: str) -> Iterator[tuple[str, str]]:
    """The ID of each process or thread in the directory, with the text of its file of this name."""
    for entry in Path(directory).iterdir():
        if entry.name.isdigit() and (text := _read(entry / name)):
            yield entry.name, text


def _read(path: Path) -> str:
    with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
        return path.read_text(errors="replace")
    return ""


def _stat_fields(text: str) -> list[str]:
    """The fields of proc_pid_stat(5) after the name: the state, the parent's ID, and so on."""
    return text.rpartition(")")[2].split()


def children(pid: int) -> list[int]:
    """Unlike a thread's `children` file, this misses none while threads or other children exit."""
    return [int(child) for child, text in _read_each("/proc", "stat") if _stat_fields(text)[1] == str(pid)]


def descendants(pid: int) -> list[int]:
    return [found for child in children(pid) for found in (child, *descendants(child))]


def process_state(pid: int) -> str:
    """The letter of proc_pid_stat(5), such as T for stopped. X if the process is gone."""
    text = _read(Path(f"/proc/{pid}/stat"))
    return _stat_fields(text)[0] if text else "X"


def is_alive(pid: int) -> bool:
    return process_state(pid) not in "XZ"


def thread_ids() -> set[str]:
    return {task.name for task in Path("/proc/self/task").iterdir()}


def thread_files(name: str) -> dict[str, str]:
    """The text of this file of each thread, by thread ID."""
    return dict(_read_each("/proc/self/task", name))


def thread_names(without: Collection[str] = ()) -> list[str]:
    """The names of the threads, except those with these IDs, which may exit at any time."""
    return sorted(name.strip() for thread, name in thread_files("comm").items() if thread not in without)


def open_descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


def memory_bytes(pid: int) -> dict[str, int]:
    """The memory fields of proc_pid_status(5), such as VmRSS and VmHWM. Empty for a zombie."""
    fields = (line.split() for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return {name.rstrip(":"): int(rest[0]) << 10 for name, *rest in fields if name.startswith(("Vm", "Rss"))}
