"""Calls every function of raft.h with invalid arguments. It runs as a subprocess, to detect crashes:

    python -m raft_harness.c_api_misuse LIBRARY PORT one-by-one|eight-threads|wrong-order|fork

`ROWS` has the expected results of each function. Each case is printed before it runs. A function without a
row fails the run, so that a new function cannot be forgotten.
"""

import ctypes
import mmap
import os
import random
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice, product
from pathlib import Path
from typing import Any

from raft_harness.c_header import Function, Parameter
from raft_harness.libraft import SINCE_NOW, STATUS, Library, key_range
from raft_harness.ports import free_ports

OK, NULL = STATUS["RAFT_OK"], STATUS["RAFT_NULL_ARGUMENT"]
UTF8, BAD, CONFIG = STATUS["RAFT_INVALID_UTF8"], STATUS["RAFT_BAD_REQUEST"], STATUS["RAFT_CONFIG"]
LARGE, DOWN = STATUS["RAFT_TOO_LARGE"], STATUS["RAFT_SHUTTING_DOWN"]
CONFLICT, NO_LEASE = STATUS["RAFT_CONFLICT"], STATUS["RAFT_LEASE_NOT_FOUND"]
PANIC, FORKED = STATUS["RAFT_PANIC"], STATUS["RAFT_FORKED"]

GARBAGE = 0xA5A5_A5A5_A5A5_A5A5
WILD = 1  # not NULL, but an invalid address
HUGE = [2**64 - 1, 2**63, 2**63 - 1, 2**32, 8 * 2**20 + 1]
MAXIMA = {
    "uint8_t": 2**8 - 1,
    "uint16_t": 2**16 - 1,
    "uint32_t": 2**32 - 1,
    "uint64_t": 2**64 - 1,
    "int32_t": 2**31 - 1,
    "int64_t": 2**63 - 1,
    "size_t": 2**64 - 1,
}
NOT_UTF8 = b"caf\xe9"
TOO_LONG = b"a" * (2**24 + 1)


@dataclass(frozen=True)
class Expectation:
    """A function's expected statuses for valid arguments and for invalid strings."""

    good: int = OK
    # The result for NULL, if it is no status.
    for_null: int = 0
    optional: frozenset[str] = frozenset()
    empty: dict[str, int] = field(default_factory=dict)
    too_long: dict[str, int] = field(default_factory=dict)
    not_utf8: dict[str, int] = field(default_factory=dict)


def _setter(text: str = "", empty: int = OK) -> Expectation:
    return (
        Expectation(empty={text: empty}, too_long={text: BAD}, not_utf8={text: UTF8})
        if text
        else Expectation()
    )


def _write(text: str = "", empty: int = OK) -> Expectation:
    texts = {text} - {""}
    return Expectation(
        optional=frozenset({"revision", "data", "deleted", "options", "value", "found", "remaining_ms"}),
        empty={"key": BAD, **dict.fromkeys(texts, empty)},
        too_long={"key": BAD, **dict.fromkeys(texts, LARGE)},
        not_utf8=dict.fromkeys({"key", *texts}, UTF8),
    )


def _read(text: str, empty: int = OK) -> Expectation:
    return Expectation(empty={text: empty}, too_long={text: BAD}, not_utf8={text: UTF8})


