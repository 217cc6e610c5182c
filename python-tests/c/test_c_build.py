"""The C library as it is installed, and the quick start compiled against it as a user would."""

import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from raft_harness import c_header
from raft_harness.c_quick_start import build_with_cmake, run_quick_start
from raft_harness.c_toolchain import EXAMPLES, STRICT, install, prefix, program, require_tools, run
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS, REPOSITORY

pytestmark = [pytest.mark.full, pytest.mark.deadline(900)]

DIALECTS = [
    ("gcc", "-std=c11"),
    ("clang", "-std=c11"),
    ("g++", "-std=c++17"),
    ("clang++", "-std=c++17"),
]


@pytest.mark.parametrize("dialect", DIALECTS, ids=lambda dialect: dialect[0])
def test_the_quick_start(dialect: tuple[str, str], tmp_path: Path) -> None:
    executable = prefix().compile(EXAMPLES / "quickstart.c", tmp_path / "quickstart", *dialect)
    run_quick_start(executable, tmp_path)


@pytest.mark.parametrize("compiler", ["gcc", "clang++"])
@pytest.mark.long
def test_the_quick_start_linked_statically(compiler: str, tmp_path: Path) -> None:
    """If only libraft.a is installed, `pkg-config --static` lists all its dependencies."""
    installed = install(tmp_path / "prefix")
    for shared in installed.lib.glob("libraft.so*"):
        shared.unlink()
    dialect = dict(DIALECTS)[compiler]
    quick_start = EXAMPLES / "quickstart.c"
    executable = installed.compile(quick_start, tmp_path / "quickstart", compiler, dialect, static=True)
    shutil.rmtree(installed.directory)
    assert "libraft" not in run("ldd", executable)
    run_quick_start(executable, tmp_path)


def test_programs_that_need_no_shared_library(tmp_path: Path) -> None:
    """With both libraries installed, as they always are."""
    require_tools("cc", "readelf")
    source = EXAMPLES / "quickstart.c"
    for name, options in {"raft-static": [], "raft": ["-static"]}.items():
        flags = prefix(static=True).pkg_config(
            "--cflags", "--libs", *(["--static"] if options else []), package=name
        )
        executable = tmp_path / name
        run("cc", *options, source, *flags, "-o", executable, timeout=120)
        needed = run("readelf", "-d", executable)
        assert "libraft" not in needed, f"{name}: {needed}"
        run_quick_start(executable, tmp_path)


def test_cmake_finds_the_installed_library(tmp_path: Path) -> None:
    build_with_cmake(prefix(static=True).directory, tmp_path)


@pytest.mark.long
def test_ldconfig_takes_the_version_that_was_installed_last(tmp_path: Path) -> None:
    require_tools("ldconfig")
    installed = install(tmp_path / "prefix")
    (current,) = (path for path in installed.lib.glob("libraft.so.1.*") if not path.is_symlink())
    for older in ("libraft.so.1.1.0", "libraft.so.1.99.0"):
        shutil.copy(current, installed.lib / older)
    another = installed.lib / "libraft.so.1.0.another"
    another.write_text("another project's")
    install(tmp_path / "prefix")
    run("ldconfig", "-n", installed.lib)
    assert (installed.lib / "libraft.so.1").resolve() == current
    assert another.exists()


def test_the_command_in_the_quick_starts_comment(tmp_path: Path) -> None:
    require_tools("cc", "pkg-config")
    source = (EXAMPLES / "quickstart.c").read_text()
    command = re.search(r"^ \* +(cc .*)$", source, re.MULTILINE)
    assert command, "the comment says how to compile it"
    shutil.copy(EXAMPLES / "quickstart.c", tmp_path)
    env = {"PATH": "/usr/bin:/bin", "PKG_CONFIG_PATH": str(prefix().lib / "pkgconfig")}
    run("sh", "-c", command[1], cwd=tmp_path, env=env)
    assert "libraft.so.1 =>" in run("ldd", tmp_path / "quickstart")


@pytest.mark.parametrize("compiler", ["gcc", "clang"])
def test_the_node_program_and_the_header_alone(compiler: str, tmp_path: Path) -> None:
    prefix().compile(EXAMPLES / "node.c", tmp_path / "node", compiler, "-std=c11")
    for standard in ("-std=c99", "-std=c11", "-std=c2x"):
        run(compiler, standard, *STRICT, "-x", "c", "-fsyntax-only", prefix().header)


def test_the_exported_symbols_of_the_shared_library() -> None:
    """It exports exactly the header's functions, and its soname has the ABI version."""
    require_tools("nm", "readelf")
    ours = {function.name for function in c_header.functions()}
    for options, library in (["-D"], prefix().library), (["-g"], prefix(static=True).lib / "libraft.a"):
        found = run("nm", "--defined-only", *options, library).splitlines()
        assert {line.split()[-1] for line in found if len(line.split()) == 3} == ours, library
    dynamic = run("readelf", "-d", prefix().library)
    assert "Library soname: [libraft.so.1]" in dynamic
    assert "#define RAFT_ABI_VERSION 1\n" in prefix().header.read_text()
    needed = set(re.findall(r"Shared library: \[(.+?)\]", dynamic))
    assert needed <= {"libgcc_s.so.1", "libm.so.6", "libc.so.6", "ld-linux-x86-64.so.2", "libpthread.so.0"}


