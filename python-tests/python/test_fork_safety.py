"""A fork at a moment when the module's threads use the interpreter, and the descriptors of the child."""

import pytest
from raft_harness.preload import library
from raft_harness.python_binding import run

pytestmark = pytest.mark.full

FORK = """
from raft_harness import eventually
def fork(work):
    if (child := os.fork()) == 0:
        work()
        os._exit(0)
    try:
        return eventually(lambda: os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG), "it exits").si_status
    except AssertionError:
        os.kill(child, signal.SIGKILL)
        raise
"""


def test_a_child_starts_while_a_thread_enters_the_interpreter(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LD_PRELOAD", str(library("slow_thread_locks")))
    done = run(f"""{FORK}
with solo():
    print({{fork(int) for _ in range(40)}})
""")
    assert done.stdout == "{0}\n", done.stderr


def test_a_child_can_use_the_stream_that_the_log_was_writing_to() -> None:
    done = run(f"""{FORK}
import io, logging
writes, forks = threading.Event(), threading.Event()
class SlowFile(io.FileIO):
    def write(self, data):
        if not forks.is_set():
            writes.set()
            forks.wait()
        return len(data)
stream = io.TextIOWrapper(io.BufferedWriter(SlowFile(os.devnull, "w")))
logging.basicConfig(stream=stream, level=logging.INFO)
os.register_at_fork(before=forks.set)
with solo():
    writes.wait()
    print(fork(lambda: print("child", file=stream, flush=True)))
""")
    assert done.stdout == "0\n", done.stderr


def test_a_hung_log_handler_does_not_prevent_a_fork() -> None:
    done = run(f"""{FORK}
import logging
hangs, ends = threading.Event(), threading.Event()
class Handler(logging.Handler):
    def emit(self, record):
        hangs.set()
        ends.wait()
logging.basicConfig(handlers=[Handler()], level=logging.INFO)
with solo():
    hangs.wait()
    print(fork(int))
    ends.set()
""")
    assert done.stdout == "0\n", done.stderr


def test_a_child_that_closes_all_descriptors_keeps_its_sockets() -> None:
    done = run(f"""{FORK}
import asyncio, gc, socket
def use(client):
    with Lock(client, "job", ttl=60), client.watch(key="k") as watch:
        client.set("k", os.getpid())
        assert watch.next(TIMEOUT).value == os.getpid()
async def read(client):
    assert await client.get("k") == os.getpid()
def daemon():
    os.closerange(3, 1024)
    ends = [end for _ in range(40) for end in socket.socketpair()]
    for end in ends:
        end.setblocking(False)
        end.send(b"reply")
    for client in (RaftClient([address], timeout=TIMEOUT), inherited):
        with client:
            use(client)
    asyncio.run(read(awaited))
    watches[0].close()
    watches.clear()
    garbage.clear()
    gc.collect()
    assert [end.recv(9) for end in ends] == [b"reply"] * 80
with solo() as node:
    address = node.address
    inherited, awaited = RaftClient([address], timeout=TIMEOUT), AsyncRaftClient([address], timeout=TIMEOUT)
    use(inherited)
    asyncio.run(read(awaited))
    loop = asyncio.new_event_loop()
    watches = [loop.run_until_complete(awaited.watch("unchanged")) for _ in range(3)]
    loop.run_until_complete(watches[0].next(0.01))
    # An event loop of the parent can hold the last reference to such a queue.
    garbage = [inherited.watch("k"), inherited.lease(60), raft_py._native.Results()]
    print(fork(daemon))
""")
    assert done.stdout == "0\n", done.stderr
