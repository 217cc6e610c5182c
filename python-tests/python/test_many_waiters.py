"""The work for a lock, semaphore or barrier grows linearly with its waiters, and those that sleep at a gate
keep all guarantees."""

import asyncio
import random
import threading
from collections import Counter
from concurrent import futures
from types import SimpleNamespace

import pytest
from raft_harness import TIMEOUT, eventually
from raft_harness.python_binding import run, solo
from raft_harness.skip_report import require_packages
from raft_harness.tiers import full
from raft_py import (
    AsyncBarrier,
    AsyncElection,
    AsyncLock,
    AsyncSemaphore,
    CallInterruptedError,
    Lock,
    NotRunningError,
    RaftClient,
    RaftError,
    Semaphore,
)
from raft_py._kv import watch
from raft_py._kv.recipe_io import AsyncIo
from raft_py._recipes import local_waiting, recipe_algorithms, shared_queue

# No test waits for a third of it, so none passes because a waiter has polled.
TTL = 600
SHORT_TTL = 3
# The 16 waiters that a gate admits each see a release, and so do some that it admitted before earlier ones
# had arrived. If all 120 waiters of a test watched, each would see 60 on average.
MAX_CHANGES_PER_WAITER = 40


@pytest.fixture
def work(monkeypatch):
    """Counts the requests of tasks, and the keys and changes that waiters receive."""
    counts = Counter()

    def count(what, owner, name):
        original = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *given: counts.update([what]) or original(*given))

    count("requests", AsyncIo, "send")
    count("listings", recipe_algorithms, "list_keys")
    count("keys", recipe_algorithms, "_is_contender")
    count("changes", watch, "_change")
    return counts


@pytest.fixture
def narrow_gates(monkeypatch):
    """With one permit, the second waiter sleeps. Only a short TTL makes it poll."""
    monkeypatch.setattr(recipe_algorithms, "_POLL_INTERVAL", TTL)
    monkeypatch.setattr(local_waiting, "_MIN_GATE_WIDTH", 1)


@pytest.fixture
def pool():
    with futures.ThreadPoolExecutor(8) as pool:
        yield pool


@pytest.fixture
def client(node, pool):  # noqa: ARG001 (closing the client ends the pool's waits)
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        yield client


def queued(node, length):
    eventually(lambda: len(node.keys("q/")) == length, f"{length} are in the queue")


async def until_queued(node, length):
    await asyncio.to_thread(queued, node, length)


def has_waiters(store):
    return any(backend is store._backend for backend, *_ in list(shared_queue._queues))


@pytest.fixture
def stall_thread(client, pool, monkeypatch):
    """Returns a function that adds a waiter, which stalls once the gate has admitted it."""
    stalled, resume = threading.Event(), threading.Event()

    async def stall(*_):
        stalled.set()
        resume.wait()
        return 0

    def start():
        with monkeypatch.context() as patch:
            patch.setattr(recipe_algorithms, "_wait_for_permit", stall)
            pool.submit(Lock(client, "q", TTL).acquire)
            assert stalled.wait(TIMEOUT)

    yield start
    resume.set()


def add_contender(node):
    lease = node.lease(TTL).start()
    node.set(f"q/{lease.id}", None, lease=lease)
    return lease


@pytest.mark.parametrize(
    ("kind", "permits", "is_burst"),
    [("lock", 1, True), full("lock", 1, False), full("election", 1, True), full("semaphore", 3, True)],
)
def test_waiters_with_an_object_each_read_only_their_neighbours(node, work, kind, permits, is_burst):
    count, tokens, inside = 120, [], set()

    async def hold(contender):
        tokens.append(contender.token)
        inside.add(contender)
        await asyncio.sleep(0)
        assert len(inside) <= permits
        inside.remove(contender)

    async def contend():
        if kind == "election":
            return await AsyncElection(node, "q", TTL).run(hold)
        recipe = AsyncLock(node, "q", TTL) if kind == "lock" else AsyncSemaphore(node, "q", permits, TTL)
        async with recipe as contender:
            return await hold(contender)

    async def main():
        holders, tasks = [add_contender(node) for _ in range(permits)], []
        for n in range(1, count + 1):
            tasks.append(asyncio.create_task(contend()))
            if not is_burst or n == count:
                await until_queued(node, permits + n)
        for holder in holders:
            holder.revoke()
        await asyncio.gather(*tasks)

    asyncio.run(main())
    assert permits > 1 or tokens == sorted(tokens)
    assert work["keys"] < 60 * count
    assert work["changes"] < MAX_CHANGES_PER_WAITER * count
    assert work["requests"] < 10 * count
    assert not has_waiters(node)


