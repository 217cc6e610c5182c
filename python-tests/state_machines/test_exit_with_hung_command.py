"""A command that still runs does not abort the interpreter's exit."""

import pytest
from raft_harness.python_binding import run


@pytest.mark.full
def test_the_exit_code_is_the_programs():
    done = run("""
        import contextlib, threading, time
        from raft_harness.python_binding import solo
        from raft_py import RaftError, replicated

        started = threading.Event()

        class Hanging:
            @replicated
            def hang(self):
                started.set()
                while True:
                    time.sleep(0.0001)

        it = Hanging()
        node = solo(shared={"it": it}, request_timeout=60).start()
        threading.Thread(target=it.hang, daemon=True).start()
        started.wait()
        with contextlib.suppress(RaftError):
            node.stop(timeout=0.1)
    """)
    assert done.returncode == 0, done.stderr
