"""`client export --revision` and `client queue` with the jobs that the store numbers."""

import json
import time
from pathlib import Path
from typing import Any

from raft_harness import MakeCluster
from raft_harness.cli_fixtures import Cli

DAY_MS = 86_400_000


def write(cli: Cli, **fields: Any) -> Any:
    return cli.node.http.post("/api/queues/write", {"queue": "app/mail", **fields}).ok()


def delayed(value: Any, due_in_ms: int) -> dict[str, Any]:
    return {"value": value, "delay_ms": DAY_MS, "due_ms": int(time.time() * 1000) + due_in_ms}


def test_delays_survive_an_undo(client_cli: Cli, tmp_path: Path) -> None:
    # The due times take more than one read.
    later = write(client_cli, put=[delayed("later", DAY_MS // 2)] * 1002)["ids"]
    jobs = [delayed("due", -1), delayed("never stored", DAY_MS), delayed("delayed again", -1)]
    _, missing, again = write(client_cli, put=jobs)["ids"]
    client_cli.ok("delete", f"app/mail/due/{missing}")
    claim = {"key": f"app/mail/claims/{again}", "value": "delayed", "ttl_ms": DAY_MS}
    revision = client_cli.node.http.post("/api/set", claim).ok()["revision"]
    client_cli.ok("delete", "--prefix", "app/")

    export = client_cli.run("export", "app/", "--revision", str(revision))
    assert "exported 2 delayed jobs as failed" in export.err
    assert "left out" not in export.err
    ttls = {record["key"][-20:]: record["ttl_ms"] for record in json.loads(export.out) if "ttl_ms" in record}
    assert list(ttls) == later
    assert all(DAY_MS // 3 < ttl <= DAY_MS // 2 for ttl in ttls.values())

    (tmp_path / "export").write_text(export.out)
    client_cli.ok("import", str(tmp_path / "export"), "--if-absent")
    counts = client_cli.node.http.get("/api/queues/counts?queue=app/mail").ok()
    assert counts == {"waiting": 1, "running": 0, "delayed": 1002, "failed": 2}
    failed = client_cli.json("queue", "jobs", "app/mail")["jobs"]
    assert [job["id"] for job in failed] == [missing, again]
    assert all("the end of its delay is unknown" in job["error"] for job in failed)


def export_after_delete(cli: Cli, prefix: str) -> list[str]:
    """Deletes a prefix, and returns the keys of the queue in an export of the revision before that."""
    revision = int(cli.ok("delete", "--prefix", prefix).split()[-1])
    export = cli.run("export", "app/", "--revision", str(revision - 1))
    return [record["key"].removeprefix("app/mail/") for record in json.loads(export.out)]


def test_a_job_that_still_exists_is_not_exported_as_failed(client_cli: Cli) -> None:
    (job,) = write(client_cli, put=[delayed("pay", DAY_MS)])["ids"]
    client_cli.ok("delete", f"app/mail/due/{job}")
    assert export_after_delete(client_cli, "app/mail/claims/") == [f"items/{job}", "last"]


def test_a_job_that_is_exported_as_failed_has_no_attempts(client_cli: Cli) -> None:
    failed, waiting = write(client_cli, put=[delayed("pay", DAY_MS), {"value": "ship"}])["ids"]
    without_item = f"{1:020}"
    for job in (failed, waiting, without_item):
        client_cli.node.http.set_key(f"app/mail/attempts/{job}", 3).ok()
    client_cli.ok("delete", f"app/mail/due/{failed}")
    assert sorted(export_after_delete(client_cli, "app/")) == [
        f"attempts/{without_item}",
        f"attempts/{waiting}",
        f"errors/{failed}",
        f"failed/{failed}",
        f"items/{waiting}",
        "last",
    ]


def test_timestamps_are_no_queues_after_a_revision_bump(make_cluster: MakeCluster) -> None:
    cli = Cli(make_cluster(1).start()[0])

    def write_counters(folder: str) -> None:
        write(cli, queue=f"{folder}/mail", put=[{}])
        cli.node.http.set_key(f"{folder}/login/last", int(time.time() * 1000)).ok()

    write_counters("before")
    cli.node.http.post("/api/bump_revision", {}).ok()
    write_counters("later")
    assert [queue["name"] for queue in cli.json("queue", "list")["queues"]] == ["before/mail", "later/mail"]


def test_a_drained_queue_is_listed_and_other_counters_are_not(client_cli: Cli) -> None:
    write(client_cli, put=[{"value": 1}, {"value": 2}])
    write(client_cli, claim={"limit": 2})
    client_cli.node.http.set_key("app/login/last", 1_800_000_000_000).ok()
    assert [queue["name"] for queue in client_cli.json("queue", "list")["queues"]] == ["app/mail"]


def test_queue_jobs_warns_of_an_item_that_is_no_job(client_cli: Cli) -> None:
    client_cli.ok("set", "app/mail/items/order-7", "ship")
    listed = client_cli.run("queue", "jobs", "app/mail", "--state", "waiting")
    assert (listed.code, listed.out) == (0, "app/mail has no waiting jobs\n")
    assert "app/mail/items/order-7 is not delivered" in listed.err
