"""Which of the processes that share a node hosts it: the latest code, and never a client-only process."""

import json
import logging
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, Process, eventually
from raft_harness.ports import free_ports
from raft_harness.python_binding import environment, solo
from raft_harness.web_servers import fetch, first_response, hosting_process, kill_group
from raft_py import ConfigError, ListenError, NotRunningError, RaftError, RaftNode
from raft_py._node.hosting_code import CodeRecord, HostingCode
from raft_py.batteries import ReplCounter

IN_MEMORY = """
class Orders:
    def __init__(self):
        self.total = 0
    @replicated
    def place(self):
        self.total += PRICE
        return self.total
"""
DATABASE = """
class Orders(Database):
    tables = "CREATE TABLE orders (amount INTEGER)"
    @replicated
    def place(self):
        self.db.execute("INSERT INTO orders VALUES (?)", (PRICE,))
        return self.db.execute("SELECT sum(amount) FROM orders").fetchone()[0]
"""
IMPORTS = """import json, os, sys
from raft_py import RaftNode, replicated
from raft_py.database import Database
"""
START = """
orders = Orders()
node = RaftNode(**{settings}, shared={{"orders": orders}}, workers=True).start(timeout={timeout})
"""
# Unlike `print`, one write cannot be interrupted by the warnings of other threads.
SERVE = r"""
os.write(1, b"started\n")
for line in sys.stdin:
    os.write(1, f"= {eval(line)}\n".encode())
"""
WSGI = """
def application(_request, respond):
    body = json.dumps(orders.place()).encode()
    respond("200 OK", [])
    return [body]
"""


class Application:
    """Starts releases of a program, each from its own directory."""

    def __init__(self, directory: Path, cleanup: ExitStack) -> None:
        self.directory, self.cleanup, self.releases = directory, cleanup, 0
        self.data_dir = directory / "data"
        self.settings = {"node_id": "a", "port": free_ports(1)[0], "single": True, "request_timeout": TIMEOUT}
        self.settings["data_dir"] = str(self.data_dir)

    def source(self, price: int, kind: str = IN_MEMORY, timeout: float | None = TIMEOUT) -> str:
        return f"{IMPORTS}PRICE = {price}{kind}{START.format(settings=self.settings, timeout=timeout)}"

    def run(self, source: str, *arguments: str, **env: str) -> Process:
        """Starts Python in a new directory, which has the source as `app.py`."""
        self.releases += 1
        (release := self.directory / f"release{self.releases}").mkdir()
        (release / "app.py").write_text(source)
        command = [sys.executable, *arguments]
        process = Process(command, release / "log", release, environment() | env, stdin=subprocess.PIPE)
        self.cleanup.callback(lambda: print(process.output()))
        self.cleanup.callback(kill_group, process)
        return process

    def spawn(self, price: int, kind: str = IN_MEMORY, timeout: float = TIMEOUT, **env: str) -> Process:
        process = self.run(self.source(price, kind, timeout) + SERVE, "app.py", **env)
        eventually(lambda: "started\n" in process.output(), "it starts")
        return process

    def run_cell(self, price: int) -> dict:
        exec(self.source(price), space := {"__name__": "notebook"})
        self.cleanup.callback(space["node"].stop)
        return space

    def node(self, **more) -> RaftNode:
        node = RaftNode(**self.settings | more)
        self.cleanup.callback(node.stop)
        return node


def evaluate(process: Process, expression: str = "orders.place()") -> str:
    def results() -> list[str]:
        return [line[2:-1] for line in process.output().splitlines(True) if line[:2] + line[-1] == "= \n"]

    before = len(results())
    process.child.stdin.write(f"{expression}\n".encode())
    process.child.stdin.flush()
    return eventually(lambda: results()[before:], f"it evaluates {expression}", 90)[0]


@pytest.fixture
def app(tmp_path: Path) -> Iterator[Application]:
    with ExitStack() as cleanup:
        yield Application(tmp_path, cleanup)


