"""Hooks in Celery's worker, for what a transport cannot tell it. They do nothing with another broker."""

from __future__ import annotations

import weakref
from collections import Counter
from collections.abc import Callable
from functools import partial, partialmethod
from typing import Any

from celery import signals
from celery.concurrency.solo import TaskPool as SoloPool
from celery.concurrency.thread import TaskPool as ThreadPool
from celery.exceptions import TaskRevokedError
from celery.worker import state
from celery.worker.consumer.mingle import Mingle
from celery.worker.consumer.tasks import Tasks
from celery.worker.control import Panel
from kombu.utils.functional import maybe_list

from raft_py._adapters.celery.consumers import MALFORMED_ERRORS
from raft_py._adapters.celery.delays import store_revocations
from raft_py._adapters.celery.transport import Channel, RaftTransport
from raft_py._errors import RaftError, TooLargeError
from raft_py._log import CELERY_LOG

_pending_releases: Counter[object] = Counter()


def install_hooks() -> None:
    """Applies to all workers of this process."""
    # A starting worker then learns from the others which tasks are revoked.
    Mingle.compatible_transports = {*Mingle.compatible_transports, RaftTransport.driver_type}
    Mingle.sync = partialmethod(_mingle, Mingle.sync)
    Tasks.start = partialmethod(_prepare_consumers, Tasks.start)
    Panel.data["revoke"] = partial(_revoke, Panel.data["revoke"])
    signals.task_received.connect(_check_claim_at_start)
    signals.celeryd_after_setup.connect(_survive_malformed_tasks)


def _mingle(step: Any, original: Callable[..., None], consumer: Any) -> None:
    """Asking the other workers for their revocations is a write, which a full store refuses. The worker
    starts nonetheless, because it may be needed to drain that store."""
    try:
        original(step, consumer)
    except TooLargeError as error:
        CELERY_LOG.warning("this worker starts without the revocations of the others, because of: %s", error)


def _prepare_consumers(step: Any, original: Callable[..., None], consumer: Any) -> None:
    """Wraps the step in which a worker declares its queues."""
    transport = consumer.connection.transport
    if not isinstance(transport, RaftTransport):
        return original(step, consumer)
    # The solo pool ignores `--concurrency`, and only `--autoscale` sets `max_concurrency`.
    concurrency = getattr(consumer.controller, "max_concurrency", None) or consumer.controller.concurrency
    transport.workload.concurrency = 1 if isinstance(consumer.pool, SoloPool) else concurrency
    # A full store refuses the binding of a new queue. That must not keep a worker from starting, so the
    # queue's consumer retries it. Other programs get the error, because they may never consume the queue.
    transport.defers_bindings = True
    try:
        return original(step, consumer)
    finally:
        transport.defers_bindings = False


def _revoke(original: Callable[..., Any], panel: Any, task_id: Any, *arguments: Any, **options: Any) -> Any:
    transport = getattr(panel.consumer.connection, "transport", None)
    if isinstance(transport, RaftTransport):
        try:
            store_revocations(transport.keys, maybe_list(task_id) or [])
        except RaftError as error:
            CELERY_LOG.warning("revoke %s again if its ETA is hours away, because of: %s", task_id, error)
    return original(panel, task_id, *arguments, **options)


def _check_claim_at_start(sender: Any, request: Any, **_: Any) -> None:
    """Makes a prefetched task check its claim before it starts, because another worker may have it by then.

    Celery has no such check: it assumes that a message is its own until the connection fails. Raising a
    connection error instead would not make all pools drop their waiting tasks, and would disturb the running
    ones.
    """
    if not isinstance(request.message.channel, Channel):
        return
    reference = weakref.ref(request)  # A cycle would keep the message in memory.
    methods = type(request)

    def execute(*arguments: Any, **options: Any) -> Any:
        if _may_start(reference()):
            return _execute(reference(), *arguments, **options)
        if sender.controller.semaphore:
            _release(sender.controller.semaphore)
        return None

    def accept(*arguments: Any, **options: Any) -> None:
        if not _may_start(reference()):
            raise TaskRevokedError("the worker has lost its claim")
        methods.on_accepted(reference(), *arguments, **options)

    request.execute_using_pool = execute
    if sender.pool.is_green or isinstance(sender.pool, ThreadPool):  # Tasks also wait within these pools.
        request.on_accepted = accept


def _execute(request: Any, *arguments: Any, **options: Any) -> Any:
    """Passes a task to the pool, and tells the consumers when it has ended. Celery has no signal for that in
    the worker's main process."""
    methods = type(request)
    workload = request.message.channel.workload

    def finish(*results: Any, **details: Any) -> Any:
        try:
            return methods.on_success(request, *results, **details)
        finally:
            workload.notify()

    request.on_success = finish  # The pool also calls this if the task has raised an exception.
    try:
        return methods.execute_using_pool(request, *arguments, **options)
    finally:
        del request.on_success  # The pool has it now. A cycle would keep the message in memory.


def _may_start(request: Any) -> bool:
    if request.message.channel.confirm_claim(request.message.delivery_tag, request.task.acks_late):
        return True
    CELERY_LOG.warning("%s[%s] is redelivered, because its claim was not renewed", request.name, request.id)
    state.task_ready(request)
    return False


def _release(semaphore: Any) -> None:
    """Frees the pool's slot of a dropped task. That starts the next task, which may be dropped too and call
    this again. Such calls are only counted, and the outermost one loops, so the stack stays small."""
    _pending_releases[semaphore] += 1
    if _pending_releases[semaphore] == 1:
        try:
            while _pending_releases[semaphore]:
                semaphore.release()
                _pending_releases[semaphore] -= 1
        finally:
            del _pending_releases[semaphore]


def _survive_malformed_tasks(instance: Any, **_: Any) -> None:
    """Celery exits when it receives certain malformed messages, such as a task without an ID. The message
    would then be redelivered and stop the next worker, so this moves it to the failed jobs instead."""
    consumer = instance.consumer
    create_handler = consumer.create_task_handler

    def handle(handler: Callable[[Any], None], message: Any) -> None:
        try:
            handler(message)
        except MALFORMED_ERRORS as error:
            if not message.channel.set_aside(message.delivery_tag, error):
                raise

    if isinstance(consumer.conninfo.transport, RaftTransport):
        consumer.create_task_handler = lambda: partial(handle, create_handler())