_STORE = {
    "set": _write(),
    "set_text": _write("text"),
    "set_json": _write("json", BAD),
    "set_with": _write(),
    "set_text_with": _write("text"),
    "set_json_with": _write("json", BAD),
    "delete_with": _write(),
    "increment": _write(),
    "txn": Expectation(empty={"json": BAD}, too_long={"json": LARGE}, not_utf8={"json": UTF8}),
    "lease_grant": Expectation(),
    # These get a lease that does not exist.
    "lease_keep": Expectation(good=NO_LEASE),
    "lease_revoke": Expectation(good=NO_LEASE, optional=frozenset({"count"})),
    "get": _read("key", empty=BAD),
    "delete": _write(),
    "status": Expectation(),
    "explain": Expectation(),
    "transfer": Expectation(
        optional=frozenset({"node_id", "leader"}),
        empty={"node_id": BAD},
        too_long={"node_id": BAD},
        not_utf8={"node_id": UTF8},
    ),
    "members": Expectation(),
    # These get the only member.
    "add_member": Expectation(
        good=CONFLICT,
        empty={"node_id": BAD, "address": BAD},
        too_long={"node_id": BAD, "address": BAD},
        not_utf8={"node_id": UTF8, "address": UTF8},
    ),
    "promote_member": Expectation(
        empty={"node_id": BAD}, too_long={"node_id": BAD}, not_utf8={"node_id": UTF8}
    ),
    "replace_member": Expectation(
        good=CONFLICT,
        empty={"old_id": BAD, "node_id": BAD, "address": BAD},
        too_long={"old_id": BAD, "node_id": BAD, "address": BAD},
        not_utf8={"old_id": UTF8, "node_id": UTF8, "address": UTF8},
    ),
    "set_priority": Expectation(
        empty={"node_id": BAD}, too_long={"node_id": BAD}, not_utf8={"node_id": UTF8}
    ),
    "snapshot": Expectation(optional=frozenset({"index", "bytes", "took_ms"})),
    "remove_member": Expectation(
        good=CONFLICT, empty={"node_id": BAD}, too_long={"node_id": BAD}, not_utf8={"node_id": UTF8}
    ),
}
_FILES = ("ca_path", "cert_path", "key_path")
ROWS: dict[str, Expectation] = {
    "raft_version": Expectation(),
    "raft_abi_version": Expectation(),
    "raft_version_number": Expectation(),
    "raft_status_name": Expectation(),
    "raft_status_maybe_happened": Expectation(),
    "raft_status_is_retryable": Expectation(),
    "raft_last_error_message": Expectation(),
    "raft_node_config_new": _setter("node_id", CONFIG),
    "raft_node_config_set": Expectation(
        empty={"name": CONFIG, "value": CONFIG},
        too_long={"name": BAD, "value": BAD},
        not_utf8={"name": UTF8, "value": UTF8},
    ),
    "raft_node_config_set_peers": _setter("peers", CONFIG),
    "raft_node_config_set_join": _setter("endpoints", CONFIG),
    "raft_node_config_set_host": _setter("host"),
    "raft_node_config_set_advertise": _setter("address"),
    "raft_node_config_set_data_dir": Expectation(
        empty={"path": BAD}, too_long={"path": BAD}, not_utf8={"path": OK}
    ),
    "raft_node_config_set_ephemeral": Expectation(),
    "raft_node_config_set_election_timeout_ms": Expectation(),
    "raft_node_config_set_heartbeat_interval_ms": Expectation(),
    "raft_node_config_set_insecure": Expectation(),
    "raft_node_config_set_token_file": Expectation(
        empty={"mode": BAD, "path": BAD},
        too_long={"mode": BAD, "path": BAD},
        not_utf8={"mode": UTF8, "path": OK},
    ),
    "raft_node_config_set_tls": Expectation(
        empty=dict.fromkeys(("mode", *_FILES), BAD),
        too_long=dict.fromkeys(("mode", *_FILES), BAD),
        not_utf8={"mode": UTF8, **dict.fromkeys(_FILES, OK)},
    ),
    "raft_node_config_set_tls_client_auth": Expectation(),
    "raft_node_config_set_max_value_bytes": Expectation(),
    "raft_node_config_set_request_timeout_ms": Expectation(),
    "raft_node_config_set_io_threads": Expectation(),
    "raft_node_config_set_record_mib": Expectation(),
    "raft_node_config_set_snapshot_mib": Expectation(),
    "raft_node_config_free": Expectation(),
    "raft_node_open": Expectation(),
    "raft_node_start": Expectation(),
    "raft_node_stop": Expectation(),
    "raft_node_free": Expectation(),
    **{f"raft_client_{name}": _write() for name in ("increment_with_ttl", "ttl", "set_ttl")},
    "raft_client_config_new": Expectation(),
    "raft_client_config_set_endpoints": _setter("endpoints"),
    "raft_client_config_set_timeout_ms": Expectation(),
    "raft_client_config_set_consistency": Expectation(),
    "raft_client_config_set_tls": Expectation(
        empty=dict.fromkeys(_FILES, BAD),
        too_long=dict.fromkeys(_FILES, BAD),
        not_utf8=dict.fromkeys(_FILES, OK),
    ),
    "raft_client_config_set_token": _setter("token", BAD),
    "raft_client_config_free": Expectation(),
    "raft_client_open": Expectation(),
    "raft_client_stop": Expectation(),
    "raft_client_free": Expectation(),
    **{f"raft_client_{name}": row for name, row in _STORE.items()},
    # These get a stopped node.
    "raft_watch_next_changes": Expectation(good=DOWN),
    "raft_watch_stop": Expectation(),
    "raft_watch_free": Expectation(),
    "raft_value_kind": Expectation(),
    "raft_value_data": Expectation(),
    "raft_value_size": Expectation(),
    "raft_value_json": Expectation(),
    "raft_value_revision": Expectation(),
    "raft_value_free": Expectation(),
    "raft_string_free": Expectation(),
    "raft_set_log_callback": Expectation(optional=frozenset({"user_data"})),
}

