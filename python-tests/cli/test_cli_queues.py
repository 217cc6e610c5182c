"""`client queue`."""

import json
import pickle
from collections.abc import Iterator
from pathlib import Path
from queue import Empty
from typing import Any

import pytest
from raft_harness import TIMEOUT, MakeCluster, etcd_data
from raft_harness.cli import raft_server, run_client
from raft_harness.cli_fixtures import Cli
from raft_harness.job_queues import fail_celery_task, fail_job, failed_numbers
from raft_py import Key, Prefix, Queue, RaftClient

CELERY_COLUMNS = ["QUEUE", "WAITING", "UNACKNOWLEDGED", "DELAYED"]


@pytest.fixture
def client(client_cli: Cli) -> Iterator[RaftClient]:
    with RaftClient([client_cli.node.address], timeout=TIMEOUT) as client:
        yield client


def counts(cli: Cli, *prefix: str) -> dict[str, Any]:
    queues = cli.json("queue", "list", *prefix)["queues"]
    return {it["name"]: (it["waiting"], it["running"], it["delayed"], it["failed"]) for it in queues}


def test_a_failed_job_is_shown_retried_and_discarded(client_cli: Cli, client: RaftClient) -> None:
    fail_job(client, "mail", b"ann", "no mailbox")
    queue = fail_job(client, "mail", {"to": "bob"})
    ann, bob = failed_numbers(client, "mail")
    ids = [queue.put("delayed", delay=600), queue.put("running"), queue.put("waiting")]
    with queue.claim():
        assert client_cli.ok("queue").splitlines()[:6] == [
            "QUEUE  WAITING  RUNNING  DELAYED  FAILED",
            "mail   1        1        1        2",
            "",
            "Latest failed jobs:",
            f'mail {bob}  {{"to":"bob"}}',
            "  ValueError: refused",
        ]
        for number, state in zip(map(int, ids), ["delayed", "running", "waiting"], strict=True):
            assert client_cli.ok("queue", "jobs", "mail", "--state", state) == f'mail {number}  "{state}"\n'
    assert client_cli.ok("queue", "retry", "mail", str(ann)) == f"requeued job {ann} of the queue mail\n"
    assert f"no failed job {ann}" in client_cli.run("queue", "discard", "mail", str(ann)).err
    client_cli.ok("queue", "discard", "mail", f"{bob:020}")
    assert (queue.get(0), queue.get(0), client.keys("mail/errors/")) == (b"ann", "waiting", [])
    assert client_cli.ok("queue", "jobs", "mail") == "mail has no failed jobs\n"
    assert "no queue mial" in client_cli.run("queue", "jobs", "mial").err


def test_all_failed_jobs_are_retried_or_discarded(client_cli: Cli, client: RaftClient) -> None:
    queue = fail_job(client, "mail", b"\xff")
    [first] = failed_numbers(client, "mail")
    client.txn([], [Key(f"mail/failed/{first + n - 1:020}").set(n) for n in range(2, 503)])
    before = client.set(f"mail/items/{first + 6:020}", "another job")
    assert client_cli.ok("queue", "retry", "mail", "--all") == "requeued 501 jobs of the queue mail\n"
    assert client.set("mark", 0) - before < 10
    assert (queue.get(0), queue.get(0), client.keys("mail/errors/")) == (b"\xff", 2, [])
    assert client_cli.ok("queue", "discard", "mail", "--all") == "discarded 1 job of the queue mail\n"
    assert client_cli.json("queue", "discard", "mail", "--all")["count"] == 0
    assert counts(client_cli) == {"mail": (500, 0, 0, 0)}
    assert "no queue mial" in client_cli.run("queue", "retry", "mial", "--all").err
    assert [client_cli.run("queue", "discard", "mail", *rest).code for rest in ([], ["1", "--all"])] == [2, 2]


@pytest.mark.full
def test_a_crashed_job_is_shown_beside_a_failed_job_with_its_id(client_cli: Cli, client: RaftClient) -> None:
    queue = Queue(client, "mail", max_attempts=1)
    job_id = queue.put("crashed")
    client.txn([], [Key(f"mail/attempts/{job_id}").set(1), Key(f"mail/failed/{job_id}").set("imported")])
    with pytest.raises(Empty):
        queue.claim(0)
    assert [job["preview"] for job in client_cli.json("queue")["failed_jobs"]] == ['"crashed"', '"imported"']
    for job in queue.failed():
        client_cli.ok("queue", "retry", "mail", job.id.lstrip("0"))
    assert [queue.get(0), queue.get(0)] == ["imported", "crashed"]


def test_the_keys_of_a_nested_queue_are_not_failed_jobs(client_cli: Cli, client: RaftClient) -> None:
    fail_job(client, "mail", "outer")
    fail_job(client, "mail/failed", "inner").put("waiting")
    assert counts(client_cli) == {"mail": (0, 0, 0, 1), "mail/failed": (1, 0, 0, 1)}
    assert [job["preview"] for job in client_cli.json("queue", "jobs", "mail")["jobs"]] == ['"outer"']
    assert "not the ID of a failed job" in client_cli.run("queue", "discard", "mail", "last").err
    assert client_cli.json("queue", "discard", "mail", "--all")["count"] == 1
    assert counts(client_cli) == {"mail": (0, 0, 0, 0), "mail/failed": (1, 0, 0, 1)}


