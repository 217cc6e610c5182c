"""Builds packages for other platforms, and runs them with qemu or Wine."""

import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from raft_harness.c_toolchain import require_tools
from raft_harness.cli import CommandResult, run
from raft_harness.cluster import Cluster, Node
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY, server_binary

ARM64 = "aarch64-unknown-linux-gnu"
MACOS = "aarch64-apple-darwin"
MUSL = "x86_64-unknown-linux-musl"
WINDOWS = "x86_64-pc-windows-gnu"
ARM64_LIBRARIES = "/usr/aarch64-linux-gnu"
MINGW = "x86_64-w64-mingw32-gcc"
WINE_PREFIX = REPOSITORY / "target/wine"
WINE_SETTINGS = [f"WINEPREFIX={WINE_PREFIX}", "WINEDEBUG=-all", "WINEDLLOVERRIDES=mscoree,mshtml="]
WINE = ["env", *WINE_SETTINGS, "wine"]
UNOPTIMISED = {"RAFT_PROFILE": "dev", "CARGO_PROFILE_DEV_DEBUG": "0", "CARGO_INCREMENTAL": "0"}


def succeed(*command: str | Path, directory: Path | None = None, **env: str) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = run(command, directory, env, timeout=1700)
    assert done.code == 0, f"{command}: {done.code}\n{done.out}{done.err}"
    return done.out


def build_package(kind: str, target: str, directory: Path) -> Path:
    """Builds an unoptimised package."""
    require_tools("rustup", *([MINGW] if target == WINDOWS else []))
    succeed("rustup", "target", "add", target)
    printed = succeed(
        REPOSITORY / "packaging/build", kind, target, PACKAGES_DIR=str(directory), **UNOPTIMISED
    )
    return Path(printed.splitlines()[-1])


def build_server(target: str, directory: Path) -> Path:
    """Returns the executable from the target's archive."""
    shutil.unpack_archive(build_package("archive", target, directory), directory / target)
    (server,) = (directory / target).glob("*/raft-server.exe" if target == WINDOWS else "*/raft-server")
    return server


@contextmanager
def wine_server() -> Iterator[None]:
    """Runs a Wine server for `WINE`, and ends all its programs afterwards."""
    require_tools("wine", "wineserver", MINGW)
    WINE_PREFIX.mkdir(exist_ok=True)
    # Wine's services outlive these commands, and would keep a pipe open.
    detached = ["sh", "-c", '"$@" >/dev/null 2>&1', "sh", "env", *WINE_SETTINGS]
    succeed(*detached, "wineserver", "--persistent")
    try:
        succeed(*detached, "wine", "wineboot", "--init")
        succeed(*detached, "wine", "winecfg", "-v", "win10")
        library = WINE_PREFIX / "drive_c/windows/system32/bcryptprimitives.dll"
        if not library.exists():
            succeed(MINGW, "-shared", Path(__file__).with_name("bcryptprimitives.c"), "-o", library)
        yield
    finally:
        run([*detached, "wineserver", "--kill"])
        run([*detached, "wineserver", "--wait"])


def windows_python() -> Path:
    """Installs conda-forge's CPython for Windows, once."""
    prefix = REPOSITORY / "target/windows-python"
    if not (prefix / "python.exe").exists():
        require_tools("micromamba")
        options = ["--yes", "--prefix", prefix, "--platform", "win-64", "--channel", "conda-forge"]
        succeed("micromamba", "create", *options, "python=3.11")
        # It would hide the folder `Lib`.
        shutil.rmtree(prefix / "lib", ignore_errors=True)
    return prefix / "python.exe"


@dataclass(frozen=True)
class Platform:
    """A build of the server, and the command that runs it."""

    name: str
    command: Sequence[str | Path]

    def run(self, *arguments: str, directory: Path) -> CommandResult:
        return run([*self.command, *arguments], directory, timeout=120)


def all_platforms(directory: Path) -> list[Platform]:
    """Builds the server for each platform that can run here. Windows needs `wine_server`."""
    require_tools("qemu-aarch64")
    assert Path(ARM64_LIBRARIES).is_dir(), "apt-get install libc6-arm64-cross"
    return [
        Platform("glibc", [server_binary()]),
        Platform("musl", [build_server(MUSL, directory)]),
        Platform("arm64", ["qemu-aarch64", "-L", ARM64_LIBRARIES, build_server(ARM64, directory)]),
        Platform("windows", [*WINE, build_server(WINDOWS, directory)]),
    ]


class PlatformNode(Node):
    """A node that can restart on another platform."""

    platform: Platform

    def command(self) -> list[str | Path]:
        return [*self.platform.command, *super().command()[1:]]


class PlatformCluster(Cluster):
    """A cluster of `PlatformNode`."""

    def _make_nodes(self, size: int) -> list[Node]:
        return [PlatformNode(self, f"node_{n}", port) for n, port in enumerate(free_ports(size))]

    def place_on(self, platforms: Sequence[Platform]) -> "PlatformCluster":
        """Chooses where each node runs from its next start on."""
        for node, platform in zip(self.nodes, platforms, strict=True):
            node.platform = platform
        return self
