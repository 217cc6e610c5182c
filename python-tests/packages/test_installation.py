"""The wheel, the sdist, a git URL and the crates work outside the checkout."""

import json
import shutil
import sys
from pathlib import Path

import pytest
from raft_harness.cli import run
from raft_harness.process import REPOSITORY

pytestmark = pytest.mark.full

# Unoptimised, and with the dependencies compiled once for all of these tests.
BUILD_SETTINGS = {
    "CARGO_TARGET_DIR": str(REPOSITORY / "target/installation"),
    "CARGO_PROFILE_DEV_DEBUG": "0",
    "CARGO_INCREMENTAL": "0",
    "MATURIN_PEP517_ARGS": "--profile dev",
}
FREE_THREADED = "import sysconfig; sysconfig.get_config_vars()['Py_GIL_DISABLED'] = 1"


def _succeed(*command: str | Path, directory: Path = REPOSITORY, **env: str) -> str:
    done = run(command, directory, {**BUILD_SETTINGS, **env}, timeout=1700)
    assert done.code == 0, done.out + done.err
    return done.out


def _sdist(directory: Path) -> Path:
    _succeed(Path(sys.executable).with_name("maturin"), "sdist", "--out", directory)
    (sdist,) = directory.glob("raft_py-*.tar.gz")
    return sdist


@pytest.mark.long
@pytest.mark.deadline(1800)
@pytest.mark.parametrize("source", ["wheel", "sdist", "git"])
def test_pip_installs_a_package_that_runs_a_cluster(source: str, tmp_path: Path) -> None:
    if source == "wheel":
        (wheel,) = (REPOSITORY / "target/wheels").glob("raft_py-*.whl")
        package = shutil.copy(wheel, tmp_path)
    else:
        package = _sdist(tmp_path) if source == "sdist" else f"git+{REPOSITORY.as_uri()}"
    _succeed(sys.executable, REPOSITORY / "packaging/smoke_test.py", package, directory=tmp_path)


@pytest.mark.long
@pytest.mark.deadline(1800)
def test_a_program_compiles_with_git_dependencies(tmp_path: Path) -> None:
    project = tmp_path / "program"
    _succeed("cargo", "new", project, directory=tmp_path)
    with (project / "Cargo.toml").open("a") as manifest:
        for crate in ("raft-client", "raft-node"):
            manifest.write(f'{crate} = {{ git = "{REPOSITORY.as_uri()}" }}\n')
    shutil.copy(REPOSITORY / "raft-client/examples/first_write.rs", project / "src/main.rs")
    _succeed("cargo", "check", directory=project)


def test_the_lock_file_of_the_sdist_matches_its_workspace(tmp_path: Path) -> None:
    _succeed("tar", "-xzf", _sdist(tmp_path), directory=tmp_path)
    (top,) = [path for path in tmp_path.iterdir() if path.is_dir()]
    _succeed("cargo", "tree", "--locked", "--offline", "--edges", "no-dev", "-p", "raft-py", directory=top)
    _succeed(sys.executable, "-c", "import raft_py_backend", directory=top / "packaging/backend")


def test_no_crate_is_published_to_or_taken_from_the_registry() -> None:
    crates = json.loads(_succeed("cargo", "metadata", "--no-deps", "--format-version=1"))["packages"]
    assert [crate["name"] for crate in crates if crate["publish"] != []] == []
    names = {crate["name"] for crate in crates}
    own = [needed for crate in crates for needed in crate["dependencies"] if needed["name"] in names]
    assert {needed["source"] for needed in own} == {None}


@pytest.mark.parametrize(("module", "prefix"), [("raft_py_backend", "error"), ("raft_py", "ImportError")])
def test_installation_and_import_refuse_free_threaded_python(module: str, prefix: str) -> None:
    done = run([sys.executable, "-c", f"{FREE_THREADED}; import {module}"], REPOSITORY / "packaging/backend")
    assert done.code == 1
    assert done.err.splitlines()[-1].startswith(f"{prefix}: raft-py does not support free-threaded Python")