@pytest.mark.full
def test_large_failed_jobs_are_retried_in_several_writes(client_cli: Cli, client: RaftClient) -> None:
    for number in range(5):
        client.set(f"mail/failed/{number:020}", "x" * 400_000)
    assert client_cli.json("queue", "retry", "mail", "--all")["count"] == 5
    assert len({item.revision for item in client.txn([], [Prefix("mail/items/").get()]).results[0]}) == 3


@pytest.mark.full
def test_all_failed_jobs_are_retried_in_a_full_store(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, arguments=["--max-keys", "10"]).start()[0]
    with RaftClient([node.address], timeout=TIMEOUT) as client:
        client.txn([], [Key(f"mail/failed/{n:020}").set(n) for n in range(10)])
    assert run_client(node.address, "queue", "retry", "mail", "--all").out.startswith("requeued 10 jobs")


@pytest.mark.full
@pytest.mark.parametrize("prefix", [None, "shop:"])
def test_celery(client_cli: Cli, prefix: str | None) -> None:
    fail_celery_task(client_cli.node.address, "no printer", prefix)
    name = f"{prefix or 'celery/'}queues/celery"
    assert counts(client_cli) == {name: (1, 0, 0, 0)}
    header, row, _, title, task, error, frame = client_cli.ok("queue").splitlines()
    assert (header.split(), row.split()) == (CELERY_COLUMNS, [name, "1", "0", "0"])
    assert "no malformed messages: queue list shows failed tasks" in client_cli.ok("queue", "jobs", name)
    assert ("Celery tasks" in title, "FAILURE" in task, error) == (True, True, "  OSError: no printer")
    assert frame.endswith("in report")
    assert "report[third] args=['eve']" in client_cli.ok("queue", "jobs", name, "--state=waiting")
    assert "no unacknowledged" in client_cli.ok("queue", "jobs", name, "--state=unacknowledged")


def test_celery_queues_have_their_own_table(client_cli: Cli, client: RaftClient) -> None:
    fail_celery_task(client_cli.node.address, "no printer")
    fail_job(client, "celery/queues/broken", "not a message")
    Queue(client, "app/queues/mail").put(1)
    # An empty queue whose job numbers are timestamps.
    client["celery/queues/idle/last"] = client["app/queues/sensor/last"] = 1_800_000_000_000
    assert [line.split() for line in client_cli.ok("queue").splitlines()[:7]] == [
        ["QUEUE", "WAITING", "RUNNING", "DELAYED", "FAILED"],
        ["app/queues/mail", "1", "0", "0", "0"],
        [],
        [*CELERY_COLUMNS, "MALFORMED"],
        ["celery/queues/broken", "0", "0", "0", "1"],
        ["celery/queues/celery", "1", "0", "0", "0"],
        ["celery/queues/idle", "0", "0", "0", "0"],
    ]


def test_failed_tasks_are_listed_in_any_json_layout(client_cli: Cli, client: RaftClient) -> None:
    error = {"exc_type": "OSError", "exc_message": ["full"]}
    layouts = {
        "default": json.dumps,
        "compact": lambda meta: json.dumps(meta, separators=(",", ":")),
        "indented": lambda meta: json.dumps(meta, indent=8),
        "sorted": lambda meta: json.dumps(meta, sort_keys=True),
        "bytes": lambda meta: json.dumps(meta).encode(),
        "long": lambda meta: json.dumps({**meta, "traceback": "\\" * 100_000}),
        **{f"escapes{n}": lambda meta, n=n: json.dumps({"x" * n + '"' * 20: 1, **meta}) for n in range(4)},
    }
    for status in ("FAILURE", "SUCCESS", "FAILURES"):
        meta = {"status": status, "result": error}
        for name, encode in {**layouts, "pickle": pickle.dumps}.items():
            client[f"celery/results/celery-task-meta-{name}-{status}"] = encode(meta)
    client["celery/results/celery-task-meta-nested"] = json.dumps({"result": {"status": "FAILURE"}})
    client["order"] = json.dumps({"status": "FAILURE", "result": error})
    tasks = {task["id"]: task["error"] for task in client_cli.json("queue")["failed_tasks"]}
    assert list(tasks) == [f"{name}-FAILURE" for name in reversed(layouts)]
    assert tasks["sorted-FAILURE"] == tasks["bytes-FAILURE"] == 'OSError: ["full"]'


def test_the_endpoints_may_be_the_url_of_an_adapter(client_cli: Cli) -> None:
    address = client_cli.node.address
    for url in (f"raft://{address}", f"raft://{address}/,{address}", f"raft://{address};raft://{address}"):
        assert run_client(url, "queue").out.startswith("QUEUE")
    assert raft_server("client", "queue", env={"RAFT_ENDPOINTS": f"raft://{address}"}).code == 0


