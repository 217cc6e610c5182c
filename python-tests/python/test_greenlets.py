"""Celery and the caches let other greenlets run during their requests, under gevent and eventlet."""

import signal
from collections import Counter
from pathlib import Path

import pytest
from raft_harness import eventually
from raft_harness.celery_site import Site
from raft_harness.python_binding import run
from raft_harness.skip_report import require_packages
from raft_harness.tiers import full
from raft_py import RaftNode

LIBRARIES = {
    "gevent": "import gevent as green, gevent.monkey; gevent.monkey.patch_all()",
    "eventlet": "import warnings; warnings.simplefilter('ignore')\n"  # It warns that it is deprecated.
    "import eventlet as green; green.monkey_patch()",
}
SETUP = """
import raft_py.celery
from celery import Celery
from raft_py._adapters.cache import SharedCache
from raft_py._adapters.cache_connection import CacheConnection
from raft_py._coroutines import Mode, run_blocking

client = RaftClient([ADDRESS], timeout=TIMEOUT)
cache = SharedCache(CacheConnection(client, Mode.BLOCKING), "cache/")
app = Celery(broker="raft://__main__.client", backend="raft://__main__.client")
green.sleep(0)

def yields(call):
    ran = []
    green.spawn(ran.append, True)
    call()
    return bool(ran)
"""
QUEUE = "celery/queues/celery"


def output_of(program: str, library: str, node: RaftNode) -> list[str]:
    require_packages(library, "celery")
    done = run(f"{LIBRARIES[library]}\nADDRESS = {node.address!r}\n{SETUP}{program}", 120)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.split()


@pytest.mark.parametrize("library", ["gevent", full("eventlet")])
def test_adapters_yield_and_other_calls_do_not(node: RaftNode, library: str) -> None:
    program = """
print(yields(lambda: run_blocking(cache.set_or_raise("a", "value", None))))
print(yields(lambda: run_blocking(cache.get("a"))))
result = app.send_task("task")
print(yields(lambda: app.send_task("task")), yields(result.ready))
print(yields(lambda: app.backend._keys.watch(key="key", since=None)))
try:
    run_blocking(cache.set_or_raise("a", os.urandom(2_000_000), None))
except TooLargeError:
    print("refused")
queue = Queue(client, "jobs")
print(yields(lambda: queue.put(1)), yields(queue.get))
"""
    assert output_of(program, library, node) == [*["True"] * 5, "refused", "False", "False"]


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
def test_signal_handlers_native_threads_and_forked_children_can_call(node: RaftNode, library: str) -> None:
    program = """
def use(place):
    run_blocking(cache.set_or_raise(place, place, None))
    print(run_blocking(cache.get(place)))
    done.append(place)

def wait_for(place):
    while place not in done:
        green.sleep(0.1)

def in_thread():
    green.sleep(0)
    use("thread")

done = []
use("greenlet")
signal.signal(signal.SIGALRM, lambda *_: (app.send_task("task"), use("handler")))
signal.setitimer(signal.ITIMER_REAL, 0.05)
wait_for("handler")
raft_py._threads.start_thread(in_thread)
wait_for("thread")
if child := os.fork():
    os.waitpid(child, 0)
else:
    green.sleep(0)
    use("child")
    os._exit(0)
"""
    assert output_of(program, library, node) == ["greenlet", "handler", "thread", "child"]
    assert len(node.keys(f"{QUEUE}/items/")) == 1


@pytest.mark.full
def test_waiting_calls_do_not_hold_up_name_lookups(node: RaftNode) -> None:
    program = """
import socket
from raft_py._kv.greenlets import yielding

def fill_the_pool_and_look_up():
    outage = gevent.monkey.get_original("_thread", "allocate_lock")()
    started, size = [], green.get_hub().threadpool.maxsize

    def request():
        started.append(True)
        with outage:
            pass

    with outage, green.Timeout(30):
        callers = [green.spawn(yielding, request) for _ in range(size + 2)]
        while len(started) < size:
            green.sleep(0.01)
        green.killall(callers[: size // 2])  # Their requests go on, as after a timeout.
        socket.getaddrinfo("localhost", 80)
        print(len(started) == size, flush=True)
    green.joinall(callers)

fill_the_pool_and_look_up()
if child := os.fork():
    os.waitpid(child, 0)
else:
    with green.Timeout(30):  # The parent's threads are gone, and the event loop has not run since.
        print(yields(lambda: run_blocking(cache.get("a"))))
    fill_the_pool_and_look_up()
    os._exit(0)
"""
    assert output_of(program, "gevent", node) == ["True"] * 3


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
def test_timeouts_that_interrupt_producers_lose_and_repeat_no_other_task(
    node: RaftNode, library: str
) -> None:
    program = """
for n in range(60):
    with green.Timeout(0.0002 * (n % 10), False):
        app.send_task("interrupted", ignore_result=True)
    app.send_task(f"completed-{n}", ignore_result=True)
"""
    output_of(program, library, node)
    stored = [item.value for item in node.items(f"{QUEUE}/items/") if "completed" in item.value]
    assert len(stored) == 60
    assert all(f'"completed-{n}"' in text for n, text in enumerate(stored))


@pytest.mark.full
@pytest.mark.parametrize("pool", LIBRARIES)
def test_a_green_worker_runs_tasks_while_it_fetches_and_shuts_down_warmly(
    node: RaftNode, tmp_path: Path, pool: str
) -> None:
    names = [str(n) for n in range(300)]
    with Site(tmp_path, f"raft://{node.address}", "task_acks_late=True") as site:
        for name in names:
            site.send(name)
        with node.watch(f"{QUEUE}/") as watch:
            first = site.start("first", "worker", "--pool", pool, "-c", "100", "-E", "--without-mingle")
            claims = 0
            while not (change := next(watch)).deleted or "/items/" not in change.key:
                claims += "/claims/" in change.key
        first.send(signal.SIGTERM)
        assert first.wait() == 0
        assert claims < len(names)
        assert not node.keys(f"{QUEUE}/claims/") + node.keys(f"{QUEUE}/waiters/")
        site.worker("second", "--pool", pool, "-c", "100")
        eventually(lambda: not node.keys(f"{QUEUE}/items/"), "all tasks are acknowledged", 120)
        assert site.counts() == Counter(names)