@pytest.mark.parametrize(
    "kind", [IN_MEMORY, pytest.param(DATABASE, marks=pytest.mark.full)], ids=["memory", "database"]
)
@pytest.mark.full
def test_a_deployment_and_its_rollback_take_effect_at_once(app: Application, kind: str) -> None:
    background = app.spawn(100, kind)
    assert evaluate(background) == "100"
    fixed = app.spawn(1, kind)
    assert [evaluate(fixed), evaluate(background)] == ["101", "102"]
    assert f"process {fixed.pid} has started with other code for orders" in background.output()
    second = app.spawn(1, kind)
    assert (evaluate(second), hosting_process(app.data_dir)) == ("103", fixed.pid)
    fixed.child.communicate()
    assert (evaluate(background), hosting_process(app.data_dir)) == ("104", second.pid)
    rolled_back = app.spawn(100, kind)
    assert evaluate(rolled_back) == "204"
    rolled_back.child.communicate()
    assert (evaluate(second), hosting_process(app.data_dir)) == ("304", background.pid)
    assert "raft_py" not in fixed.output() + rolled_back.output()


@pytest.fixture
def short_vacancy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft_py._node.shared_node._VACANCY_SECONDS", 0.2)


@pytest.mark.usefixtures("short_vacancy")
def test_the_latest_code_that_still_runs_hosts_the_node(app: Application, caplog) -> None:
    oldest, old, script = app.run_cell(100), app.run_cell(10), app.run_cell(1)
    assert oldest["orders"].place() == 1
    script["node"].stop()
    eventually(lambda: old["node"].is_hosting, "the later of the remaining code hosts the node")
    assert oldest["orders"].place() == 11
    assert "no process with later code hosts a" in caplog.text
    old["node"].stop()
    assert oldest["orders"].place() == 111
    assert app.run_cell(1)["orders"].place() == 112


@pytest.mark.full
@pytest.mark.usefixtures("short_vacancy")
def test_a_paused_process_takes_the_node_back_from_earlier_code(app: Application) -> None:
    old, host, paused = app.run_cell(100), app.spawn(1), app.spawn(1)
    paused.send(signal.SIGSTOP)
    host.child.communicate()
    assert old["orders"].place() == 100
    paused.send(signal.SIGCONT)
    eventually(lambda: hosting_process(app.data_dir) == paused.pid, "the later code hosts the node")
    assert old["orders"].place() == 101


@pytest.mark.full
@pytest.mark.usefixtures("short_vacancy")
def test_a_script_leaves_no_calls_to_replay_beside_a_large_database(app: Application, monkeypatch) -> None:
    monkeypatch.setattr("raft_py._node.local_node._MAX_HANDOVER_BYTES", -1)
    old, script = app.run_cell(100), app.run_cell(1)
    assert old["orders"].place() == 1
    script["node"].stop()
    assert old["orders"].place() == 101


@pytest.mark.long
def test_scripts_and_an_aborted_release_fail_no_request_under_gunicorn(app: Application) -> None:
    del app.settings["request_timeout"]
    counting = IN_MEMORY.replace("+= PRICE", "+= 1").replace("return self.total", "return self.total, PRICE")
    (previous, blue, green), (blue_port, green_port) = range(3), free_ports(2)
    gunicorn, responses, done = ["-m", "gunicorn", "app", "--workers=2"], [], threading.Event()

    def run(release: int, *arguments: str) -> Process:
        return app.run(app.source(release, counting, timeout=None) + WSGI, *arguments)

    def serve(release: int, port: int) -> Process:
        server = run(release, *gunicorn, f"--bind=127.0.0.1:{port}")
        responses.append(first_response(port))
        return server

    def load() -> None:
        while not done.wait(0.05):
            responses.append(fetch(blue_port))

    def await_code(release: int) -> None:
        before = len(responses)

        def runs() -> bool:
            has_failed = any(it.done() for it in loads)
            return has_failed or (len(responses) > before + 10 and responses[-1][1] == release)

        eventually(runs, f"requests run the code of release {release}")

    serve(blue, blue_port)
    with ThreadPoolExecutor() as pool, ExitStack() as cleanup:
        cleanup.callback(done.set)
        loads = [pool.submit(load) for _ in range(3)]
        for release, arguments in [
            (green, ["-c", "import app"]),  # As `manage.py migrate` does.
            (green, [*gunicorn, "--check-config"]),
            (previous, ["-c", "import app; app.orders.place()"]),
        ]:
            assert run(release, *arguments).wait() == 0
            await_code(blue)
        aborted = serve(green, green_port)
        await_code(green)
        aborted.child.terminate()
        aborted.wait()
        await_code(blue)
    for finished in loads:
        finished.result()
    counts = [count for count, _ in responses]
    assert len({*counts}) == len(counts) == max(counts) - 1, "each call but the script's is a request"


