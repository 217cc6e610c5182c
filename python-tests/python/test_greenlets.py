"""Celery and the caches let other greenlets run during their requests, under gevent and eventlet."""

import signal
import sys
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

def until(condition):
    end = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < end, "the condition was never met"
        green.sleep(0.01)
"""
COUNT_SOCKETS = """
import contextlib, gc, stat

def sockets():
    gc.collect()
    count = 0
    for name in os.listdir("/dev/fd"):
        with contextlib.suppress(OSError):
            count += stat.S_ISSOCK(os.fstat(int(name)).st_mode)
    return count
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


@pytest.mark.parametrize("library", ["gevent", full("eventlet")])
def test_waits_for_changes_do_not_block_the_event_loop(node: RaftNode, library: str) -> None:
    program = """
from collections import Counter

def count(_frame, event, function):
    if event == "c_call":
        native_calls[function.__qualname__] += 1

def wait_and_count(waits, are_waiting, end_waits):
    native_calls.clear()
    sys.setprofile(count)
    ended = []
    for wait in waits:
        green.spawn(lambda wait=wait: ended.append(wait()))
    until(are_waiting)
    green.sleep(0.1)
    end_waits()
    until(lambda: len(ended) == len(waits))
    sys.setprofile(None)
    print(native_calls["Watcher.next"], native_calls["Watcher.poll"] > 0, *ended)

def end_waits():
    lock.release()
    queue.put("same")
    app.backend.store_result("task", "same", "SUCCESS")

def locked():
    with Lock(client, "lock"):
        return "same"

native_calls = Counter()
lock = Lock(client, "lock")
lock.acquire()
queue = Queue(client, "jobs")
waits = [locked, queue.get, app.AsyncResult("task").get]
are_waiting = lambda: native_calls["Client.watch"] >= 2 and native_calls["Client.wait_for_jobs"]
wait_and_count(waits, are_waiting, end_waits)
watch = client.watch(key="key")
wait_and_count([lambda: watch.next().value], lambda: True, lambda: client.set("key", "own"))
"""
    assert output_of(program, library, node) == ["0", "False", *["same"] * 3, "0", "True", "own"]


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
def test_a_wait_for_a_result_yields(node: RaftNode, library: str) -> None:
    program = """
queue = Queue(client, "jobs", ttl=3600)
job_id = queue.put("report")
green.spawn(lambda: queue.claim().ack(result="sent"))
print(queue.result(job_id, TIMEOUT))
"""
    assert output_of(program, library, node) == ["sent"]


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
def test_a_killed_greenlet_takes_no_job(node: RaftNode, library: str) -> None:
    program = """
queue = Queue(client, "jobs", ttl=3600)
waiters = [green.spawn(take) for take in [queue.claim, queue.get, lambda: next(queue.jobs())] * 3]
green.sleep(0.3)
for waiter in waiters:
    waiter.kill()
queue.put("report")
green.sleep(0.3)
with queue.claim(30) as job:
    print(job.value, job.attempt)
"""
    assert output_of(program, library, node) == ["report", "1"]


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize("store", ["client", "solo().start()"])
def test_a_polled_watch_times_out_advances_and_can_be_closed(
    node: RaftNode, library: str, store: str
) -> None:
    program = f"""
store = {store}
watch = store.watch(key="key")
print(watch.next(0.0001), watch.next(0.05))
for timeout in (0, -1, float("nan")):
    try:
        watch.next(timeout)
    except BadRequestError:
        print("refused")
other = store.set("other", 1)
until(lambda: watch.next(0.05) is None and watch.revision >= other)
values = [*range(100), "x" * 900_000]
for value in values:
    store.set("key", value)
print([next(watch).value for _ in values] == values)
green.spawn(raft_py._threads.start_thread, watch.close)
try:
    watch.next()
except NotRunningError:
    print("closed")
"""
    assert output_of(program, library, node) == ["None", "None", *["refused"] * 3, "True", "closed"]


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
def test_an_idle_watch_of_celery_advances_its_revision(node: RaftNode, library: str) -> None:
    """After an outage, a subscription continues from there. An old revision may have been compacted."""
    program = """
watch = app.backend._keys.watch(key="key", since=None)
other = client.set("other", 1)
until(lambda: watch.next(0.05) is None and watch.revision >= other)
revisions = [client.set("key", n) for n in range(50)]
print([(watch.next(TIMEOUT).revision, watch.revision) for _ in revisions] == [*zip(revisions, revisions)])
"""
    assert output_of(program, library, node) == ["True"]


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
def test_an_interrupted_request_completes(node: RaftNode, library: str) -> None:
    program = """
for n in range(40):
    with green.Timeout(0, False):
        run_blocking(cache.set_or_raise(str(n), True, None))
until(lambda: all(run_blocking(cache.get(str(n))) for n in range(40)))
print("stored")
"""
    assert output_of(program, library, node) == ["stored"]


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
def test_a_finalizer_can_call_during_other_calls(node: RaftNode, library: str) -> None:
    program = """
import gc

class Guard:
    def __init__(self):
        self.cycle = self

    def __del__(self):
        released.append(run_blocking(cache.delete("guard")))
        if len(released) < 100:
            Guard()

def read():
    while len(released) < 100:
        run_blocking(cache.get("a"))
    ended.append(True)

released, ended = [], []
for _ in range(50):
    green.spawn(read)
green.sleep(0)
gc.set_threshold(50, 1, 10**6)
Guard()
until(lambda: len(ended) == 50)
print(len(released))
"""
    assert output_of(program, library, node) == ["100"]


