"""Every function of raft.h returns a status for invalid arguments, and never crashes.

The calls run in subprocesses to detect crashes, and this file is also their main program.
raft_harness/c_api_misuse.py has the cases, and the rows for all functions except those of state machines and
queues.
"""

import ctypes
import dataclasses
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from raft_harness import TIMEOUT, c_api_misuse, c_header
from raft_harness.c_api_misuse import BAD, LARGE, OK, UTF8, Expectation, MisuseDriver
from raft_harness.c_toolchain import prefix
from raft_harness.libraft import STATUS, Event, KeyRange
from raft_harness.ports import free_ports
from raft_harness.process import PYTHON_TESTS

pytestmark = pytest.mark.deadline(300)

REQUEST = Expectation(optional=frozenset({"command", "query", "user_data"}))
NAMED = Expectation(
    optional=REQUEST.optional | {"on"}, empty={"on": BAD}, too_long={"on": BAD}, not_utf8={"on": UTF8}
)
REQUESTS = {
    "raft_client_propose_on": NAMED,
    "raft_client_query_on": NAMED,
    "raft_client_changes": NAMED,
    "raft_client_propose": REQUEST,
    "raft_client_query": REQUEST,
    "raft_client_propose_async": REQUEST,
    "raft_client_query_async": REQUEST,
}
# They need a callback that is running: raft-ffi/tests/machine.c calls them.
REPLIES = {name: Expectation() for name in ("raft_reply_write", "raft_reply_fail", "raft_reply_set_digest")}
SETTERS = {
    "raft_node_config_set_state_machine": Expectation(),
    "raft_node_config_add_state_machine": Expectation(),
}
c_api_misuse.ROWS.update({**SETTERS, **REQUESTS, **REPLIES})


def _queued(text: str = "", empty: int = BAD) -> Expectation:
    """A call of a queue that has at most one text."""
    optional = frozenset({"on", "data", "command", "query", "user_data"})
    return Expectation(optional=optional, empty={text: empty}, too_long={text: BAD}, not_utf8={text: UTF8})


c_api_misuse.ROWS.update(
    {
        "raft_client_queue": Expectation(),
        "raft_queue_fd": Expectation(for_null=-1),
        "raft_queue_next": Expectation(),
        "raft_queue_set": _queued("key"),
        "raft_queue_get": _queued("key"),
        "raft_queue_propose": _queued("on"),
        "raft_queue_query": _queued("on"),
        "raft_queue_request": Expectation(
            optional=frozenset({"json", "user_data"}),
            empty={"request": BAD, "json": OK},
            too_long={"request": BAD, "json": LARGE},
            not_utf8={"request": UTF8, "json": UTF8},
        ),
        "raft_queue_leadership": _queued(),
        "raft_queue_free": Expectation(),
    }
)


def _of_lock(good: int = OK) -> Expectation:
    """A call with the name of a lock, the text of a leader, or both."""
    return Expectation(
        good=good,
        empty={"name": BAD, "text": good},
        too_long={"name": BAD, "text": LARGE},
        not_utf8={"name": UTF8, "text": UTF8},
    )