@pytest.mark.full
def test_tasks_that_share_a_semaphore_read_only_their_neighbours(node, work):
    count = 120

    async def contend(semaphore):
        async with semaphore:
            await asyncio.sleep(0)

    async def main():
        semaphore = AsyncSemaphore(node, "q", 3, TTL)
        await asyncio.gather(*(contend(semaphore) for _ in range(count)))

    asyncio.run(main())
    assert work["keys"] < 60 * count
    assert work["changes"] < MAX_CHANGES_PER_WAITER * count


@pytest.mark.full
def test_tasks_that_share_a_lock_do_not_inspect_each_other(node):
    async def main():
        async with AsyncLock(node, "q", TTL) as lock:
            tasks = [asyncio.create_task(lock.acquire()) for _ in range(50)]
            await asyncio.sleep(0)
            for waiter in lock._local_queue[1:]:
                waiter.process = SimpleNamespace(is_here=lambda: pytest.fail("it was inspected"))
            assert not await asyncio.create_task(lock.acquire(0))
            for task in reversed(tasks):
                task.cancel()
                await asyncio.wait({task})

    asyncio.run(main())
    checks_per_second = {waiters / local_waiting.check_interval(waiters) for waiters in (100, 10_000)}
    assert checks_per_second == {200}


def test_an_arrival_at_a_barrier_causes_no_work_for_the_other_parties(node, work):
    parties = 20

    async def main():
        tasks = []
        for n in range(1, parties + 1):
            await until_queued(node, n - 1)
            tasks.append(asyncio.create_task(AsyncBarrier(node, "q", parties, TTL).wait(TIMEOUT)))
        return await asyncio.gather(*tasks)

    assert asyncio.run(main()) == list(range(parties))
    assert work["keys"] <= 3 * parties
    assert work["changes"] <= parties
    assert work["requests"] <= 4 * parties


@pytest.mark.full
def test_a_party_that_stalls_before_it_numbers_its_group_delays_it_until_the_next_arrival(node):
    async def main():
        first = asyncio.create_task(AsyncBarrier(node, "q", 2, TTL).wait(TIMEOUT))
        await until_queued(node, 1)
        stalled = add_contender(node)
        third = asyncio.create_task(AsyncBarrier(node, "q", 2, TTL).wait(TIMEOUT))
        assert (await first, node.get(f"q/{stalled.id}")) == (0, 1)
        assert (await AsyncBarrier(node, "q", 2, TTL).wait(TIMEOUT), await third) == (1, 0)
        stalled.revoke()

    asyncio.run(main())


@pytest.mark.parametrize("permits", [1, 3])
@pytest.mark.parametrize("order", ["nearest first", "random"])
@pytest.mark.full
def test_a_waiter_counts_the_contenders_beyond_those_that_it_has_read(
    node, client, pool, monkeypatch, permits, order
):
    monkeypatch.setattr(shared_queue, "_EXTRA_CONTENDERS", 2)
    earlier = [add_contender(node) for _ in range(20)]
    node.set(f"q/{earlier[0].id}", "overwritten")
    waiting = pool.submit(Semaphore(client, "q", permits, SHORT_TTL).acquire)
    queued(node, 21)
    later = [add_contender(node) for _ in range(10)]
    remaining, leaving = earlier[:permits], earlier[permits:][::-1]
    if order == "random":
        random.Random(permits).shuffle(leaving)
    for lease in leaving:
        lease.revoke()
    assert not futures.wait([waiting], SHORT_TTL / 2).done
    remaining[0].revoke()
    assert waiting.result(TIMEOUT)
    for lease in (*remaining, *later):
        lease.revoke()