def test_no_symbol_clashes_with_debians_libraft(tmp_path: Path) -> None:
    """Debian's libraft-dev is another project with the same file names. The symbols must not collide."""
    listed = (PYTHON_TESTS / "data/debian-libraft-symbols.txt").read_text().splitlines()
    theirs = {line for line in listed if not line.startswith("#")}
    assert len(theirs) > 90
    archive = run("nm", "--defined-only", "-g", prefix(static=True).lib / "libraft.a", timeout=120)
    ours = {line.split()[-1] for line in archive.splitlines() if len(line.split()) == 3}
    assert {function.name for function in c_header.functions()} <= ours
    assert not ours & theirs
    assert fresh_symbols(tmp_path) <= theirs, "Debian's library has grown: bring data/ up to date"


def fresh_symbols(directory: Path) -> set[str]:
    """The symbols of the package that Debian currently offers, or none if it cannot be downloaded."""
    if shutil.which("apt-get") is None or shutil.which("dpkg") is None:
        return set()
    command = [
        "apt-get",
        "-o",
        "Acquire::Retries=0",
        "-o",
        "Acquire::http::Timeout=5",
        "download",
        "libraft2",
    ]
    try:
        subprocess.run(command, cwd=directory, capture_output=True, timeout=30, check=True)
    except (subprocess.SubprocessError, OSError):
        return set()
    run("dpkg", "-x", next(directory.glob("libraft2_*.deb")), directory / "there")
    library = next((directory / "there").rglob("libraft.so.*.*"))
    return {line.split()[-1] for line in run("nm", "-D", "--defined-only", library).splitlines()}


def test_installation_paths(tmp_path: Path) -> None:
    """DESTDIR is where they are put, --prefix where they will be used from."""
    directory = Path("/opt/somewhere")
    installed = install(directory, "--no-static", destdir=tmp_path)
    version = run("sed", "-n", 's/^version = "\\(.*\\)"$/\\1/p', REPOSITORY / "Cargo.toml").strip()
    files = {str(path.relative_to(installed.directory)) for path in installed.directory.rglob("*.*")}
    real = f"libraft.so.1.{version}"
    shared = {f"lib/{real}", "lib/libraft.so.1", "lib/libraft.so"}
    described = {"lib/pkgconfig/raft.pc"}
    described |= {"lib/cmake/raft/raft-config.cmake", "lib/cmake/raft/raft-config-version.cmake"}
    assert files == {*shared, *described, "include/raft.h"}
    assert (installed.lib / "libraft.so").resolve().name == real
    assert installed.pkg_config("--modversion") == [version]
    assert installed.pkg_config("--cflags") == ["-I/opt/somewhere/include"]
    assert installed.pkg_config("--libs") == ["-L/opt/somewhere/lib", "-lraft"]
    assert "-lpthread" in installed.pkg_config("--static", "--libs")
    other = install(directory, "--libdir", "/opt/somewhere/lib64", destdir=tmp_path / "other")
    expected = {
        name.replace("lib/", "lib64/") for name in {*files, "lib/libraft.a", "lib/pkgconfig/raft-static.pc"}
    }
    assert {str(path.relative_to(other.directory)) for path in other.directory.rglob("*.*")} == expected
    assert not other.lib.exists()


def test_no_static_needs_no_static_library(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "libraft.so").write_text("shared")
    monkeypatch.setenv("BUILT", str(tmp_path))
    assert install(tmp_path / "prefix", "--no-static").library.read_text() == "shared"


@pytest.mark.parametrize("name", ["My libs", "R&D", "a|b", "a\\b", "it's", 'a"b', "C#", "${a}"])
def test_a_prefix_may_have_special_characters(name: str, tmp_path: Path) -> None:
    require_tools("pkg-config", "cmake")
    top = install(tmp_path / name, "--no-static").directory
    env = {**os.environ, "PKG_CONFIG_PATH": f"{top}/lib/pkgconfig"}
    flags = run("pkg-config", "--cflags", "--libs", "raft", env=env)
    assert shlex.split(flags) == [f"-I{top}/include", f"-L{top}/lib", "-lraft"]
    if "\\" in name:  # CMake takes it for a separator, but can use the files once they are moved.
        top = top.rename(tmp_path / "moved")
    (tmp_path / "CMakeLists.txt").write_text(
        "cmake_minimum_required(VERSION 3.19)\nproject(user C)\nfind_package(raft REQUIRED)\n"
        "get_target_property(found raft::raft INTERFACE_INCLUDE_DIRECTORIES)\n"
        "get_target_property(library raft::raft IMPORTED_LOCATION)\n"
        'message(STATUS "found ${found} and ${library}")\n'
    )
    said = run("cmake", "-S", tmp_path, "-B", tmp_path / "build", f"-DCMAKE_PREFIX_PATH={top}")
    assert f"found {top}/include and {top}/lib/libraft.so.1" in said


def test_the_installer_refuses_what_it_cannot_use() -> None:
    command = REPOSITORY / "raft-ffi/install"
    for arguments in (["--prefix", "not/absolute"], ["--nonsense"]):
        done = subprocess.run(
            [command, "--no-build", *arguments], capture_output=True, text=True, check=False
        )
        assert done.returncode == 2, done
        assert done.stderr.startswith("install: ")


def test_a_port_that_is_taken_is_reported(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    first = subprocess.Popen(
        [program("node"), "n", str(port), f"n=127.0.0.1:{port}", tmp_path / "a"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert first.stdout
    try:
        assert first.stdout.readline().startswith("started n with raft ")
        command = [str(program("node")), "n", str(port), f"n=127.0.0.1:{port}", str(tmp_path / "b")]
        second = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
        assert second.returncode == 1
        assert f"cannot listen on 127.0.0.1:{port}" in second.stderr
        assert "(listen)" in second.stderr
    finally:
        first.terminate()
        assert first.wait(timeout=30) == 0
