"""The harness reads /proc correctly while threads and processes exit."""

import signal
import sys

import pytest
from raft_harness import Process, eventually
from raft_harness.procfs import children, is_alive, process_state

SHORT_LIVED_THREADS = """
import subprocess, threading
child = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
print(child.pid, flush=True)
while True:
    thread = threading.Thread()
    thread.start()
    thread.join()
"""


@pytest.mark.full
def test_a_process_whose_threads_exit_has_the_same_children(tmp_path):
    parent = Process([sys.executable, "-c", SHORT_LIVED_THREADS], tmp_path / "log")
    try:
        child = int(eventually(parent.output, "the child has started"))
        for _ in range(200):
            assert children(parent.pid) == [child]
        parent.send(signal.SIGSTOP)
        eventually(lambda: process_state(parent.pid) == "T", "it has stopped")
        assert is_alive(parent.pid)
    finally:
        parent.kill()
    assert not is_alive(parent.pid)
    assert children(parent.pid) == []