@pytest.mark.parametrize("is_shared", [False, True], ids=["locks", "one semaphore"])
@pytest.mark.full
@pytest.mark.usefixtures("narrow_gates")
class TestSleepingWaiters:
    """They sleep after they have joined the cluster's queue."""

    @pytest.fixture
    def holder(self, node):
        with Lock(node, "q", TTL) as holder:
            yield holder

    @pytest.fixture
    def new_async(self, client, is_shared):
        shared = AsyncSemaphore(client, "q", 1, TTL)
        return lambda: shared if is_shared else AsyncLock(client, "q", TTL)

    @pytest.mark.usefixtures("holder")
    def test_they_time_out_and_end_with_their_client(self, node, client, pool, is_shared):
        shared = Semaphore(client, "q", 1, TTL)

        def acquire(timeout=None):
            return (shared if is_shared else Lock(client, "q", TTL)).acquire(timeout)

        waits = [pool.submit(acquire) for _ in range(4)]
        queued(node, 5)
        assert not acquire(2)
        client.close()
        assert all(isinstance(wait.exception(TIMEOUT), NotRunningError) for wait in waits)

    def test_cancelled_ones_leave_their_place_to_the_next(self, node, holder, new_async):
        async def main():
            cancelled = [asyncio.create_task(new_async().acquire()) for _ in range(4)]
            await until_queued(node, 5)
            last = asyncio.create_task(new_async().acquire())
            await until_queued(node, 6)
            for task in cancelled:
                task.cancel()
            holder.release()
            assert await asyncio.wait_for(last, TIMEOUT)

        asyncio.run(main())

    def test_the_tasks_of_a_closed_loop_stop_nobody(self, node, is_shared):
        done = run(f"""
            import asyncio
            client, loop = RaftClient(["{node.address}"], timeout=TIMEOUT), asyncio.new_event_loop()
            shared = AsyncSemaphore(client, "q", 1, 3)
            new = lambda: shared if {is_shared} else AsyncLock(client, "q", 3)
            with Lock(client, "q", {TTL}):
                tasks = [loop.create_task(new().acquire()) for _ in range(20)]
                while len(client.keys()) < 21:
                    loop.run_until_complete(asyncio.sleep(0.05))
                loop.close()
            print(asyncio.run(new().acquire(TIMEOUT / 2)))
            client.close()
            os._exit(0)
        """)
        assert done.stdout == "True\n", done.stderr

    def test_a_forked_child_ignores_those_of_its_parent(self, node, is_shared):
        done = run(f"""
            client = RaftClient(["{node.address}"], timeout=TIMEOUT)
            shared = Semaphore(client, "q", 1, {TTL})
            def contend():
                with shared if {is_shared} else Lock(client, "q", {TTL}):
                    return True
            with Lock(client, "q", {TTL}):
                for _ in range(20):
                    threading.Thread(target=contend).start()
                while len(client.keys()) < 21:
                    time.sleep(0.05)
                if os.fork() == 0:
                    print(contend())
                    os._exit(0)
            os.wait()
        """)
        assert done.stdout == "True\n", done.stderr

    @pytest.mark.parametrize(
        "patch",
        [
            "import gevent as green, gevent.monkey; gevent.monkey.patch_all()",
            "import gevent as green, gevent.monkey; gevent.monkey.patch_all(thread=False)",
            "import gevent as green, gevent.monkey; gevent.monkey.patch_socket()",
            "import eventlet as green; green.monkey_patch()",
            "import eventlet as green; green.monkey_patch(thread=False)",
        ],
    )
    def test_greenlets_let_the_holder_continue(self, node, is_shared, patch):
        require_packages("gevent", "eventlet")
        program = f"""
            {patch}
            client, passed = RaftClient(["{node.address}"], timeout=TIMEOUT), []
            shared = Semaphore(client, "q", 1, {TTL})
            def contend():
                with shared if {is_shared} else Lock(client, "q", {TTL}):
                    green.sleep(0.01)
                passed.append(True)
            for _ in range(20):
                green.spawn(contend)
            while len(passed) < 20:
                green.sleep(0.05)
            print(len(passed))
        """
        done = run(program, 2 * TIMEOUT)
        assert done.stdout == "20\n", done.stderr


@pytest.mark.full
@pytest.mark.usefixtures("narrow_gates")
def test_a_release_interrupts_a_sleeping_waiter(node, client, pool, monkeypatch):
    monkeypatch.setattr(local_waiting, "_CHECK_INTERVAL", TTL)
    locks, waits = [Lock(client, "q", TTL) for _ in range(3)], []
    with Lock(node, "q", TTL):
        for lock in locks:
            waits.append(pool.submit(lock.acquire))
            queued(node, 1 + len(waits))
        locks[1].release()
        assert isinstance(waits[1].exception(TIMEOUT), CallInterruptedError)
    for n in (0, 2):
        assert waits[n].result(TIMEOUT)
        locks[n].release()


