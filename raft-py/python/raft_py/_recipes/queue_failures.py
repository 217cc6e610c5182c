"""Lists, counts, retries and discards the failed jobs of a queue."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from typing import Any

from raft_py import _models
from raft_py._errors import BadRequestError, TooLargeError
from raft_py._kv import requests
from raft_py._kv.recipe_io import Deadline, RecipeIo
from raft_py._kv.requests import Key, Page, Request
from raft_py._native import QueueLayout
from raft_py._recipes import queue_requests
from raft_py._recipes.queue_requests import ERRORS, FAILED
from raft_py._recipes.queue_search import delete_orphans
from raft_py._recipes.recipe_algorithms import list_keys
from raft_py._types import FailedJob, KeyValue


async def count(io: RecipeIo, name: str, revision: int) -> int:
    """Counts the failed jobs at a revision. It lists them only if other keys are among them."""
    prefix = name + FAILED
    keys = await io.send(queue_requests.count_keys(prefix, revision))
    numbered = queue_requests.count_keys(prefix + QueueLayout.ID_START, revision)
    if not keys or keys == await io.send(numbered):
        return keys
    jobs = 0
    page = Page([], prefix, revision)
    while page.after is not None:
        page = await io.send(requests.items(prefix, page, values=False))
        jobs += sum(_is_failed_job(name, item.key) for item in page.items)
    return jobs


async def failed(io: RecipeIo, name: str, model: type | None) -> list[FailedJob[Any]]:
    """Lists the failed jobs, and deletes the errors of those that were discarded."""
    items, _ = await list_keys(io, name + FAILED, True)
    records, _ = await list_keys(io, name + ERRORS, True)
    errors = {record.key.removeprefix(name + ERRORS): record for record in records}
    jobs: list[FailedJob[Any]] = []
    for item in items:
        if not _is_failed_job(name, item.key):
            continue
        jobs.append(FailedJob(*_models.load_item(model, item)))
        error = errors.pop(item.key.removeprefix(name + FAILED), None)
        # Stored queues can have stale errors, which clients before 0.7.0 left when they requeued a job.
        if error is not None and error.revision == item.revision:
            jobs[-1].error = error.value
    orphans = [job for job in errors if _is_job_number(job)]  # Other keys there belong to the program.
    await delete_orphans(io, name + ERRORS, name + FAILED, orphans, Deadline(0))
    return jobs


def _is_failed_job(name: str, key: str) -> bool:
    """Whether a key among the failed jobs is one, instead of a key of a queue that is named like them."""
    return QueueLayout.is_failed_job(key.removeprefix(name + FAILED).encode(errors="surrogateescape"))


def _is_job_number(job: str) -> bool:
    number = queue_requests.number_of(job)
    return number is not None and job == queue_requests.job_id(number)


def _check_failed_job(name: str, job: object) -> None:
    if not isinstance(job, KeyValue):
        raise TypeError(f"the job has the type {type(job).__name__}: pass one of the results of failed()")
    if not job.key.startswith(name + FAILED) or not _is_failed_job(name, job.key):
        raise BadRequestError(f"{job.key} is not a failed job of the queue {name}: use its own queue")


async def retry_failed(io: RecipeIo, name: str, job: FailedJob[Any] | None) -> int:
    """Returns one failed job or all of them to their positions in the queue, and counts them."""
    jobs: Iterable[KeyValue]
    if job is None:
        jobs = await failed(io, name, None)
    else:
        _check_failed_job(name, job)
        # A model or the caller may have changed `job.value`.
        stored = await io.send(requests.transact((), [Key(job.key).get()], ()))
        jobs = [it for it in stored.results if it is not None and it.revision == job.revision]
    return await _resolve(io, name, jobs, retry=True)


async def discard_failed(io: RecipeIo, name: str, job: FailedJob[Any]) -> bool:
    """Deletes a failed job, unless it has changed."""
    _check_failed_job(name, job)
    return await io.send(queue_requests.resolve_failed(name, job, retry=False))


async def discard_all_failed(io: RecipeIo, name: str) -> int:
    """Deletes the failed jobs, and counts them."""
    return await _resolve(io, name, await failed(io, name, None), retry=False)


async def _resolve(io: RecipeIo, name: str, jobs: Iterable[KeyValue], *, retry: bool) -> int:
    """Retries or discards the jobs that are unchanged, and counts them."""
    transactions = (queue_requests.resolve_failed(name, job, retry=retry) for job in jobs)
    return sum([await _send(io, batch) for batch in _batches(transactions)])


def _batches(transactions: Iterable[Request[bool]]) -> Iterator[list[Request[bool]]]:
    batch: list[Request[bool]] = []
    size = 0
    for transaction in transactions:
        length = len(transaction.body.encode())
        is_full = len(batch) == QueueLayout.FAILED_JOBS_PER_WRITE
        if is_full or (batch and size + length > QueueLayout.FAILED_BYTES_PER_WRITE):
            yield batch
            batch = []
            size = 0
        batch.append(transaction)
        size += length
    if batch:
        yield batch


async def _send(io: RecipeIo, batch: list[Request[bool]]) -> int:
    if len(batch) > 1:
        # In a full store, only the deletes of an outer transaction make space for its writes.
        with contextlib.suppress(TooLargeError):
            return await io.send(queue_requests.count_successes(batch))
    return sum([await io.send(transaction) for transaction in batch])