GOOD_TEXTS = {
    "node_id": b"n",
    "old_id": b"n",
    "name": b"max_keys",
    "value": b"1000",
    "peers": b"n=127.0.0.1:1",
    "host": b"127.0.0.1",
    "address": b"127.0.0.1:1",
    "path": b"some/where",
    "mode": b"required",
    "ca_path": b"ca.crt",
    "cert_path": b"a.crt",
    "key_path": b"a.key",
    "endpoints": b"127.0.0.1:1",
    "token": b"a-token",
    "key": b"a key",
    "text": b"a text",
    "json": b'{"a": 1}',
}


class WriteOptions(ctypes.Structure):
    """raft_write_options."""

    _fields_ = (
        ("size", ctypes.c_size_t),
        ("condition", ctypes.c_uint32),
        ("revision", ctypes.c_uint64),
        ("value", ctypes.c_char_p),
        ("ttl_ms", ctypes.c_uint64),
        ("lease", ctypes.c_uint64),
    )


class OutParameter:
    """An out-parameter, initialised with garbage."""

    def __init__(self, type_name: str) -> None:
        self.type = type_name
        self.place = ctypes.c_uint64(GARBAGE)

    @property
    def address(self) -> int:
        return ctypes.addressof(self.place)

    def value(self) -> int:
        """Its value, read with the width of its type."""
        return self.place.value & 0xFF if self.type == "bool *" else self.place.value


