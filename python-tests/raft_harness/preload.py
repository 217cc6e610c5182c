"""LD_PRELOAD libraries that inject faults into a node's system calls."""

import shutil
import subprocess
from functools import cache
from pathlib import Path
from tempfile import mkdtemp

from raft_harness.cluster import Node


@cache
def library(name: str) -> Path:
    """Compiles `NAME.c` from this folder, once per run."""
    compiler = shutil.which("cc")
    assert compiler, "a C compiler is needed"
    source = Path(__file__).with_name(f"{name}.c")
    library = Path(mkdtemp(prefix=f"{name}-")) / f"{name}.so"
    flags = ["-shared", "-fPIC", "-O1", "-Wall", "-Wextra", "-Werror"]
    subprocess.run([compiler, *flags, "-o", library, source, "-ldl"], check=True)
    return library


class PreloadControl:
    """The file that controls such a library in one node."""

    def __init__(self, node: Node, name: str) -> None:
        self._name, self._file = name, node.cluster.directory / f"{node.node_id}.{name}"

    def wrap(self, command: list[str | Path]) -> list[str | Path]:
        """Adds LD_PRELOAD, and the file's path in a variable that is named after the library."""
        preload = [f"LD_PRELOAD={library(self._name)}", f"{self._name.upper()}={self._file}"]
        return ["env", *preload, *command]

    def write(self, text: str) -> None:
        """Replaces the file's content atomically."""
        unfinished = self._file.with_suffix(".new")
        unfinished.write_text(text)
        unfinished.rename(self._file)

    def clear(self) -> None:
        self._file.unlink(missing_ok=True)