LOCKS = {
    f"raft_client_{call}": _of_lock(good)
    for call, good in [("lock", OK), ("campaign", OK), ("election_leader", STATUS["RAFT_NOT_FOUND"])]
}
c_api_misuse.ROWS.update(
    {
        **LOCKS,
        # These get a lock that was released.
        **{f"raft_lock_{call}": Expectation() for call in ("token", "guard", "is_held", "release", "free")},
        "raft_lock_wait_lost": Expectation(good=STATUS["RAFT_INTERRUPTED"]),
        "raft_lock_proclaim": _of_lock(c_api_misuse.NO_LEASE),
        # These get a lease that was released.
        **{f"raft_lease_{call}": Expectation() for call in ("id", "is_held", "release", "free")},
        "raft_lease_wait_lost": Expectation(good=STATUS["RAFT_INTERRUPTED"]),
        "raft_client_lease": Expectation(),
        "raft_client_election_observe": dataclasses.replace(
            _of_lock(STATUS["RAFT_NOT_FOUND"]), optional=frozenset({"known"})
        ),
    }
)
BUILDER = Expectation(
    optional=frozenset({"data"}),
    empty={"key": BAD, "text": OK},
    too_long={"key": BAD, "text": LARGE},
    not_utf8={"key": UTF8, "text": UTF8},
)
c_api_misuse.ROWS.update(
    {
        **{f"raft_txn_{call}": BUILDER for call in ("if", "if_value", "set", "set_text", "increment")},
        **{f"raft_txn_{call}": Expectation() for call in ("new", "if_held", "get", "delete", "else", "free")},
        **{f"raft_client_{call}": Expectation() for call in ("list", "commit", "watch_range", "info")},
        **{f"raft_queue_{call}": _queued() for call in ("list", "commit", "watch_range", "cancel")},
        "raft_queue_campaign": dataclasses.replace(_of_lock(), optional=frozenset({"text", "user_data"})),
        "raft_node_client": Expectation(),
        "raft_node_ready": Expectation(),
        "raft_result_operation": Expectation(),
        "raft_result_free": Expectation(),
        "raft_info_free": Expectation(),
        "raft_last_error_entry": Expectation(),
        "raft_last_error_reason": Expectation(),
    }
)


def _of_job(optional: tuple[str, ...] = ()) -> Expectation:
    """A call with the name of a queue, the ID of a job, or its values."""
    return Expectation(
        optional=frozenset(optional),
        empty={"queue_name": BAD, "job_id": BAD, "json": BAD, "result": BAD, "error": OK},
        too_long={"queue_name": BAD, "job_id": BAD, "json": LARGE, "result": LARGE, "error": LARGE},
        not_utf8=dict.fromkeys(("queue_name", "job_id", "json", "result", "error"), UTF8),
    )


c_api_misuse.ROWS.update(
    {
        "raft_client_job_put": _of_job(optional=("options", "id")),
        "raft_client_job_claim": _of_job(optional=("options",)),
        "raft_client_job_counts": _of_job(optional=("waiting", "running", "delayed", "failed")),
        # These get a job that is done.
        **{f"raft_client_job_{call}": _of_job() for call in ("info", "result")},
        **{
            f"raft_client_job_{call}": _of_job(optional=("found",)) for call in ("cancel", "retry", "discard")
        },
        # These get a job that was just claimed.
        **{f"raft_job_{call}": Expectation() for call in ("id", "value", "attempt", "token", "is_held")},
        **{f"raft_job_{call}": Expectation() for call in ("postpone", "free", "info_free")},
        "raft_job_report": _of_job(),
        "raft_job_ack": _of_job(optional=("txn", "result")),
        "raft_job_release": _of_job(optional=("error",)),
    }
)
c_api_misuse.GOOD_TEXTS.update({"on": b"nothing", "request": b"POST /api/txn"})
c_api_misuse.GOOD_TEXTS.update({"queue_name": b"jobs", "result": b"1", "error": b"no paper"})


class StateMachineCallbacks(ctypes.Structure):
    """raft_state_machine."""

    _fields_ = (
        ("size", ctypes.c_size_t),
        ("name", ctypes.c_char_p),
        ("version", ctypes.c_uint32),
        *((name, ctypes.c_void_p) for name in ("user_data", "apply", "query", "snapshot", "restore")),
        *((name, ctypes.c_void_p) for name in ("run_version", "destroy")),
    )