@pytest.mark.full
@pytest.mark.usefixtures("narrow_gates")
def test_a_sleeping_waiter_passes_a_stalled_one_whose_key_is_gone(
    node, client, pool, monkeypatch, stall_thread
):
    monkeypatch.setattr(recipe_algorithms, "_POLL_INTERVAL", 1)
    lock = Lock(client, "q", TTL)
    with Lock(node, "q", TTL):
        (holder,) = node.keys()
        stall_thread()
        (key,) = set(node.keys()) - {holder}
        waiting = pool.submit(lock.acquire)
        queued(node, 3)
        node.delete(key)
    assert waiting.result(TIMEOUT)
    lock.release()


@pytest.mark.full
@pytest.mark.usefixtures("narrow_gates")
def test_only_the_first_waiter_behind_a_stalled_one_waits_for_its_poll(node, client, pool, stall_thread):
    def contend(ttl):
        with Lock(client, "q", ttl):
            return True

    with Lock(node, "q", TTL):
        (holder,) = node.keys()
        stall_thread()
        (key,) = set(node.keys()) - {holder}
        waits = []
        for ttl in (SHORT_TTL, TTL):
            waits.append(pool.submit(contend, ttl))
            queued(node, 2 + len(waits))
        node.delete(key)
    assert all(wait.result(TIMEOUT) for wait in waits)


@pytest.mark.full
@pytest.mark.usefixtures("narrow_gates")
def test_a_task_of_a_blocked_loop_does_not_delay_a_thread(node, client, pool):
    loop, lock = asyncio.new_event_loop(), Lock(client, "q", TTL)
    with Lock(node, "q", TTL):
        (holder,) = node.keys()
        stalled = loop.create_task(AsyncLock(client, "q", TTL).acquire())
        eventually(lambda: loop.run_until_complete(asyncio.sleep(0)) or has_waiters(client), "the task waits")
        (key,) = set(node.keys()) - {holder}
        waiting = pool.submit(lock.acquire)
        queued(node, 3)
        node.delete(key)
    assert waiting.result(TIMEOUT)
    stalled.cancel()
    loop.run_until_complete(asyncio.wait({stalled}))
    loop.close()
    lock.release()


@pytest.mark.full
def test_the_tasks_of_a_blocked_loop_do_not_keep_others_from_a_free_permit(client):
    semaphore, loop = AsyncSemaphore(client, "q", 3, TTL), asyncio.new_event_loop()
    stalled = [loop.create_task(semaphore.acquire()) for _ in range(30)]
    # One iteration, in which the tasks begin. Later ones would send the writes that acquire the permits.
    loop.call_soon(loop.stop)
    loop.run_forever()
    assert asyncio.run(semaphore.acquire(0))
    for task in stalled:
        task.cancel()
    loop.run_until_complete(asyncio.wait(stalled))
    loop.close()


@pytest.mark.full
def test_waiters_in_the_thread_pool_of_eventlet_print_no_error(node):
    require_packages("eventlet")
    program = f"""
        import eventlet, eventlet.tpool; eventlet.monkey_patch()
        client = RaftClient(["{node.address}"], timeout=TIMEOUT)
        def contend():
            with Lock(client, "q", {TTL}):
                eventlet.sleep(0.005)
                return True
        eventlet.tpool.set_num_threads(30)
        with Lock(client, "q", {TTL}):
            waits = [eventlet.spawn(eventlet.tpool.execute, contend) for _ in range(30)]
            while len(client.keys()) < 31:
                eventlet.sleep(0.05)
        print(sum(wait.wait() for wait in waits))
    """
    done = run(program, 2 * TIMEOUT)
    assert done.stdout == "30\n", done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.full
@pytest.mark.usefixtures("narrow_gates")
def test_sleeping_waiters_keep_their_order_and_timeouts_in_an_outage(tmp_path, pool):
    def contend():
        with Lock(client, "q", 2 * SHORT_TTL) as lock:
            return lock.token

    node = solo(data_dir=tmp_path).start()
    with RaftClient([node.address]) as client, Lock(client, "q", TTL) as holder:
        waits = [pool.submit(contend) for _ in range(3)]
        queued(node, 4)
        tokens = {item.created for item in node.items()} - {holder.token}
        impatient = pool.submit(Lock(client, "q", TTL).acquire, 3 * SHORT_TTL)
        queued(node, 5)
        node.stop()
        assert isinstance(impatient.exception(TIMEOUT), RaftError)
        with node:
            holder.release()
            assert {wait.result(TIMEOUT) for wait in waits} == tokens
