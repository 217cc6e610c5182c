"""The Rust and C examples of the previous release compile unchanged against this checkout."""

import json
import tomllib
from pathlib import Path

import pytest
from raft_harness.c_toolchain import prefix, require_tools, run
from raft_harness.process import REPOSITORY
from raft_harness.releases import PREVIOUS_RELEASE

pytestmark = [pytest.mark.long, pytest.mark.deadline(3000)]

CRATES = ["raft-client", "raft-node", "raft-sim"]


@pytest.fixture(scope="module")
def previous(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The source of the previous release."""
    require_tools("git", "tar")
    directory = tmp_path_factory.mktemp("previous")
    run("git", "archive", "--output", directory / "source.tar", PREVIOUS_RELEASE, cwd=REPOSITORY)
    run("tar", "xf", "source.tar", cwd=directory)
    return directory


@pytest.fixture(scope="module")
def artifacts() -> list[tuple[str, Path]]:
    """The files that this checkout's examples need, each with its crate. It reuses the build of `./test`."""
    require_tools("cargo")
    script = 'RAFT_PROFILE=quick; . .ci/profile; cargo build "${cargo_options[@]}" "$@"'
    packages = [f"--package={package}" for package in ["raft-server", *CRATES]]
    options = "--examples", "--message-format=json"
    output = run("bash", "-c", script, "bash", *packages, *options, cwd=REPOSITORY, timeout=3000)
    return [
        (message["target"]["name"], Path(file))
        for message in map(json.loads, output.splitlines())
        for file in message.get("filenames", [])
    ]


@pytest.mark.parametrize("crate", CRATES)
def test_the_rust_examples_compile(
    crate: str, previous: Path, artifacts: list[tuple[str, Path]], tmp_path: Path
) -> None:
    edition = tomllib.loads((previous / "Cargo.toml").read_text())["workspace"]["package"]["edition"]
    manifest = tomllib.loads((previous / crate / "Cargo.toml").read_text())
    packages = [crate, *manifest["dependencies"], *manifest.get("dev-dependencies", [])]
    names = [package.replace("-", "_") for package in packages]
    libraries = {name: file for name, file in artifacts if file.suffix == ".rmeta"}
    externs = [f"--extern={name}={libraries[name]}" for name in names if name in libraries]
    # Cargo builds each crate in its own directory.
    search_paths = sorted({f"-Ldependency={file.parent}" for _, file in artifacts})
    # Only --test compiles an example's tests, and only a build without it requires `main`.
    modes = ["--crate-type=bin", "--test"]
    examples = sorted((previous / crate / "examples").glob("*.rs"))
    assert examples
    for example in examples:
        for mode in modes:
            options = f"--edition={edition}", mode, "--emit=metadata", f"--out-dir={tmp_path}"
            run("rustc", *options, *search_paths, *externs, example, cwd=REPOSITORY, timeout=300)


def test_the_c_examples_compile_and_link(previous: Path, tmp_path: Path) -> None:
    examples = sorted((previous / "examples/c").glob("*.c"))
    assert examples
    for example in examples:
        sqlite = ["-lsqlite3"] if "<sqlite3.h>" in example.read_text() else []
        prefix().compile(example, tmp_path / example.stem, "cc", "-std=c11", libraries=sqlite)