@pytest.mark.full
def test_stored_text_is_escaped_and_shortened(client_cli: Cli, client: RaftClient) -> None:
    text = "a&b\x1b[2J\x9b\u202e\r\n"
    queue = fail_job(client, text, text * 30_000, text)
    fail_celery_task(client_cli.node.address, text)
    for command in ([], ["jobs", text], ["retry", text, str(failed_numbers(client, text)[0])]):
        output = client_cli.ok("queue", *command)
        assert "\\u001b[2J" in output
        assert output.replace("\n", "").isprintable()
        assert len(output) < 3000
    assert queue.get(0) == text * 30_000


@pytest.mark.full
def test_what_counts_as_a_queue(client_cli: Cli, client: RaftClient) -> None:
    Queue(client, "app/empty").put(1)
    Queue(client, "app/empty").get()
    client["sensor/last"], client["sensor/items/1"] = 21, 21
    # Clients of 0.5.0 keep the claim of a finished job, and ignore the error of an earlier failure.
    client[f"old/claims/{1:020}"], client[f"old/errors/{2:020}"] = "done", "outdated"
    client[f"old/failed/{2:020}"] = client[f"old/items/{3:020}"] = None
    assert counts(client_cli) == {"app/empty": (0, 0, 0, 0), "old": (1, 0, 0, 1)}
    assert list(counts(client_cli, "app/")) == ["app/empty"]
    assert client_cli.ok("queue", "jobs", "old") == "old 2  null\n  No exception was recorded.\n"
    client.txn([], [Key(f"many/{n}/last").increment() for n in range(200)])
    assert "There are more queues" in client_cli.ok("queue")


@pytest.mark.full
def test_queues_and_failures_are_found_between_many_other_keys(client_cli: Cli, client: RaftClient) -> None:
    # The node skips other keys in batches of 1,024, which must end before each key that matters.
    for folder, count in {"a": 1024, "c": 2049, "e": 2500, "g": 2048}.items():
        client.txn([], [Key(f"{folder}/{n}").set(n) for n in range(count)])
    etcd_data.put(client_cli.node.http, {b"e/2\xff": b"a key that is not text"})
    Queue(client, "b").put(1)
    Queue(client, "b").get()
    client[f"d/items/{1:020}"] = None
    client["f/celery-task-meta-1"] = json.dumps({"status": "FAILURE", "result": {}})
    assert counts(client_cli) == {"b": (0, 0, 0, 0), "d": (1, 0, 0, 0)}
    assert [task["id"] for task in client_cli.json("queue")["failed_tasks"]] == ["1"]


@pytest.mark.full
def test_a_large_queue_is_not_downloaded(client_cli: Cli, client: RaftClient) -> None:
    ranges = {"items": range(97_000), "claims": range(0, 97_000, 2), "failed": range(97_000, 100_000)}
    writes = [Key(f"big/{name}/{n:020}").set("delayed") for name, ids in ranges.items() for n in ids]
    for first in range(0, len(writes), 2000):
        client.txn([], writes[first : first + 2000])
    Queue(client, "big/nested").put(1)
    assert counts(client_cli) == {"big": (48_500, 0, 48_500, 3000), "big/nested": (1, 0, 0, 0)}
    assert len(client_cli.node.http.get("/api/queues").body) < 5000
    page = client_cli.ok("queue", "jobs", "big", "--state=waiting", "--after=90001").splitlines()
    assert (len(page), page[0], page[-1][-13:]) == (51, 'big 90003  "delayed"', "--after 90101")
    last = client_cli.json("queue", "jobs", "big", "--after=99949")
    assert (len(last["jobs"]), last["after"]) == (50, None)


@pytest.mark.full
def test_tokens(make_cluster: MakeCluster, tmp_path: Path) -> None:
    (tmp_path / "root").write_text(root := "a-root-token-that-is-long-enough")
    cluster = make_cluster(1, arguments=["--token-file", tmp_path / "root"])
    cluster[0].start().wait_healthy()
    with RaftClient([cluster[0].address], token=root, timeout=TIMEOUT) as client:
        for name in ("a", "b", "c", "d"):
            fail_job(client, name, name)
        ids = {name: str(failed_numbers(client, name)[0]) for name in "abc"}
    for role in ("read", "write"):
        prefixes = ["--prefix=a/", "--prefix=b/failed/", "--prefix=d"]
        token = Cli(cluster[0], tmp_path / "root").run("tokens", "add", role, "--role", role, *prefixes)
        (tmp_path / role).write_text(token.out)
        cli = Cli(cluster[0], tmp_path / role)
        assert list(counts(cli)) == ["a", "d"]
        assert [job["queue"] for job in cli.json("queue")["failed_jobs"]] == ["d", "a"]
        codes = [cli.run("queue", "retry", name, ids[name]).code for name in "abc"]
        assert codes == [0 if role == "write" else 2, 2, 2]
