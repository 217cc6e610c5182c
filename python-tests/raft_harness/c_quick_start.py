"""Builds and runs examples/c/quickstart.c."""

import json
import re
from pathlib import Path

from raft_harness.c_toolchain import EXAMPLES, require_tools, run
from raft_harness.ports import free_ports
from raft_harness.waiting import TIMEOUT

CMAKE_LISTS = f"""
cmake_minimum_required(VERSION 3.19)
project(user C)
foreach(unfit 99 0.1...0.2)
  find_package(raft ${{unfit}} QUIET)
  if(raft_FOUND)
    message(FATAL_ERROR "${{raft_VERSION}} was taken for ${{unfit}}")
  endif()
endforeach()
find_package(raft 0.3 REQUIRED)
find_package(raft REQUIRED)
foreach(target raft static)
  add_executable(with_${{target}} "{EXAMPLES}/quickstart.c")
  target_link_libraries(with_${{target}} raft::${{target}})
endforeach()
"""
QUICK_START_OUTPUT = re.compile(
    r"set name at revision (\d+)\n"
    r'name is Raft Cluster, in JSON "Raft Cluster"\n'
    r"deleted: yes\n"
    r'now: the key "name" is not set\n'
    r"status: (\{.*\})\n"
)


def run_quick_start(executable: Path, directory: Path, *before: str, timeout: float = TIMEOUT) -> None:
    """Runs the quick start as a single-node cluster, and checks that it prints the documented output."""
    (port,) = free_ports(1)
    arguments = ["node_0", str(port), f"node_0=127.0.0.1:{port}"]
    said = run(*before, executable, *arguments, cwd=directory, timeout=timeout)
    match = QUICK_START_OUTPUT.fullmatch(said)
    assert match, said
    status = json.loads(match[2])
    assert (status["node_id"], status["state"], status["keys"]) == ("node_0", "leader", 0)
    assert (directory / "raft-data/node_0").is_dir()


def build_with_cmake(top: Path, directory: Path) -> None:
    """Builds the quick start with each target of find_package(raft), and runs it."""
    require_tools("cc", "cmake", "make", "readelf")
    (directory / "CMakeLists.txt").write_text(CMAKE_LISTS)
    build = directory / "build"
    run("cmake", "-S", directory, "-B", build, f"-DCMAKE_PREFIX_PATH={top}")
    run("cmake", "--build", build, timeout=120)
    assert "[libraft.so.1]" in run("readelf", "-d", build / "with_raft")
    assert "libraft" not in run("readelf", "-d", build / "with_static")
    run_quick_start(build / "with_raft", directory)
    run_quick_start(build / "with_static", directory)
