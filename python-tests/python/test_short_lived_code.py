"""Under gunicorn and load, no request fails while a process with other code comes and goes."""

import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Process, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import environment
from raft_harness.web_servers import fetch, first_response, kill_group

APP = """
import json
from raft_py import RaftNode, replicated

class Visits:
    def __init__(self):
        self.count = 0
    @replicated
    def add(self):
        self.count += 1
        return self.count, {release!r}

visits = Visits()
node = RaftNode("a", {port}, single=True, data_dir={data_dir!r}, shared={{"visits": visits}}, workers=True)
node.start()

def application(_request, respond):
    body = json.dumps(visits.add()).encode()
    respond("200 OK", [])
    return [body]
"""
GUNICORN = [sys.executable, "-m", "gunicorn", "app", "--workers=2"]


@pytest.mark.long
def test_scripts_and_an_aborted_release_fail_no_request(tmp_path: Path) -> None:
    """The node has the default `request_timeout`."""
    port, blue_port, green_port = free_ports(3)
    for release in ("previous", "blue", "green"):
        (tmp_path / release).mkdir()
        source = APP.format(release=release, port=port, data_dir=str(tmp_path / "data"))
        (tmp_path / release / "app.py").write_text(source)
    responses, done = [], threading.Event()

    def serve(release: str, port: int) -> Process:
        command = [*GUNICORN, f"--bind=127.0.0.1:{port}"]
        server = Process(command, tmp_path / f"{release}.log", tmp_path / release, environment())
        cleanup.callback(kill_group, server)
        responses.append(first_response(port))
        return server

    def load() -> None:
        while not done.wait(0.05):
            responses.append(fetch(blue_port))

    def await_code(release: str) -> None:
        before = len(responses)

        def runs() -> bool:
            has_failed = any(it.done() for it in loads)
            return has_failed or (len(responses) > before + 10 and responses[-1][1] == release)

        eventually(runs, f"requests run the code of {release}")

    with ExitStack() as cleanup:
        serve("blue", blue_port)
        pool = cleanup.enter_context(ThreadPoolExecutor())
        cleanup.callback(done.set)
        loads = [pool.submit(load) for _ in range(3)]
        for release, command in [
            ("green", [sys.executable, "-c", "import app"]),  # As `manage.py migrate` does.
            ("green", [*GUNICORN, "--check-config"]),
            ("previous", [sys.executable, "-c", "import app; app.visits.add()"]),
        ]:
            subprocess.run(command, cwd=tmp_path / release, env=environment(), check=True, timeout=TIMEOUT)
            await_code("blue")
        green = serve("green", green_port)
        await_code("green")
        green.child.terminate()
        green.wait()
        await_code("blue")
    for finished in loads:
        finished.result()
    counts = [count for count, _ in responses]
    assert len({*counts}) == len(counts) == max(counts) - 1, "each call but the script's is a request"
