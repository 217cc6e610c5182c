"""Nodes and clients have no side effects on their host process, and a client reads its environment."""

import ctypes
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Cluster, MakeCluster, eventually
from raft_harness.c_toolchain import prefix, run
from raft_harness.libraft import STATUS, Library
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS
from raft_harness.procfs import process_state


@pytest.mark.parametrize("mode", ["server-side", "client-side", "stop-during-start", "leaks"])
@pytest.mark.full
def test_the_host_process_survives(mode: str) -> None:
    """No SIGPIPE from peers that disconnect, no signal handler, and no leaked thread or file descriptor."""
    (port,) = free_ports(1)
    command = [sys.executable, "-m", "raft_harness.c_host_program", str(prefix().library), str(port), mode]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, cwd=PYTHON_TESTS, check=False)
    assert done.returncode == 0, f"exit {done.returncode} (-13 is SIGPIPE)\n{done.stderr}"
    assert done.stdout == "alive\n"


def test_a_client_finds_its_nodes_in_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    library = Library(prefix().library)
    monkeypatch.setenv("RAFT_ENDPOINTS", "nowhere")
    config = library.made("raft_client_config_new")
    client = ctypes.c_void_p()
    refused = library.raft_client_open(config, ctypes.addressof(client))
    assert (refused, client.value) == (STATUS["RAFT_BAD_REQUEST"], None)
    assert library.message().startswith("RAFT_ENDPOINTS: bad endpoint: ")
    library.raft_client_config_free(config)


@pytest.mark.full
def test_the_calls_of_a_client_can_be_cancelled() -> None:
    """Without it, a daemon's SIGTERM would wait for the timeouts of its threads."""
    library = Library(prefix().library)
    (port,) = free_ports(1)
    client = library.client(port)
    answers: list[int] = []

    def call() -> None:
        answers.append(library.raft_client_set_text(client, b"k", b"v", 60_000, None))

    threads = [threading.Thread(target=call) for _ in range(3)]
    for thread in threads:
        thread.start()
    time.sleep(0.2)
    # A thread that is still runnable may not have begun its call.
    eventually(lambda: all(process_state(one.native_id or 0) == "S" for one in threads), "all calls wait")
    library.ok("raft_client_stop", client)
    for thread in threads:
        thread.join(TIMEOUT)
    call()
    assert answers == [STATUS["RAFT_INTERRUPTED"]] * 3 + [STATUS["RAFT_SHUTTING_DOWN"]]
    library.raft_client_free(client)


STAGES = [
    "exit",
    "end-of-thread",
    "cancelled",
    "no-standard-files",
    "log-callback",
    "slow-log-callback",
    "fork-while-logging",
]


@pytest.fixture(scope="module")
def stages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    source = PYTHON_TESTS / "data/process_lifecycle.c"
    return prefix().compile(
        source, tmp_path_factory.mktemp("stages") / "stages", "cc", "-std=gnu11", "-pthread"
    )


@pytest.mark.parametrize("stage", STAGES)
@pytest.mark.full
def test_calls_work_at_every_stage_of_a_process(stage: str, stages: Path, tmp_path: Path) -> None:
    """None of the calls terminates the process, or writes to one of the program's file descriptors."""
    ports = [str(port) for port in free_ports(2)]
    done = subprocess.run(
        [stages, stage, *ports], capture_output=True, text=True, timeout=TIMEOUT, cwd=tmp_path, check=False
    )
    assert done.returncode == 0, f"exit {done.returncode}\n{done.stderr}"


@pytest.mark.full
def test_a_destructor_of_a_thread_local_can_use_a_client(make_cluster: MakeCluster, tmp_path: Path) -> None:
    source = PYTHON_TESTS / "data/thread_local_client.cpp"
    program = prefix().compile(source, tmp_path / "program", "c++", "-std=c++11", "-pthread")
    node = make_cluster(1).start()[0]
    done = subprocess.run([program, node.address], capture_output=True, text=True, timeout=100, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert node.store() == {"k": "late"}


@pytest.mark.full
def test_dlclose_keeps_the_library_loaded() -> None:
    """Its threads and descriptors would outlive it."""
    script = (
        "import ctypes, _ctypes, os, sys; _ctypes.dlclose(ctypes.CDLL(sys.argv[1])._handle);"
        "print(ctypes.CDLL(sys.argv[1], os.RTLD_NOLOAD).raft_abi_version())"
    )
    assert run(sys.executable, "-c", script, prefix().library) == "1\n"


def test_a_child_that_closes_all_descriptors_keeps_its_sockets(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    program = prefix().compile(PYTHON_TESTS / "data/daemon_child.c", tmp_path / "program", "cc", "-std=gnu11")
    run(program, shared_cluster.endpoints)
