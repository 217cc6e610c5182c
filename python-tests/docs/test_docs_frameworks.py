"""Runs the files and commands of docs/libraries/web-applications.md with the real frameworks."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest
from raft_harness import Process, eventually
from raft_harness.doc_runner import FILE, Session, Step, blocks, run
from raft_harness.namespaces import unavailable_reason
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY
from raft_harness.web_servers import fetch, first_response, kill_group

BLOCKS = blocks(REPOSITORY / "docs/libraries/web-applications.md")
CELERY_CONFIG = """
broker_url = "filesystem://"
broker_transport_options = {"data_folder_in": "broker", "data_folder_out": "outbox"}
worker_enable_remote_control = False
"""

pytestmark = [pytest.mark.full, pytest.mark.deadline(400)]


def commands(title: str) -> list[str]:
    return [line for it in BLOCKS if (it.title, it.language) == (title, "sh") for line in it.lines]


@pytest.fixture(scope="module")
def packages() -> Path:
    subprocess.run([REPOSITORY / ".ci/venv", "target/frameworks", "python-tests/frameworks.txt"], check=True)
    return next(REPOSITORY.glob("target/frameworks/lib/*/site-packages"))


@pytest.mark.parametrize("framework", ["Flask", "uWSGI", "gevent", "FastAPI", "Django", "Celery"])
def test_workers_and_scripts_share_a_counter(framework: str, packages: Path, tmp_path: Path) -> None:
    node_port, port = free_ports(2)
    env = {"PYTHONPATH": str(packages), "HOME": str(tmp_path)}

    def python(*arguments: str) -> str:
        return subprocess.check_output([sys.executable, *arguments], cwd=tmp_path, env=env, text=True)

    for block in BLOCKS:
        if name := FILE.match(block.text):
            (tmp_path / name[1]).write_text(block.text.replace("7300", str(node_port)))
    if framework == "Django":
        python("-m", "django", "startproject", "mysite", ".")
        (tmp_path / "urls.py").replace(tmp_path / "mysite/urls.py")
    if framework == "Celery":
        (tmp_path / "broker").mkdir()
        (tmp_path / "outbox").mkdir()
        (tmp_path / "celeryconfig.py").write_text(CELERY_CONFIG)
        env["CELERY_CONFIG_MODULE"] = "celeryconfig"
    arguments = commands(framework)[0].replace("8000", str(port)).split()
    program = ["-c", "import pyuwsgi; pyuwsgi.run()"] if framework == "uWSGI" else ["-m", arguments[0]]
    server = Process([sys.executable, *program, *arguments[1:]], tmp_path / "log", tmp_path, env)
    read = "import state; print(state.visits.get())"
    try:
        if framework == "Celery":
            python("-c", "import tasks; [tasks.visit.delay() for _ in range(10)]")
            # The broker creates a message's file before it writes it, and an empty file crashes the worker.
            for message in (tmp_path / "outbox").iterdir():
                message.rename(tmp_path / "broker" / message.name)
        else:
            responses = [first_response(port), *(fetch(port) for _ in range(9))]
            assert responses == [{"visits": n} for n in range(1, 11)]
        eventually(lambda: python("-c", read) == "10\n", "a script reads the counter", 120, 1)
        server.send(signal.SIGTERM)
        assert server.wait(120) == 0
        assert python("-c", read) == "10\n"
        assert "Traceback" not in server.output()
    finally:
        kill_group(server)
        print(server.output())


@pytest.mark.long
@pytest.mark.skipif(unavailable_reason() is not None, reason=str(unavailable_reason()))
def test_one_command_starts_the_example(tmp_path: Path) -> None:
    start, *requests = commands("Example application")
    ready = "for port in 8000 8001 8002; do eventually curl -sf -o /dev/null 127.0.0.1:$port; done"
    steps = [f"{request} -s; echo" for request in requests]
    parts = [("", start), ("!", ready), *(("$", step) for step in steps)]
    order, flag, totals = run(Session("the shop", parts, [Step(step, 1) for step in steps]), tmp_path)
    assert (order, flag) == (['{"charged":30}'], ['{"sale":true}'])
    assert '"orders":1,"revenue":30' in totals[0]
