"""Jobs behave the same in every interface. raft_harness/job_agents.py describes the programs."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from raft_harness import TIMEOUT, Cluster, eventually
from raft_harness.cluster import LONG_REQUEST_TIMEOUT
from raft_harness.job_agents import Agent, CallFailed
from raft_py import RaftClient

INTERFACES = ["python", "rust", "c", "http", "cli", pytest.param("asyncio", marks=pytest.mark.full)]
HOUR_MS = 3_600_000
# It is the only error that a command of the CLI can have.
ERROR = "exit code 7"
BYTES = {"$base64": "AP8K"}
TEXT = "é $(touch x) `y` '\"; \\ \x1b[2J\n\n"
# It exceeds the default limit of a value.
OVERSIZED = "x" * 1_700_000

pytestmark = pytest.mark.parametrize("interface", INTERFACES)


@pytest.fixture(scope="module")
def server(tmp_path_factory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("jobs")
    with Cluster(directory, 1, arguments=["--ephemeral"], env=LONG_REQUEST_TIMEOUT) as cluster:
        yield cluster.start()


@pytest.fixture
def client(server) -> Iterator[RaftClient]:
    with RaftClient([server.endpoints], timeout=TIMEOUT) as client:
        yield client


@pytest.fixture
def start(interface, server, tmp_path):
    with ExitStack() as stack:
        yield lambda interface=interface: stack.enter_context(Agent(interface, server.endpoints, tmp_path))


@pytest.fixture
def agent(start) -> Agent:
    return start()


@pytest.fixture
def queue(request) -> str:
    return request.node.name


def failure(call, *arguments, **options) -> str:
    with pytest.raises(CallFailed) as raised:
        call(*arguments, **options)
    return raised.value.args[0]


def leftovers(client, queue) -> list[str]:
    return [key for key in client.keys(f"{queue}/") if key != f"{queue}/last"]


def test_a_job_is_followed_from_its_put_to_its_result(agent, start, queue):
    value = {"page": 2}
    job_id = agent.put(queue, value)
    assert agent.ask("info", queue, job_id) == {"state": "waiting", "attempt": 0, "value": value}
    observer = start()
    observer.send("result", queue, job_id)
    job = agent.claim(queue)
    assert (job["id"], job["value"], job["attempt"]) == (job_id, value, 1)
    assert agent.report({"pages": 4})
    running = {"state": "running", "attempt": 1, "value": value, "progress": {"pages": 4}}
    assert agent.ask("info", queue, job_id) == running
    assert agent.ask("counts", queue) == [0, 1, 0, 0]
    assert not observer.has_responded(0)
    assert agent.ack("printed")
    assert observer.receive() == "printed"
    assert agent.ask("info", queue, job_id) == {"state": "done", "attempt": 0, "result": "printed"}
    assert agent.ask("counts", queue) == [0, 0, 0, 0]


@pytest.mark.full
def test_jobs_arrive_in_order_and_leave_no_key_without_a_result(agent, client, queue):
    ids = [agent.put(queue, n) for n in range(3)]
    for n, job_id in enumerate(ids):
        job = agent.claim(queue, has_result=False)
        assert (job["id"], job["value"]) == (job_id, n)
        assert agent.report(n)
        assert agent.ack()
        assert agent.ask("info", queue, job_id) is None
        assert failure(agent.ask, "result", queue, job_id) == "job_not_found"
    assert leftovers(client, queue) == []


@pytest.mark.full
@pytest.mark.parametrize("value", [TEXT, BYTES, ""], ids=["text", "bytes", "empty"])
def test_values_are_unchanged_between_interfaces(agent, start, queue, value):
    other = start("rust")
    for producer, worker in (agent, other), (other, agent):
        job_id = producer.put(queue, value)
        assert worker.claim(queue)["value"] == value
        assert worker.report(value)
        assert producer.ask("info", queue, job_id)["progress"] == value
        assert worker.ack(value)
        assert producer.ask("result", queue, job_id) == value


@pytest.mark.full
def test_a_job_fails_after_its_attempts_and_is_retried_or_discarded(agent, client, queue):
    job_id = agent.put(queue, "bad")
    tokens = []
    for attempt in 1, 2:
        job = agent.claim(queue, max_attempts=2)
        assert (job["id"], job["attempt"]) == (job_id, attempt)
        assert "progress" not in agent.ask("info", queue, job_id)
        assert agent.report(attempt)
        tokens.append(job["token"])
        agent.ask("release", ERROR)
    assert tokens[0] < tokens[1]
    info = agent.ask("info", queue, job_id)
    assert info.pop("error").endswith(ERROR)
    assert info == {"state": "failed", "attempt": 0, "value": "bad"}
    assert failure(agent.ask, "result", queue, job_id) == "job_failed"
    assert agent.ask("counts", queue) == [0, 0, 0, 1]
    assert [agent.ask("cancel", queue, job_id, running) for running in (0, 1)] == [False, False]
    assert [agent.ask("retry", queue, job_id) for _ in range(2)] == [True, False]
    assert agent.claim(queue, max_attempts=1)["attempt"] == 1
    agent.ask("release", ERROR)
    assert [agent.ask("discard", queue, job_id) for _ in range(2)] == [True, False]
    assert leftovers(client, queue) == []


@pytest.mark.full
def test_a_postponed_job_uses_no_attempt(agent, queue):
    job_id = agent.put(queue, 1)
    for _ in range(2):
        job = agent.claim(queue, max_attempts=1)
        assert (job["id"], job["attempt"]) == (job_id, 1)
        agent.ask("postpone")
    assert agent.ask("counts", queue) == [1, 0, 0, 0]


@pytest.mark.full
def test_a_delayed_job_waits_until_it_is_due_or_cancelled(agent, client, queue):
    late = agent.put(queue, "late", delay_ms=HOUR_MS)
    assert agent.ask("info", queue, late) == {"state": "delayed", "attempt": 0, "value": "late"}
    soon = agent.put(queue, "soon", delay_ms=300)
    assert agent.claim(queue, has_result=False)["id"] == soon
    assert agent.ack()
    assert agent.ask("counts", queue) == [0, 0, 1, 0]
    assert [agent.ask("cancel", queue, late, 0) for _ in range(2)] == [True, False]
    assert leftovers(client, queue) == []


@pytest.mark.full
def test_a_running_job_is_cancelled_only_on_request(agent, start, client, queue):
    job_id = agent.put(queue, 1)
    observer = start()
    observer.send("result", queue, job_id)
    agent.claim(queue)
    assert agent.report(1)
    assert [agent.ask("cancel", queue, job_id, running) for running in (0, 1, 1)] == [False, True, False]
    assert failure(observer.receive) == "job_not_found"
    assert not agent.report(2)
    assert not agent.ack("too late")
    assert leftovers(client, queue) == []


@pytest.mark.full
def test_the_job_of_a_dead_worker_is_redelivered(agent, start, queue):
    job_id = agent.put(queue, 1)
    worker = start()
    first = worker.claim(queue, ttl_ms=3000)
    worker.process.kill()
    eventually(
        lambda: agent.ask("info", queue, job_id)["state"] == "waiting", "the claim expires", TIMEOUT, 0.2
    )
    second = agent.claim(queue)
    assert (second["id"], second["attempt"]) == (job_id, 2)
    assert second["token"] > first["token"]
    assert agent.ack("done")


@pytest.mark.full
def test_a_unique_job_exists_once_in_all_interfaces(agent, start, client, queue):
    job_id = agent.put(queue, 1, unique="order/7")
    assert start("rust").put(queue, 2, unique="order/7") == job_id
    assert agent.claim(queue, has_result=False)["value"] == 1
    assert agent.put(queue, 3, unique="order/7") == job_id
    assert agent.ack()
    assert leftovers(client, queue) == []
    assert agent.put(queue, 4, unique="order/7") != job_id


@pytest.mark.full
def test_a_period_has_one_job(agent, queue):
    options = {"unique": "poll", "period_ms": 10**11}
    job_id = agent.put(queue, 1, **options)
    agent.claim(queue, has_result=False)
    assert agent.ack()
    assert agent.put(queue, 2, **options) == job_id
    assert agent.ask("counts", queue) == [0, 0, 0, 0]


@pytest.mark.full
def test_bad_input_changes_nothing(agent, client, queue):
    job_id = agent.put(queue, 1)
    before = list(client.items(""))
    assert failure(agent.put, "", 1) == "bad_request"
    assert failure(agent.claim, "") == "bad_request"
    assert failure(agent.put, queue, 1, delay_ms=11 * 366 * 24 * HOUR_MS) == "bad_request"
    assert failure(agent.put, queue, 1, unique="") == "bad_request"
    assert failure(agent.put, queue, 1, period_ms=HOUR_MS) == "bad_request"
    assert failure(agent.put, queue, OVERSIZED) == "too_large"
    if agent.interface != "rust":  # Its durations have no sign.
        assert failure(agent.put, queue, 1, delay_ms=-1000) == "bad_request"
    for malformed in "", "one", f"{job_id}/x", "-1x":
        for call in ["info"], ["result"], ["cancel", 0], ["cancel", 1]:
            assert failure(agent.ask, call[0], queue, malformed, *call[1:]) == "bad_request", (
                call,
                malformed,
            )
    assert list(client.items("")) == before


@pytest.mark.full
def test_an_oversized_result_does_not_acknowledge_the_job(agent, queue):
    job_id = agent.put(queue, 1)
    agent.claim(queue)
    assert failure(agent.report, OVERSIZED) == "too_large"
    assert failure(agent.ack, OVERSIZED) == "too_large"
    if agent.interface == "cli":  # Its command has exited, so the attempt has failed.
        assert agent.claim(queue)["attempt"] == 2
    assert agent.ack("small")
    assert agent.ask("result", queue, job_id) == "small"
