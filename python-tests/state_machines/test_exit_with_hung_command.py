"""A command or hook that still runs does not abort the interpreter's exit."""

from pathlib import Path

import pytest
from raft_harness.ports import free_ports
from raft_harness.python_binding import run


@pytest.mark.parametrize(
    ("base", "hook"),
    [
        pytest.param("object", "apply", marks=pytest.mark.full),
        pytest.param("object", "snapshot", marks=pytest.mark.full),
        pytest.param("object", "restore", marks=pytest.mark.long),
        *(pytest.param("OnDisk", hook, marks=pytest.mark.long) for hook in ("open", "save", "copy", "close")),
    ],
)
@pytest.mark.full
def test_the_exit_code_is_the_programs(base: str, hook: str, tmp_path: Path) -> None:
    done = run(f"""
        from raft_py.database import OnDisk

        started = threading.Event()

        def hang(*_):
            started.set()
            while True:
                time.sleep(0.0001)

        class Hanging({base}):
            apply = snapshot = restore = open = save = copy = close = lambda *_: None

        def call_all_hooks():
            for node in nodes:
                with node:
                    node.propose(1, on="it")
                    node.snapshot()

        settings = dict(single=True, data_dir={str(tmp_path)!r}, request_timeout=60)
        nodes = [RaftNode("n", {free_ports(1)[0]}, shared=dict(it=Hanging()), **settings) for _ in range(2)]
        Hanging.{hook} = hang
        threading.Thread(target=call_all_hooks, daemon=True).start()
        started.wait()
    """)
    assert done.returncode == 0, done.stderr
