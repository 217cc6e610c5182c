"""A program ends in each ordinary way while a daemon thread is in each kind of call.

Before Python 3.14, the exiting interpreter ends such a thread as soon as it requests the GIL. That can abort
the process if the native module has called the thread's current function. So most rows keep the thread in
such a function, instead of relying on chance.
"""

import signal
from dataclasses import dataclass
from pathlib import Path

import pytest
from raft_harness.python_binding import run
from raft_py import RaftNode


@dataclass(frozen=True)
class Ending:
    code: str
    exit_code: int


@dataclass(frozen=True)
class Call:
    code: str
    """The thread repeats this."""
    stays_in: str | None = None
    """The Python function that the thread never leaves."""
    setup: str = ""
    """The main thread runs this first."""


ENDINGS = {
    "return": Ending("", 0),
    "sys_exit": Ending("sys.exit(3)", 3),
    "exception": Ending("raise ValueError('as planned')", 1),
    "sigterm": Ending("signal.raise_signal(signal.SIGTERM)", -signal.SIGTERM),
    "handled_sigterm": Ending(
        "signal.signal(signal.SIGTERM, lambda *_: sys.exit(4)); signal.raise_signal(signal.SIGTERM)", 4
    ),
    "ctrl_c": Ending("signal.raise_signal(signal.SIGINT)", -signal.SIGINT),
}

WITH_VALUE = "client.set('key', [1])"
WITH_OBJECT = "counter = Counter(); node = solo(state_machine=counter).start()"
CALLS = {
    "writing": Call("client.set('key', 1)"),
    "writing_at_its_node": Call("node.set('key', 1)", setup="node = solo().start()"),
    "waiting_for_a_leader": Call("node.get('key')", setup="node = leaderless(request_timeout=600).start()"),
    "waiting_for_a_change": Call("watch.next()", setup="watch = client.watch('key')"),
    "calling_an_object": Call("counter.add(1)", setup=WITH_OBJECT),
    "encoding_a_dataclass": Call("client.set('key', Point(1))", stays_in="dump"),
    "encoding_an_argument": Call("counter.add(Point(1))", stays_in="convert", setup=WITH_OBJECT),
    "decoding_a_value": Call("client.get('key')", stays_in="loads", setup=WITH_VALUE),
    "creating_an_error": Call("client.set('key', {1})", stays_in="exception_of"),
    "waiting_for_a_job": Call("Queue(client, 'jobs').get()", stays_in="_should_continue"),
    "starting_a_node": Call("node.start()", stays_in="_may_start", setup="node = node_with_endless_log()"),
    "decoding_an_awaited_value": Call("asyncio.run(read())", stays_in="loads", setup=WITH_VALUE),
    "checking_a_shared_future": Call("asyncio.run(add_together())", stays_in="done", setup=WITH_OBJECT),
    "completing_a_shared_future": Call(
        "asyncio.run(add_together())", stays_in="set_result", setup=WITH_OBJECT
    ),
    "simulating": Call("simulate(Counter, draw_command)", stays_in="draw_command"),
}
QUICK_CELLS = [("encoding_a_dataclass", "return"), ("decoding_an_awaited_value", "ctrl_c")]

PROGRAM = """
import asyncio, dataclasses
from raft_py.testing import simulate

@dataclasses.dataclass
class Point:
    x: int

class Counter:
    @replicated
    def add(self, _amount):
        pass

def draw_command(_random):
    return dict(call="add", args=[1])

def node_with_endless_log():
    node = solo(data_dir={directory!r}).start()
    node.stop()
    (log,) = node.data_dir.glob("log-*")
    log.unlink()
    os.mkfifo(log)
    return node

async def read():
    await AsyncRaftClient([ADDRESS], timeout=TIMEOUT).get("key")

async def add_together():
    await asyncio.gather(*(call_async(counter.add, 1) for _ in range(3)))

def stay(frame, event, _argument):
    if event == "call" and frame.f_code.co_name == STAYS_IN:
        is_in_call.set()
        while True:
            time.sleep(0.001)

def repeat_call():
    if STAYS_IN is None:
        is_in_call.set()
    else:
        sys.setprofile(stay)
    while True:
        {call.code}

class SlowTeardown:
    # As in a large application, the daemon thread has time to request the GIL.
    def __del__(self, sleep=time.sleep, write=os.write):
        sleep(0.1)
        write(1, b"torn down")

ADDRESS = {address!r}
STAYS_IN = {call.stays_in!r}
client = RaftClient([ADDRESS], timeout=TIMEOUT)
{call.setup}
is_in_call = threading.Event()
threading.Thread(target=repeat_call, daemon=True).start()
assert is_in_call.wait(TIMEOUT / 2), "the thread has not reached the function"
time.sleep(0.05)  # Lets a call without `stays_in` get past its first steps.
sys.modules["slow_teardown"] = SlowTeardown()
{ending.code}
"""


def cell(call: str, ending: str) -> object:
    marks = [] if (call, ending) in QUICK_CELLS else [pytest.mark.full]
    return pytest.param(CALLS[call], ENDINGS[ending], id=f"{call}-{ending}", marks=marks)


@pytest.mark.parametrize(("call", "ending"), [cell(call, ending) for call in CALLS for ending in ENDINGS])
def test_a_daemon_thread_does_not_change_the_exit(
    node: RaftNode, tmp_path: Path, call: Call, ending: Ending
) -> None:
    done = run(PROGRAM.format(address=node.address, directory=str(tmp_path), call=call, ending=ending))
    expected_output = "" if ending.exit_code == -signal.SIGTERM else "torn down"
    assert (done.returncode, done.stdout) == (ending.exit_code, expected_output), done.stderr
    assert "panicked" not in done.stderr


FAILING_HANDLER = """
import logging

class FailingHandler(logging.Handler):
    def emit(self, _record):
        if threading.current_thread() is not threading.main_thread():
            raise ValueError("as planned")

def stay_in_hook(_unraisable):
    is_in_hook.set()
    while True:
        time.sleep(0.001)

class SlowTeardown:
    def __del__(self, sleep=time.sleep):
        sleep(0.1)

is_in_hook = threading.Event()
sys.unraisablehook = stay_in_hook
logging.basicConfig(level="INFO", handlers=[FailingHandler()])
node = solo().start()
assert is_in_hook.wait(TIMEOUT / 2), "no handler has failed"
sys.modules["slow_teardown"] = SlowTeardown()
"""


@pytest.mark.full
def test_the_report_of_a_log_handlers_exception_does_not_change_the_exit() -> None:
    done = run(FAILING_HANDLER)
    assert done.returncode == 0, done.stderr