class StateMachineMisuseDriver(MisuseDriver):
    """Also has a node with a state machine that does nothing, a client of it, and a queue."""

    def __init__(self, library: Path, port: int) -> None:
        super().__init__(library, port)
        raft = self.raft
        for name in REPLIES:
            del raft.functions[name]
        # The callbacks ignore their arguments, so one fits all.
        self._nothing = ctypes.CFUNCTYPE(None)(lambda: None)
        nothing = ctypes.cast(self._nothing, ctypes.c_void_p).value
        size = ctypes.sizeof(StateMachineCallbacks)
        self._machine = StateMachineCallbacks(
            size, b"nothing", 1, None, nothing, nothing, nothing, nothing, None, None
        )
        self.handles["raft_state_machine"] = ctypes.addressof(self._machine)
        done = ctypes.CFUNCTYPE(None, ctypes.c_int32, ctypes.c_void_p, ctypes.c_void_p)
        self._done = done(lambda _status, answer, _data: raft.raft_value_free(answer))
        (own_port,) = free_ports(1)
        config = raft.made("raft_node_config_new", b"m", own_port)
        raft.ok("raft_node_config_set_peers", config, b"m=127.0.0.1:%d" % own_port)
        raft.ok("raft_node_config_set_ephemeral", config, True)
        raft.ok("raft_node_config_set_state_machine", config, self.handles["raft_state_machine"])
        self._own = {
            "raft_node *": raft.made("raft_node_open", config),
            "raft_client *": raft.client(own_port),
        }
        raft.raft_node_config_free(config)
        raft.ok("raft_node_start", self._own["raft_node *"])
        self.handles["raft_queue"] = raft.made("raft_client_queue", self.local)
        self._event = Event(size=ctypes.sizeof(Event))
        self.handles["raft_event"] = ctypes.addressof(self._event)
        self.handles["raft_lock"] = raft.made("raft_client_lock", self.local, b"released", 0, 0)
        raft.ok("raft_lock_release", self.handles["raft_lock"], 0)
        self.handles["raft_lease"] = self._lease()
        raft.ok("raft_lease_release", self.handles["raft_lease"], 0)
        self._range = KeyRange(ctypes.sizeof(KeyRange), b"there")
        self.handles["raft_range"] = ctypes.addressof(self._range)
        self.handles["raft_result"] = self._result()
        self._put_options = (ctypes.c_uint64 * 4)(32)
        self.handles["raft_put_options"] = ctypes.addressof(self._put_options)
        self._claim_options = (ctypes.c_uint64 * 3)(24)
        self.handles["raft_claim_options"] = ctypes.addressof(self._claim_options)
        self._inherited_job = self._job()
        self._pid = os.getpid()
        self._done_id = self._done_job()

    def _filled_queue(self, queue: bytes | None = None) -> bytes:
        queue = queue or os.urandom(8).hex().encode()
        self.raft.ok("raft_client_job_put", self._own["raft_client *"], queue, b"1", None, 30_000, None)
        return queue

    def _job(self, queue: bytes | None = None) -> int:
        client = self._own["raft_client *"]
        return self.raft.made("raft_client_job_claim", client, self._filled_queue(queue), None, 30_000)

    def _done_job(self) -> bytes:
        job = self._job(b"jobs")
        job_id = ctypes.string_at(self.raft.raft_job_id(job))
        self.raft.ok("raft_job_ack", job, None, b"1", 0, 0)
        self.raft.raft_job_free(job)
        return job_id

    def _result(self) -> int:
        return self.raft.made(
            "raft_client_list", self._own["raft_client *"], self.handles["raft_range"], 0, 30_000
        )

    def _lease(self) -> int:
        return self.raft.made("raft_client_lease", self._own["raft_client *"], 60_000, 30_000)

    def fresh(self, function: c_header.Function) -> int | None:
        if function.name == "raft_queue_free":
            return self.raft.made("raft_client_queue", self.local)
        if function.name == "raft_lock_free":
            return self.raft.made(
                "raft_client_lock", self._own["raft_client *"], os.urandom(8).hex().encode(), 0, 0
            )
        if function.name == "raft_lease_free":
            return self._lease()
        if function.name == "raft_result_free":
            return self._result()
        if function.name == "raft_job_free":
            return self._job()
        if function.name == "raft_job_info_free":
            return self.raft.made(
                "raft_client_job_info", self._own["raft_client *"], b"jobs", self._done_id, 0
            )
        if function.name == "raft_info_free":
            return self.raft.made("raft_client_info", self._own["raft_client *"], 30_000)
        return super().fresh(function)

    def good(self, function: c_header.Function, parameter: c_header.Parameter) -> Any:
        if parameter.type == "raft_done_callback":
            return ctypes.cast(self._done, ctypes.c_void_p).value
        if function.name in REQUESTS and parameter.type in self._own:
            return self._own[parameter.type]
        if function.name.startswith(("raft_job_", "raft_client_job_")) and not function.name.endswith(
            "_free"
        ):
            return self._good_for_job(function, parameter)
        if function.name in LOCKS and parameter.name == "ttl_ms":
            return 0
        if function.name == "raft_client_lease" and parameter.name == "ttl_ms":
            return 60_000
        if function.name == "raft_client_election_observe" and parameter.name == "timeout_ms":
            return 1
        if parameter.type == "raft_txn *":
            # A transaction keeps its first error.
            return self.raft.made("raft_txn_new")
        if function.name == "raft_queue_campaign" and parameter.name == "name":
            return os.urandom(8).hex().encode()
        return super().good(function, parameter)

    def _good_for_job(self, function: c_header.Function, parameter: c_header.Parameter) -> Any:
        if parameter.type.endswith("raft_job *"):
            return self._job() if os.getpid() == self._pid else self._inherited_job
        if function.name == "raft_client_job_claim" and parameter.name == "queue_name":
            return self._filled_queue() if os.getpid() == self._pid else b"jobs"
        own = {"client": self._own["raft_client *"], "job_id": self._done_id}
        if parameter.name == "txn":
            return self.raft.made("raft_txn_new")
        return own.get(parameter.name) or super().good(function, parameter)


