"""The package works in every order of importing it, and of patching with gevent or eventlet."""

import itertools
import subprocess
import sys

import pytest
from raft_harness import TIMEOUT
from raft_harness.skip_report import require_packages
from raft_py import RaftNode

STEPS = {
    "import_raft_py": "import raft_py",
    # sentry_sdk imports `gevent.monkey` whenever gevent is installed.
    "import_both_libraries": "import gevent.monkey, eventlet",
    "patch_gevent": "import gevent as green, gevent.monkey; gevent.monkey.patch_all()",
    "patch_eventlet": "import eventlet as green; green.monkey_patch()",
    # As grequests does.
    "patch_gevent_without_threads": (
        "import gevent as green, gevent.monkey; gevent.monkey.patch_all(thread=False, select=False)"
    ),
    "patch_eventlet_without_threads": "import eventlet as green; green.monkey_patch(thread=False)",
}
ORDERS = [
    ("import_raft_py",),
    *itertools.permutations(["import_raft_py", "import_both_libraries"]),
    *itertools.permutations(["import_raft_py", "patch_gevent"]),
    *itertools.permutations(["import_raft_py", "patch_eventlet"]),
    *itertools.permutations(["import_raft_py", "patch_gevent", "import_both_libraries"]),
    *itertools.permutations(["import_raft_py", "patch_eventlet", "import_both_libraries"]),
    ("patch_gevent_without_threads", "import_raft_py"),
    ("patch_gevent_without_threads", "import_both_libraries", "import_raft_py"),
    ("patch_eventlet_without_threads", "import_raft_py"),
    ("patch_eventlet_without_threads", "import_both_libraries", "import_raft_py"),
    ("patch_gevent", "patch_eventlet", "import_raft_py"),
    ("patch_eventlet", "patch_gevent", "import_raft_py"),
    ("patch_eventlet", "patch_gevent_without_threads", "import_raft_py"),
]
QUICK_ORDER = ("import_both_libraries", "patch_eventlet", "import_raft_py")

# It imports nothing before the steps, not even the harness, because that would change the order.
PROGRAM = """
from _thread import allocate_lock as native_lock

green = None  # The library that patches last.
{steps}

import celery
import raft_py.celery
from raft_py._adapters.cache import SharedCache
from raft_py._adapters.cache_connection import CacheConnection
from raft_py._coroutines import Mode, run_blocking
from raft_py._threads import sleep, start_thread

def use_package():
    client = raft_py.RaftClient(["{address}"], timeout={timeout})
    cache = SharedCache(CacheConnection(client, Mode.BLOCKING), "cache/")
    run_blocking(cache.set_or_raise("key", "cached", None))
    print(run_blocking(cache.get("key")))
    celery.Celery(broker="raft://{address}").send_task("task", ignore_result=True)
    with raft_py.Lock(client, "lock"), client.watch("key") as watch:
        client.set("key", "watched")
        print(watch.next({timeout}).value)

if green is None:
    use_package()
else:
    caller = green.spawn(use_package)
    caller.get() if green.__name__ == "gevent" else caller.wait()

# Background threads have no event loop, so their `sleep` must not switch to one.
has_switched = []
if green is not None:
    green.spawn(has_switched.append, True)
sleep(0.01)
print("green" if has_switched else "native")

# A native lock blocks all greenlets, so only a native thread can release it.
lock = native_lock()
lock.acquire()
start_thread(lock.release)
print("native" if lock.acquire(timeout={timeout} / 2) else "green")
"""


def row(order: tuple[str, ...]) -> object:
    return pytest.param(order, id="-".join(order), marks=[] if order == QUICK_ORDER else [pytest.mark.full])


@pytest.mark.parametrize("order", [row(order) for order in ORDERS])
def test_calls_work_and_background_threads_are_native(node: RaftNode, order: tuple[str, ...]) -> None:
    require_packages("celery", "eventlet", "gevent")
    steps = "\n".join(STEPS[name] for name in order)
    command = [sys.executable, "-c", PROGRAM.format(steps=steps, address=node.address, timeout=TIMEOUT)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert (done.returncode, done.stdout.split()) == (0, ["cached", "watched", "native", "native"]), (
        done.stderr
    )
    assert len(node.keys("celery/queues/celery/items/")) == 1


def test_background_threads_work_at_each_step_of_importing_eventlet() -> None:
    require_packages("eventlet")
    program = """
import sys
from raft_py._threads import sleep

sys.addaudithook(lambda event, _: event == "exec" and sleep(0))
import eventlet
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=TIMEOUT, check=False)
    assert done.returncode == 0, done.stderr
