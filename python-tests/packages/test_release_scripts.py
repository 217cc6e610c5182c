"""The packaging scripts for other targets, with a stub in place of the compiler; and the release checks."""

import os
import re
import shutil
import sys
import zipfile
from pathlib import Path

import pytest
from raft_harness.cli import CommandResult, run
from raft_harness.process import REPOSITORY

pytestmark = pytest.mark.full

WINDOWS = "x86_64-pc-windows-gnu"


def _with_stub(directory: Path, exit_code: int, *command: str | Path) -> CommandResult:
    """Runs a script with a `cargo` that only records its arguments. `directory` is its target directory."""
    stub = directory / "cargo"
    stub.write_text(f'#!/bin/sh\necho "$*" >"$0.arguments"\nexit {exit_code}\n')
    stub.chmod(0o755)
    env = {
        "PATH": f"{directory}:{os.environ['PATH']}",
        "CARGO_TARGET_DIR": str(directory),
        "PACKAGES_DIR": str(directory / "packages"),
        "RAFT_PROFILE": "dev",
    }
    return run(command, REPOSITORY, env)


def _touch(*files: Path) -> None:
    for file in files:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()


def test_the_windows_archive_is_a_zip_without_systemd_files(tmp_path: Path) -> None:
    _touch(tmp_path / WINDOWS / "debug/raft-server.exe")
    done = _with_stub(tmp_path, 0, "packaging/build", "archive", WINDOWS)
    assert done.code == 0, done
    with zipfile.ZipFile(done.out.strip()) as archive:
        names = {name.partition("/")[2] for name in archive.namelist()}
    assert {"raft-server.exe", "LICENSE", "THIRD-PARTY-LICENSES"} <= names
    assert "raft-server.service" not in names


def test_a_failed_compilation_does_not_package_an_older_binary(tmp_path: Path) -> None:
    _touch(tmp_path / WINDOWS / "debug/raft-server.exe")
    assert _with_stub(tmp_path, 101, "packaging/build", "archive", WINDOWS).code == 101
    assert not list((tmp_path / "packages").iterdir())


@pytest.mark.parametrize(
    ("kind", "target", "message"),
    [
        ("library", WINDOWS, "does not support Windows"),
        ("deb", "aarch64-apple-darwin", "needs a linux-gnu target"),
        ("image", "x86_64-unknown-linux-gnu", "needs the static server"),
        ("wheel", "x86_64-linux", "x86_64-linux is not a supported target"),
    ],
)
def test_a_package_that_a_target_lacks_is_refused(
    kind: str, target: str, message: str, tmp_path: Path
) -> None:
    assert message in _with_stub(tmp_path, 0, "packaging/build", kind, target).one_line_error()


def test_the_library_for_macos_is_a_dylib(tmp_path: Path) -> None:
    target, lib = "aarch64-apple-darwin", tmp_path / "prefix/lib"
    _touch(*(tmp_path / target / "release" / name for name in ("libraft.dylib", "libraft.a")))
    done = _with_stub(tmp_path, 0, "raft-ffi/install", "--prefix", lib.parent, "--target", target)
    assert done.code == 0, done
    assert "-install_name,@rpath/libraft.1.dylib" in (tmp_path / "cargo.arguments").read_text()
    assert (lib / "libraft.dylib").readlink() == Path("libraft.1.dylib")
    assert (lib / "libraft.dylib").is_file()
    descriptions = "".join(path.read_text() for path in lib.glob("*/**/raft*.*"))
    assert '/libraft.1.dylib"' in descriptions
    assert not [word for word in ("libraft.so", "--gc-sections", "-lrt", "-l:") if word in descriptions]


@pytest.fixture
def release_script(tmp_path: Path) -> Path:
    """The script in a repository at `tmp_path`, whose version is 1.2.3."""
    (tmp_path / "packaging").mkdir()
    for script in ("packaging/release", "packaging/environment"):
        shutil.copy(REPOSITORY / script, tmp_path / script)
    (tmp_path / "Cargo.toml").write_text('[workspace.package]\nversion = "1.2.3"\n')
    return tmp_path / "packaging/release"


def test_the_readme_of_a_release_has_absolute_links(release_script: Path, tmp_path: Path) -> None:
    original = (REPOSITORY / "README.md").read_text()
    readme, url = tmp_path / "README.md", "https://example.com/owner/name"
    readme.write_text(original)
    assert "needs the repository's URL" in run([release_script, "link-readme", "owner/name"]).one_line_error()
    assert readme.read_text() == original
    for _ in range(2):
        assert run([release_script, "link-readme", url]).code == 0
    before, after = (re.findall(r"\]\((.*?)\)", text) for text in (original, readme.read_text()))
    for link, rewritten in zip(before, after, strict=True):
        kind = "raw" if link.endswith(".png") else "blob"
        assert rewritten == (link if link.startswith("https://") else f"{url}/{kind}/v1.2.3/{link}")


def test_a_tag_needs_its_version_and_a_dated_changelog(release_script: Path, tmp_path: Path) -> None:
    def release(heading: str, *arguments: str) -> CommandResult:
        (tmp_path / "CHANGELOG.md").write_text(f"# Changelog\n## {heading}\n### Added\nnew\n## 1.2.2\nold\n")
        return run([release_script, *arguments])

    assert release("1.2.3 (2027-01-01)", "check", "v1.2.3").code == 0
    assert "use the tag v1.2.3" in release("1.2.3", "check", "v1.2.4").one_line_error()
    assert "release date" in release("1.2.3 (unreleased)", "check", "v1.2.3").one_line_error()
    assert "no section for 1.2.3" in release("1.2.30", "check", "v1.2.3").one_line_error()
    assert release("1.2.3 (2027-01-01)", "notes").out == "### Added\nnew\n"


def test_the_smoke_test_fails_if_the_server_loses_the_key(tmp_path: Path) -> None:
    server = tmp_path / "top/raft-server"
    _touch(server)
    server.write_text("#!/bin/sh\n")
    server.chmod(0o755)
    archive = shutil.make_archive(str(tmp_path / "raft-server-0"), "gztar", tmp_path, "top")
    done = run([sys.executable, REPOSITORY / "packaging/smoke_test.py", archive])
    assert done.code == 1
    assert "printed '' instead of 'Raft'" in done.err