@pytest.mark.full
@pytest.mark.usefixtures("short_vacancy")
@pytest.mark.parametrize(
    ("edit", "reason"),
    [
        (("shared={", 'shared={"refunds": Orders(), '), "the log has the shared object refunds"),
        (("class Orders:", "class Orders:\n    version, run_version = 2, lambda *_: None"), "version 2"),
    ],
    ids=["object", "version"],
)
def test_code_that_lacks_what_a_script_has_added_says_so_until_it_is_replaced(
    app: Application, caplog, edit: tuple[str, str], reason: str
) -> None:
    old, later = app.run_cell(1), app.source(1).replace(*edit)
    assert old["orders"].place() == 1
    complete = "import app, time\nwhile not app.node.status()['readiness']['complete']: time.sleep(0.05)"
    assert app.run(later, "-c", complete).wait() == 0
    eventually(lambda: "cannot take over a" in caplog.text, "the earlier code fails to host the node")
    assert reason in caplog.text
    app.run(later + SERVE, "app.py")
    assert old["orders"].place() == 2


def test_a_fallback_yields_only_to_later_code_that_can_host(tmp_path: Path) -> None:
    old, new, script = (HostingCode(tmp_path, {"orders": n}, loaded=n) for n in (1, 2, 3))
    for code in (old, new, script):
        code.claim()
    old.claim_as_fallback()
    script.can_host = False
    assert script.poll().code == {"orders": 1}
    assert (new.poll(), old.poll().code) == (None, {"orders": 2})
    HostingCode(tmp_path, {"orders": 1}, loaded=4).claim()  # A rollback.
    assert old.poll() is None
    new.claim_as_fallback()
    assert (old.poll(), new.poll().code) == (None, {"orders": 1})


def test_a_record_is_written_for_the_previous_release_and_read_from_the_next(tmp_path: Path) -> None:
    latest = tmp_path / "workers-code.latest"
    HostingCode(tmp_path, {"orders": 1}, loaded=5).claim_as_fallback()
    assert json.loads(latest.read_text()) == [os.getpid(), {"orders": 1}, -5]
    record = CodeRecord(7, {"orders": 2}, 6.0, is_fallback=True)
    latest.write_text(json.dumps({**record._asdict(), "of_tomorrow": 1}))
    assert HostingCode(tmp_path, {"orders": 1}, loaded=5).newer() == record


@pytest.mark.full
def test_an_old_process_that_starts_its_node_again_stays_a_client(app: Application) -> None:
    worker = app.run_cell(100)
    worker["node"].stop()
    web = app.spawn(1)
    with worker["node"]:
        assert worker["orders"].place() == 1
    with app.node(shared={"orders": (orders := worker["Orders"]())}, workers=True):
        assert orders.place() == 2
    assert (evaluate(web), hosting_process(app.data_dir)) == ("3", web.pid)


@pytest.mark.full
def test_a_process_with_fewer_objects_displaces_nobody(app: Application, caplog) -> None:
    full = app.run_cell(1)
    assert full["orders"].place() == 1
    store = app.node(workers=True).start()
    store["colour"] = "blue"
    assert (full["node"].is_hosting, store.is_hosting) == (True, False)
    assert "other code" not in caplog.text


def test_a_process_with_another_object_takes_over(app: Application) -> None:
    store, hits = app.node(workers=True).start(), ReplCounter()
    store["colour"] = "blue"
    assert app.node(workers=True, shared={"hits": hits}).start(timeout=TIMEOUT).is_hosting
    assert (hits.inc(), store["colour"]) == (1, "blue")


@pytest.mark.full
def test_code_that_cannot_start_returns_the_node(app: Application) -> None:
    old = app.spawn(1, f"{DATABASE}    version = 2\n    def run_version(self, version): pass\n")
    assert evaluate(old) == "1"
    broken = app.spawn(100, DATABASE)
    assert f"this code cannot host a, so calls run that of process {old.pid}" in broken.output()
    assert (evaluate(broken), hosting_process(app.data_dir)) == ("2", old.pid)


