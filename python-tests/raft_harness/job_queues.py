"""Creates failed jobs and failed Celery tasks."""

import contextlib
from typing import Any

import raft_py.celery  # noqa: F401
from celery import Celery
from raft_py import Queue, RaftClient


def fail_job(client: RaftClient, name: str, value: Any, reason: str = "refused") -> Queue:
    """Adds a failed job to a queue that has no waiting one."""
    queue = Queue(client, name, ttl=600, max_attempts=1)
    queue.put(value)
    with contextlib.suppress(ValueError), queue.claim():
        raise ValueError(reason)
    return queue


def fail_celery_task(address: str, reason: str, prefix: str | None = None) -> None:
    """Stores the results of a failed and a successful task, and leaves a third one in its queue."""
    url, options = f"raft://{address}", {"global_keyprefix": prefix}
    with Celery(broker=url, backend=url, set_as_current=False) as app:
        app.conf.update(broker_transport_options=options, result_backend_transport_options=options)

        @app.task(name="report", shared=False, store_eager_result=True)
        def report(user: str) -> None:
            if user == "ann":
                raise OSError(reason)

        report.apply(["ann"])
        report.apply(["bob"])
        # A pooled connection would not declare the queue again after a test has emptied the store.
        with app.connection_for_write() as connection:
            report.apply_async(["eve"], task_id="third", connection=connection)


def failed_numbers(client: RaftClient, name: str) -> list[int]:
    """Returns the IDs of a queue's failed jobs as the CLI and the dashboard show them."""
    return [int(key[-20:]) for key in client.keys(f"{name}/failed/")]