class MisuseDriver:
    """A node, a client, and one handle of each kind, to use as arguments."""

    def __init__(self, library: Path, port: int) -> None:
        self.raft, self.port = Library(library), port
        raft = self.raft
        missing = set(raft.functions) ^ set(ROWS)
        assert not missing, f"raft.h and ROWS differ in: {', '.join(sorted(missing))}"
        self.node = raft.node(port)
        self.client = raft.client(port)
        self.local = raft.made("raft_node_client", self.node)
        raft.write(self.node, b"there", b"v")
        self._options = WriteOptions(size=ctypes.sizeof(WriteOptions))
        self.handles = {
            "raft_write_options": ctypes.addressof(self._options),
            "raft_node": self.node,
            "raft_client": self.client,
            "raft_value": raft.made("raft_client_get", self.local, b"there", 0, 0),
            "raft_node_config": self.config("raft_node_config"),
            "raft_client_config": self.config("raft_client_config"),
        }
        self.handles["raft_watch"] = self._ended_watch()
        self.unterminated = _unterminated(1 << 25)

    def _ended_watch(self) -> int:
        """A watch that has ended, so that calls on it do not block."""
        node = self.raft.node(free_ports(1)[0])
        with self.raft.client_of(node) as local:
            watch = self.raft.made("raft_client_watch_range", local, key_range(prefix=b""), SINCE_NOW, 30_000)
        self.raft.ok("raft_node_stop", node, 30_000)
        self.raft.raft_node_free(node)
        return watch

    def config(self, kind: str) -> int:
        """A configuration with the defaults."""
        if kind == "raft_client_config":
            return self.raft.made("raft_client_config_new")
        return self.raft.made("raft_node_config_new", b"node_0", 12000)

    def fresh(self, function: Function) -> int | None:
        """A new handle for a function that frees it."""
        raft, kind = self.raft, function.parameters[0].type.removesuffix(" *")
        if kind in ("raft_node_config", "raft_client_config"):
            return self.config(kind)
        if kind == "raft_node":
            return raft.made("raft_node_open", self.handles["raft_node_config"])
        if kind == "raft_client":
            return raft.made("raft_client_open", self.handles["raft_client_config"])
        # NULL if another thread has just stopped the node.
        place = ctypes.c_void_p()
        address = ctypes.addressof(place)
        if kind == "raft_value":
            raft.raft_client_get(self.local, b"there", 2, 0, address)
        elif kind == "raft_watch":
            raft.raft_client_watch_range(self.local, key_range(prefix=b""), SINCE_NOW, 0, address)
        else:
            assert kind == "char", function
            raft.raft_client_status(self.local, 0, address)
        return place.value

    def good(self, function: Function, parameter: Parameter) -> Any:
        """A valid argument."""
        if function.name.endswith("_free"):
            return self.fresh(function)
        kind = parameter.type.removeprefix("const ").removesuffix(" *")
        if parameter.type.endswith("**") or parameter.type in ("bool *", "uint64_t *", "int64_t *"):
            return OutParameter(parameter.type)
        if kind in ("raft_node_config", "raft_client_config"):
            # A new one, so that an invalid value set by one call does not affect the next.
            return self.handles[kind] if function.name.endswith("_open") else self.config(kind)
        if kind in self.handles:
            return self.handles[kind]
        if parameter.type == "const char *":
            texts = {"get": b"there", "increment": function.name.encode(), "txn": b"{}"}
            texts["ttl"] = b"expires"
            return texts.get(function.name.rpartition("_")[2]) or GOOD_TEXTS[parameter.name]
        if parameter.type == "const void *":
            return b"some bytes"
        if parameter.type in ("raft_log_callback", "void *"):
            return None
        defaults = {"size": 10, "port": 1, "timeout_ms": 0, "consistency": 0}
        return defaults.get(parameter.name, 1)

    def arguments(self, function: Function) -> list[Any]:
        return [self.good(function, parameter) for parameter in function.parameters]

    def call(self, function: Function, arguments: list[Any]) -> Any:
        """Calls the function, frees its results, and checks that a failure left a safe state."""
        plain = [
            argument.address if isinstance(argument, OutParameter) else argument for argument in arguments
        ]
        answer = getattr(self.raft, function.name)(*plain)
        if function.result == "raft_status":
            assert answer in STATUS.values(), f"{answer} is no status"
            assert answer != PANIC, self.raft.message()
            if answer != OK:
                assert self.raft.message(), "a failure without a message"
        for slot in arguments:
            if isinstance(slot, OutParameter):
                self._free_results(slot, answer)
        return answer

    def _free_results(self, slot: OutParameter, answer: int) -> None:
        value = slot.value()
        if answer != OK:
            assert value == 0, f"left {value:#x} in an out-parameter"
        elif slot.type.endswith("**"):
            assert value not in (0, GARBAGE), "nothing was handed out"
            kind = slot.type.removesuffix(" **")
            free = "raft_string_free" if kind == "char" else f"{kind}_free"
            getattr(self.raft, free)(value)