@pytest.mark.full
def test_ctrl_c_at_any_step_of_the_reader_loses_no_result(node: RaftNode) -> None:
    program = """
import traceback
from raft_py._kv import greenlets

def interrupt(frame, event, _argument):
    global steps_left
    callers = [it.f_code.co_name for it, _ in traceback.walk_stack(frame)]
    if "_deliver" not in callers or frame.f_code.co_filename != greenlets.__file__:
        return None
    steps_left -= 1
    if steps_left == 0:
        raise KeyboardInterrupt
    return interrupt

green.get_hub().exception_stream = None
run_blocking(cache.set_or_raise("a", "value", None))
interruptions = 0
for steps_left in range(1, 21):
    callers = [green.spawn(run_blocking, cache.get("a")) for _ in range(3)]
    sys.settrace(interrupt)
    try:
        green.joinall(callers, TIMEOUT)
    except KeyboardInterrupt:
        interruptions += 1
    sys.settrace(None)
    assert [caller.get(timeout=TIMEOUT) for caller in callers] == ["value"] * 3
print(interruptions)
"""
    assert output_of(program, "gevent", node) == ["20"]


@pytest.mark.full
@pytest.mark.skipif(sys.platform == "win32", reason="needs /dev/fd")
def test_a_thread_that_ends_closes_its_descriptors(node: RaftNode) -> None:
    program = """
def in_thread():
    green.sleep(0)
    yielded.append(yields(lambda: run_blocking(cache.get("a"))))

yielded = []
run_blocking(cache.get("a"))
before = sockets()
for count in range(1, 21):
    raft_py._threads.start_thread(in_thread)
    until(lambda: len(yielded) == count)
until(lambda: sockets() < before + 10)
print(all(yielded))
"""
    assert output_of(COUNT_SOCKETS + program, "gevent", node) == ["True"]


@pytest.mark.full
@pytest.mark.skipif(sys.platform == "win32", reason="needs /dev/fd")
def test_a_wait_that_times_out_in_gevents_thread_pool_leaks_no_descriptor(node: RaftNode) -> None:
    program = """
from gevent.threadpool import ThreadPool

def wait_in_vain():
    green.sleep(0)
    with contextlib.suppress(QueueEmptyError):
        Queue(client, "jobs").get(timeout=0.2)

def in_new_thread():
    pool = ThreadPool(1)
    pool.apply(wait_in_vain)
    pool.kill()

in_new_thread()
before = sockets()
for _ in range(10):
    in_new_thread()
until(lambda: sockets() < before + 10)
print("closed")
"""
    assert output_of(COUNT_SOCKETS + program, "gevent", node) == ["closed"]