def run_misuse(mode: str, timeout: float = 2 * TIMEOUT) -> str:
    """Runs one of the modes. After a crash, the last line of output names the case."""
    port = next(port for port in free_ports(40) if port % 2 == 0)
    command = [sys.executable, "-X", "faulthandler", __file__]
    done = subprocess.run(
        [*command, prefix().library, str(port), mode],
        capture_output=True,
        text=True,
        timeout=timeout,
        env={**os.environ, "PYTHONPATH": str(PYTHON_TESTS)},
        check=False,
    )
    last = "\n".join(done.stdout.splitlines()[-3:])
    assert done.returncode == 0, f"exit {done.returncode}, last:\n{last}\n{done.stderr[-4000:]}"
    return done.stdout


def test_every_function_of_the_header_has_a_row() -> None:
    names = [function.name for function in c_header.functions()]
    assert len(names) > 50
    assert set(names) == set(c_api_misuse.ROWS)


def test_no_comment_has_a_paragraph_about_pointers() -> None:
    assert not [function.name for function in c_header.functions() if "Pointers:" in function.comment]


def test_one_bad_argument_at_a_time() -> None:
    said = run_misuse("one-by-one")
    assert re.search(r"^1[5-9]\d\d cases, 1[6-9]\d functions$", said, re.MULTILINE), said[-200:]


@pytest.mark.long
def test_from_eight_threads() -> None:
    assert "8 threads, " in run_misuse("eight-threads")


@pytest.mark.full
def test_in_the_wrong_order() -> None:
    assert "in order" in run_misuse("wrong-order")


@pytest.mark.full
def test_after_a_fork() -> None:
    assert "forked" in run_misuse("fork")


if __name__ == "__main__":
    c_api_misuse.MODES[sys.argv[3]](StateMachineMisuseDriver(Path(sys.argv[1]), int(sys.argv[2])))
    # A callback during interpreter shutdown would abort the process.
    sys.stdout.flush()
    os._exit(0)
