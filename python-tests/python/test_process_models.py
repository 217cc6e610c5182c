"""Nodes under uWSGI and gevent, and in workers without privileges."""

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from raft_harness import TIMEOUT
from raft_harness.python_binding import run, solo
from raft_py import ConfigError

pytestmark = pytest.mark.full


def uwsgi(worker=0, mule=0, master=7, **more) -> SimpleNamespace:
    """What the module of uWSGI 2.0.21 and 2.0.31 shows to an application."""
    functions = {"worker_id": lambda: worker, "mule_id": lambda: mule, "masterpid": lambda: master}
    return SimpleNamespace(**{"has_threads": 1, "numproc": 1, "opt": {}, **functions, **more})


@pytest.mark.parametrize("workers", [False, True])
def test_uwsgi_without_threads_is_refused(workers: bool, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "uwsgi", uwsgi(worker=1, has_threads=0))
    node = solo(workers=workers, data_dir=tmp_path)
    with pytest.raises(ConfigError, match="--enable-threads"):
        node.start()
    assert not node.is_running


def test_only_a_fork_without_hooks_causes_a_warning(monkeypatch, caplog) -> None:
    hooks = {"py-call-uwsgi-fork-hooks": True}
    for safe in (uwsgi(worker=1), uwsgi(mule=1), uwsgi(master=0), uwsgi(opt=hooks), SimpleNamespace()):
        monkeypatch.setitem(sys.modules, "uwsgi", safe)
        solo().start().stop()
    assert "uWSGI" not in caplog.text
    monkeypatch.setitem(sys.modules, "uwsgi", uwsgi())
    solo().start().stop()
    assert "--lazy-apps or --py-call-uwsgi-fork-hooks" in caplog.text


def test_under_gevent_a_state_machine_does_not_log_on_its_own_thread() -> None:
    program = """
from gevent import monkey; monkey.patch_all(ssl=False)
import logging, threading, time
from raft_py._log import warn_in_background
threads = []
logging.getLogger("raft_py.state_machine").addFilter(lambda _: threads.append(threading.get_native_id()))
warn_in_background("a warning")
while not threads:
    time.sleep(0.01)
assert threads != [threading.get_native_id()]
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=TIMEOUT)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change its user")
def test_a_worker_without_privileges_does_not_try_to_take_over(tmp_path: Path) -> None:
    done = run(f"""
        import logging
        with solo(workers=True, data_dir={str(tmp_path / "data")!r}, request_timeout=30) as node:
            node["key"] = 1
            if os.fork() == 0:
                has_warned = threading.Event()
                logging.getLogger("raft_py").addFilter(lambda _: has_warned.set() or True)
                os.setuid(65534)
                has_warned.wait(30)
                time.sleep(0.3)  # Several more tests of the lock.
                print(node["key"], node.is_hosting)
                os._exit(0)
            os.wait()
    """)
    assert done.stdout == "1 False\n", done.stderr
    assert done.stderr.count("cannot take it over") == 1, done.stderr
    assert "retrying" not in done.stderr


def test_a_forked_child_draws_other_seeds_than_its_parent() -> None:
    done = run("""
        import ctypes
        from raft_py.deterministic import uuid
        uuid()
        for fork in (os.fork, ctypes.PyDLL(None).fork):  # The second runs no fork handlers, as in uWSGI.
            child = fork()
            os.write(1, f"{uuid()}\\n".encode())
            os.waitpid(child, 0) if child else os._exit(0)
    """)
    assert len(set(done.stdout.split())) == 4, done.stdout + done.stderr