def _unterminated(size: int) -> int:
    """The address of a string that is followed by a guard page instead of a NUL."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.mmap.restype = ctypes.c_void_p
    libc.mmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t, *[ctypes.c_int] * 3, ctypes.c_long]
    libc.mprotect.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int]
    flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS
    start = libc.mmap(None, size + mmap.PAGESIZE, mmap.PROT_READ | mmap.PROT_WRITE, flags, -1, 0)
    assert start not in (None, 2**64 - 1)
    ctypes.memset(start, ord("a"), size)
    assert libc.mprotect(start + size, mmap.PAGESIZE, 0) == 0
    return int(start)


Case = tuple[str, list[Any], int | None]


def cases(abuse: MisuseDriver, function: Function) -> Iterator[Case]:
    """The name, arguments and expected status of each case. None accepts anything but a crash."""
    row = ROWS[function.name]
    status = function.result == "raft_status"
    yield "as it should be", abuse.arguments(function), row.good if status else None
    pointers = [n for n, p in enumerate(function.parameters) if p.type.endswith("*")]
    if pointers:
        arguments = abuse.arguments(function) if not function.name.endswith("_free") else [None]
        for n in pointers:
            arguments[n] = None
        needed = {function.parameters[n].name for n in pointers} - row.optional
        yield "all NULL", arguments, NULL if status and needed else row.for_null
    for n, parameter in enumerate(function.parameters):
        if parameter.type.endswith("*") and not function.name.endswith("_free"):
            arguments = abuse.arguments(function)
            arguments[n] = None
            required = status and parameter.name not in row.optional
            yield f"{parameter.name} is NULL", arguments, NULL if required else None
        if parameter.type == "const char *":
            yield from _texts(abuse, function, n, row)
        if parameter.type in MAXIMA:
            yield from _numbers(abuse, function, n)


def _texts(abuse: MisuseDriver, function: Function, n: int, row: Expectation) -> Iterator[Case]:
    name = function.parameters[n].name
    for what, text, wanted in [
        ("empty", b"", row.empty[name]),
        ("not UTF-8", NOT_UTF8, row.not_utf8[name]),
        ("too long", TOO_LONG, row.too_long[name]),
        ("without an end", abuse.unterminated, row.too_long[name]),
    ]:
        arguments = abuse.arguments(function)
        arguments[n] = text
        yield f"{name} is {what}", arguments, wanted


def _numbers(abuse: MisuseDriver, function: Function, n: int) -> Iterator[Case]:
    parameter = function.parameters[n]
    is_size = parameter.name == "size"
    numbers = HUGE if is_size else [0, MAXIMA[parameter.type]]
    for number in numbers:
        arguments = abuse.arguments(function)
        arguments[n] = number
        wanted = None
        if is_size:
            arguments[n - 1], wanted = WILD, LARGE
        if parameter.name == "consistency" and number:
            wanted = BAD
        yield f"{parameter.name} is {number}", arguments, wanted
    if is_size:
        arguments = abuse.arguments(function)
        arguments[n - 1 : n + 1] = [WILD, 0]
        yield "no bytes, wherever they are", arguments, OK
        arguments = abuse.arguments(function)
        arguments[n - 1 : n + 1] = [None, 1]
        yield "a byte at NULL", arguments, NULL


def _print_case(text: str) -> None:
    print(text, flush=True)


def one_by_one(abuse: MisuseDriver) -> None:
    """Every case of every function. The store's functions also get a node's own client."""
    last = ["raft_node_stop", "raft_client_stop", "raft_watch_stop"]
    order = sorted(abuse.raft.functions.values(), key=lambda function: function.name in last)
    of_store = [function for function in order if function.name.removeprefix("raft_client_") in _STORE]
    count = 0
    for client, function in [*product([abuse.local], of_store), *product([abuse.client], order)]:
        abuse.handles["raft_client"] = client
        for name, arguments, wanted in cases(abuse, function):
            _print_case(f"{function.name}: {name}")
            if function.name == "raft_node_stop":
                abuse.raft.raft_node_start(abuse.node)
            answer = abuse.call(function, arguments)
            if wanted is not None:
                assert (answer or 0) == wanted, f"answered {answer}, not {wanted}: {abuse.raft.message()}"
            count += 1
    _print_case(f"{count} cases, {len(order)} functions")


def eight_threads(abuse: MisuseDriver) -> None:
    """Each thread runs half of the cases on a shared node and client, which stop and start meanwhile."""
    # A client cannot be restarted.
    functions = [f for f in abuse.raft.functions.values() if f.name != "raft_client_stop"]
    plan = [(function, case) for function in functions for case in _count(abuse, function)]
    failures: list[str] = []
    lines: list[int] = []
    kind = ctypes.CFUNCTYPE(None, ctypes.c_int32, ctypes.c_char_p, ctypes.c_char_p, ctypes.c_void_p)
    log = kind(lambda level, _target, _message, _data: lines.append(level))
    trace = 5

    def work(seed: int) -> None:
        draw = random.Random(seed)
        for number, (function, n) in enumerate(draw.sample(plan, len(plan) // 2)):
            try:
                if number % 20 == 0:
                    address = ctypes.cast(log, ctypes.c_void_p).value
                    abuse.raft.ok("raft_set_log_callback", address, None, trace)
                _, arguments, _ = next(islice(cases(abuse, function), n, None))
                abuse.call(function, _short(function, arguments))
            except Exception as error:
                failures.append(f"{function.name}, case {n}: {error!r}")

    threads = [threading.Thread(target=work, args=(seed,)) for seed in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    abuse.raft.ok("raft_set_log_callback", None, None, 0)
    assert not failures, failures
    assert {1, 2, 3, 4, 5}.issuperset(lines), "levels"
    assert lines, "what was logged was handed over"
    _print_case(f"8 threads, {len(plan) // 2} cases each")


def _count(abuse: MisuseDriver, function: Function) -> range:
    return range(sum(1 for _ in cases(abuse, function)))


def _short(function: Function, arguments: list[Any]) -> list[Any]:
    """Sets a short timeout, so that calls on a stopping node return soon."""
    names = [parameter.name for parameter in function.parameters]
    if "timeout_ms" in names and function.name != "raft_node_stop":
        arguments[names.index("timeout_ms")] = 300
    return arguments


def wrong_order(abuse: MisuseDriver) -> None:
    """Calls functions too early, too late or twice."""
    raft, node = abuse.raft, abuse.node
    raft.ok("raft_node_start", node)
    raft.write(node, b"started", b"twice")
    ours = [f for f in raft.functions.values() if f.name.removeprefix("raft_client_") in _STORE]
    assert len(ours) == len(_STORE)
    never_started = raft.node(abuse.port, start=False)
    raft.ok("raft_node_stop", never_started, 0)
    raft.ok("raft_node_stop", node, 0)
    raft.ok("raft_node_stop", node, 0)
    for stopped in (never_started, node):
        abuse.handles["raft_client"] = raft.made("raft_node_client", stopped)
        for function in ours:
            _print_case(f"{function.name}: not running")
            assert abuse.call(function, abuse.arguments(function)) == DOWN
    raft.ok("raft_node_start", never_started)
    raft.write(never_started, b"k", b"v")
    assert raft.raft_node_start(node) == STATUS["RAFT_LISTEN"], "the port is taken"
    assert str(abuse.port) in raft.message()
    raft.raft_node_free(never_started)
    raft.ok("raft_node_start", node)
    raft.write(node, b"k", b"v")
    raft.raft_node_free(node)
    _print_case("in order")


def fork(abuse: MisuseDriver) -> None:
    """Inherited handles return an error in a forked child. Its new handles and the parent's still work."""
    child = os.fork()
    if child == 0:
        code = 1
        try:
            _in_the_child(abuse)
            code = 0
        except BaseException as error:
            _print_case(f"in the child: {error!r}")
        os._exit(code)
    _, status = os.waitpid(child, 0)
    assert status == 0, f"the child ended with {status}"
    abuse.raft.write(abuse.node, b"parent", b"v")
    abuse.raft.ok("raft_client_set_text", abuse.client, b"parent", b"v", 30_000, None)
    abuse.raft.raft_client_free(abuse.client)
    abuse.raft.raft_node_free(abuse.node)
    _print_case("forked")


def _in_the_child(abuse: MisuseDriver) -> None:
    raft = abuse.raft
    for client, function in product([abuse.local, abuse.client], raft.functions.values()):
        abuse.handles["raft_client"] = client
        kinds = [p.type for p in function.parameters[:1]]
        is_bound = kinds in (["raft_node *"], ["raft_client *"], ["raft_queue *"], ["raft_job *"])
        if function.result == "raft_status" and is_bound:
            _print_case(f"{function.name}: in a child")
            assert abuse.call(function, abuse.arguments(function)) == FORKED, function.name
            assert "forked" in raft.message()
    raft.raft_node_free(abuse.node)
    raft.raft_client_free(abuse.client)
    own = raft.client(abuse.port)
    raft.ok("raft_client_set_text", own, b"child", b"v", 30_000, None)
    raft.raft_client_free(own)
    node = raft.node(abuse.port + 1)
    raft.write(node, b"child", b"v")
    raft.raft_node_free(node)


MODES = {"one-by-one": one_by_one, "eight-threads": eight_threads, "wrong-order": wrong_order, "fork": fork}

if __name__ == "__main__":
    MODES[sys.argv[3]](MisuseDriver(Path(sys.argv[1]), int(sys.argv[2])))
