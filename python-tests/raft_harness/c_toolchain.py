"""Installs the C library under a prefix, and compiles programs against it."""

from __future__ import annotations

import atexit
import functools
import os
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

import pytest

from raft_harness.process import REPOSITORY, build_directory
from raft_harness.skip_report import not_installed, require_built
from raft_harness.waiting import TIMEOUT

EXAMPLES = REPOSITORY / "examples/c"
STRICT = ["-Wall", "-Wextra", "-Wpedantic", "-Werror"]
VALGRIND = [
    "valgrind",
    "--quiet",
    "--error-exitcode=99",
    "--leak-check=full",
    "--show-leak-kinds=definite,indirect,possible",
    "--errors-for-leak-kinds=definite,indirect,possible",
    f"--suppressions={REPOSITORY}/raft-ffi/valgrind.supp",
]


def require_tools(*tools: str) -> None:
    """Skips the test if a tool is missing."""
    missing = [tool for tool in tools if shutil.which(tool) is None]
    if missing:
        pytest.skip(not_installed(missing))


def run(*command: str | Path, timeout: float = TIMEOUT, **options: object) -> str:
    """Runs a command that must succeed, and returns its stdout."""
    done = subprocess.run(
        list(map(str, command)), capture_output=True, text=True, timeout=timeout, check=False, **options
    )  # type: ignore[call-overload]
    assert done.returncode == 0, f"{command}: {done.returncode}\n{done.stdout}\n{done.stderr}"
    return str(done.stdout)


class InstallPrefix:
    """Where the library is installed."""

    def __init__(self, directory: Path, lib: str = "lib") -> None:
        self.directory, self.lib = directory, directory / lib
        self.library = self.lib / "libraft.so.1"
        self.header = directory / "include/raft.h"

    def pkg_config(self, *arguments: str, package: str = "raft") -> list[str]:
        require_tools("pkg-config")
        env = {**os.environ, "PKG_CONFIG_LIBDIR": str(self.lib / "pkgconfig")}
        return run("pkg-config", *arguments, package, env=env).split()

    def compile(
        self, source: Path, to: Path, *command: str, static: bool = False, libraries: Sequence[str] = ()
    ) -> Path:
        """Compiles a program against this prefix; all warnings are errors."""
        require_tools(command[0])
        # Without pkg-config where possible, because ./test does not require it.
        shared = [f"-I{self.header.parent}", f"-L{self.lib}", "-lraft", f"-Wl,-rpath,{self.lib}"]
        flags = self.pkg_config("--cflags", "--libs", "--static") if static else shared
        language = ["-x", "c++"] if "++" in command[0] else []
        run(*command, *STRICT, *language, source, "-x", "none", *flags, *libraries, "-o", to)
        return to


def install(directory: Path, *arguments: str, destdir: Path | None = None) -> InstallPrefix:
    """Installs what was built."""
    require_built(build_directory() / "libraft.so")
    env = {**os.environ, "PROFILE": build_directory().name, "LIBDIR": ""}
    if destdir:
        env["DESTDIR"] = str(destdir)
    run(
        REPOSITORY / "raft-ffi/install",
        "--no-build",
        "--prefix",
        str(directory),
        *arguments,
        env=env,
        timeout=600,
    )
    return InstallPrefix(directory if destdir is None else destdir / directory.relative_to("/"))


@functools.cache
def prefix(*, static: bool = False) -> InstallPrefix:
    """The library, installed once for all tests. The static library takes seconds to prepare."""
    directory = Path(tempfile.mkdtemp(prefix="raft-c-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return install(directory / "prefix", *([] if static else ["--no-static"]))


@functools.cache
def program(name: str) -> Path:
    """An example, compiled once for all tests."""
    return prefix().compile(
        EXAMPLES / f"{name}.c", prefix().directory / f"{name}.program", "cc", "-std=c11", "-g"
    )