@pytest.mark.full
def test_a_host_that_does_not_hand_over_is_named(app: Application) -> None:
    old = app.spawn(100)
    old.send(signal.SIGSTOP)
    new = app.spawn(1, timeout=0.5)
    assert f"calls still run the other code of process {old.pid}" in new.output()
    old.send(signal.SIGCONT)
    eventually(lambda: hosting_process(app.data_dir) == new.pid, "the new code takes over later", 60)
    assert evaluate(new) == "1"


@pytest.mark.full
def test_other_code_warns_after_a_crash(app: Application) -> None:
    app.settings["snapshot_mib"] = 0  # An early snapshot would prevent the replay.
    old = app.spawn(100)
    assert evaluate(old) == "100"
    old.kill()
    new = app.spawn(1)
    warning = "raft_py: orders replays commands that ran with the earlier code"
    eventually(lambda: warning in new.output(), "it warns without a log handler")


@pytest.mark.full
def test_a_client_only_process_never_hosts(app: Application) -> None:
    cron = app.spawn(100, RAFT_CLIENT_ONLY="1")
    assert not app.data_dir.exists()
    web = app.run_cell(1)
    assert evaluate(cron, "orders.place(), node.is_running, node.is_hosting") == "(1, True, False)"
    assert evaluate(app.spawn(200, RAFT_CLIENT_ONLY="1")) == "2"
    assert web["node"].is_hosting


@pytest.mark.full
def test_client_only_as_an_argument(app: Application, monkeypatch: pytest.MonkeyPatch) -> None:
    hits = ReplCounter()
    client = app.node(client_only=True, shared={"hits": hits}, data_dir=app.directory / "elsewhere").start()
    with pytest.raises(RaftError):
        client.get("colour", timeout=0.1)
    monkeypatch.setenv("RAFT_CLIENT_ONLY", "1")
    assert app.node(client_only=False, shared={"hits": ReplCounter()}).start().is_hosting
    assert (hits.inc(), client.status()["node_id"]) == (1, "a")
    assert not (app.directory / "elsewhere").exists()
    client.stop()
    with pytest.raises(NotRunningError):
        hits.inc()
    monkeypatch.setenv("RAFT_CLIENT_ONLY", "perhaps")
    with pytest.raises(ConfigError, match="RAFT_CLIENT_ONLY is 'perhaps'"):
        solo()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells who listens on a port")
@pytest.mark.full
def test_the_error_in_another_working_directory_names_the_data_directory(
    app: Application, monkeypatch
) -> None:
    del app.settings["data_dir"]
    web = app.spawn(1)
    monkeypatch.chdir(app.directory)
    monkeypatch.setattr("raft_py._node.local_node._HANDOVER_SECONDS", 0.2)
    with pytest.raises(ListenError, match="absolute path") as raised:
        app.node(workers=True).start()
    theirs, ours = app.directory / "release1/raft-data/a", app.directory / "raft-data/a"
    assert f"process {web.pid} listens there" in str(raised.value)
    assert f"data directory {theirs}, not {ours}" in str(raised.value)


@pytest.mark.full
def test_a_new_cluster_logs_its_absolute_directory(app: Application, caplog, monkeypatch) -> None:
    caplog.set_level(logging.INFO, "raft_py")
    monkeypatch.chdir(app.directory)
    app.node(data_dir="data").start()
    text = f"{app.data_dir} has no data yet, so this node starts a new cluster"
    eventually(lambda: text in caplog.text, "it logs the path")


@pytest.mark.skipif(os.name != "posix" or os.geteuid() != 0, reason="needs root")
@pytest.mark.full
def test_root_leaves_its_files_to_the_owner_of_the_directory(app: Application) -> None:
    app.data_dir.mkdir()
    os.chown(app.data_dir, 65534, 65534)
    cell = app.run_cell(1)
    cell["orders"].place()
    cell["node"].stop()
    assert [path for path in app.data_dir.rglob("*") if path.stat().st_uid != 65534] == []
