"""The packages for macOS link, and the C library for musl works."""

import shutil
import zipfile

import pytest
from raft_harness.c_toolchain import require_tools
from raft_harness.platforms import MACOS, MUSL, build_package, build_server, succeed
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS

pytestmark = [pytest.mark.long, pytest.mark.deadline(3600)]

MACH_O_ARM64 = bytes.fromhex("cffaedfe 0c000001")


def test_the_packages_for_macos_link(tmp_path):
    shutil.unpack_archive(build_package("library", MACOS, tmp_path), tmp_path / "library")
    library = tmp_path / "library/usr/local/lib/libraft.dylib"
    with zipfile.ZipFile(build_package("wheel", MACOS, tmp_path)) as wheel:
        module = wheel.read("raft_py/_native.abi3.so")
    for content in (build_server(MACOS, tmp_path).read_bytes(), library.read_bytes(), module):
        assert content.startswith(MACH_O_ARM64)


def test_a_musl_program_calls_the_library_from_a_small_thread(tmp_path):
    require_tools("musl-gcc")
    shutil.unpack_archive(build_package("library", MUSL, tmp_path), tmp_path)
    prefix = tmp_path / "usr/local"
    flags = [f"-I{prefix}/include", f"-L{prefix}/lib", "-lraft", f"-Wl,-rpath,{prefix}/lib"]
    succeed("musl-gcc", PYTHON_TESTS / "raft_harness/small_stack.c", *flags, "-o", tmp_path / "program")
    assert succeed(tmp_path / "program", str(free_ports(1)[0]), directory=tmp_path) == "done\n"