@pytest.mark.full
@pytest.mark.skipif(sys.platform == "win32", reason="needs /dev/fd")
@pytest.mark.parametrize("library", LIBRARIES)
def test_a_thread_that_ends_after_an_interrupted_call_leaks_no_descriptor(
    node: RaftNode, library: str
) -> None:
    program = """
def in_thread():
    green.sleep(0)
    with green.Timeout(0.05, False):
        app.backend._keys.watch(key="key", since=None).next(None)
    ended.append(True)

ended = []
run_blocking(cache.get("a"))
before = sockets()
for count in range(1, 21):
    raft_py._threads.start_thread(in_thread)
    until(lambda: len(ended) == count)
until(lambda: sockets() < before + 20)
print("closed")
"""
    assert output_of(COUNT_SOCKETS + program, library, node) == ["closed"]


@pytest.mark.full
def test_a_request_in_gevents_thread_pool_yields_so_that_a_time_limit_can_fire(node: RaftNode) -> None:
    program = """
def in_pool():
    green.sleep(0)
    return yields(lambda: run_blocking(cache.get("a")))

print(green.get_hub().threadpool.apply(in_pool))
"""
    assert output_of(program, "gevent", node) == ["True"]


@pytest.mark.full
def test_many_idle_watches_are_polled_no_more_than_a_few(node: RaftNode) -> None:
    program = """
def count(_frame, event, function):
    if event == "c_call" and function.__qualname__ == "Watcher.poll":
        polls.append(1)

watches = [client.watch(key=f"key {number}") for number in range(200)]
waiters = [green.spawn(watch.next) for watch in watches]
for _ in range(20):
    green.sleep(0.1)
polls = []
began = time.monotonic()
sys.setprofile(count)
green.sleep(1)
sys.setprofile(None)
print(0 < len(polls) <= 1000 * (time.monotonic() - began) + len(watches))
client.set("key 7", "changed")
print(waiters[7].get().value)
"""
    assert output_of(program, "gevent", node) == ["True", "changed"]


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
def test_an_exit_handler_can_call_after_that_of_the_package(node: RaftNode, library: str) -> None:
    program = """
import atexit
atexit.unregister(raft_py._interpreter_exit._on_exit)
atexit.register(app.send_task, "last", ignore_result=True)
atexit.register(raft_py._interpreter_exit._on_exit)
app.send_task("first", ignore_result=True)
"""
    output_of(program, library, node)
    assert len(node.keys(f"{QUEUE}/items/")) == 2


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
def test_calls_in_an_outage_wait_together_and_it_is_logged_once(node: RaftNode, library: str) -> None:
    program = """
import io, logging, socket
from raft_py._adapters.connection import Connection
from raft_py._adapters.fail_fast import fail_fast

def read():
    try:
        run_blocking(fail_fast(hung.backend, lambda _: hung.item("a", timeout=TIMEOUT)))
    except RaftError as error:
        errors.append(error)

logging.getLogger("raft_py.cache").addHandler(logging.StreamHandler(log := io.StringIO()))
server = socket.create_server(("127.0.0.1", 0))
hung_client = RaftClient([f"127.0.0.1:{server.getsockname()[1]}"])
hung = Connection(hung_client, Mode.BLOCKING)
errors = []
for _ in range(200):
    green.spawn(read)
green.sleep(0.1)
run_blocking(cache.get("a"))  # It waits for none of them.
print(len(errors))
hung_client.close()
until(lambda: len(errors) == 200)
print(log.getvalue().count("the cache is unavailable"))
"""
    assert output_of(program, library, node) == ["0", "1"]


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
        assert not node.keys(f"{QUEUE}/claims/")
        site.worker("second", "--pool", pool, "-c", "100")
        eventually(lambda: not node.keys(f"{QUEUE}/items/"), "all tasks are acknowledged", 120)
        assert site.counts() == Counter(names)
