"""Builds the project's images from the build under test, and a substitute for Python's image."""

import re
import shlex
import subprocess
from pathlib import Path

from raft_harness.c_toolchain import run
from raft_harness.container_engine import Engine
from raft_harness.debian_root import debian_root
from raft_harness.process import REPOSITORY, server_binary

# Unlike the server in a released image, this one is linked dynamically. So the context gets its libraries.
BUILD_WITH_LIBRARIES = """#!/bin/sh -e
for context; do :; done
cp --parents --dereference {libraries} "$context/root"
exec docker "$@"
"""
PYTHON_SETTINGS = ["PIP_BREAK_SYSTEM_PACKAGES=1", "PIP_NO_INDEX=1", "PIP_FIND_LINKS=/opt/wheels"]


def build_image(engine: Engine, kind: str, directory: Path) -> str:
    """Runs `packaging/build image` or `packaging/build etcd-image`, and returns the image's name."""
    libraries = re.findall(r"/\S+", run("ldd", server_binary()))
    builder = directory / "builder"
    builder.write_text(BUILD_WITH_LIBRARIES.format(libraries=shlex.join(libraries)))
    builder.chmod(0o755)
    env = {"CONTAINER_ENGINE": builder, "BUILT": server_binary().parent, "PACKAGES_DIR": directory}
    variables = {name: str(value) for name, value in env.items()}
    return engine.run(REPOSITORY / "packaging/build", kind, env=variables).strip()


def import_python_image(engine: Engine, name: str, packages: list[str]) -> None:
    """Imports Debian with its Python under this name, for an engine that cannot pull images.

    Its pip can install only these packages.
    """
    root = debian_root("bookworm", "python3-pip", "python-is-python3")
    pip = ["python3", "-m", "pip", "download", "--quiet", "--only-binary=:all:", "--python-version=3.11"]
    subprocess.run([*pip, "--dest", root / "opt/wheels", *packages], check=True)
    settings = [f"--change=ENV {setting}" for setting in PYTHON_SETTINGS]
    command = ["docker", "import", *settings, "-", f"docker.io/library/{name}"]
    engine.run("sh", "-c", f"tar --create --exclude=./var/cache/apt . | {shlex.join(command)}", cwd=root)
