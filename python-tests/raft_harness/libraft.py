"""ctypes bindings for libraft.so, with the types from its header. Needs only the standard library."""

import ctypes
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from raft_harness.c_header import Function, constants, functions

STATUS = constants("raft_status")
SINCE_NOW = 2**64 - 1
SCALARS: dict[str, Any] = {
    "raft_status": ctypes.c_int32,
    "raft_kind": ctypes.c_int32,
    "int": ctypes.c_int,
    "int32_t": ctypes.c_int32,
    "uint8_t": ctypes.c_uint8,
    "uint16_t": ctypes.c_uint16,
    "uint32_t": ctypes.c_uint32,
    "uint64_t": ctypes.c_uint64,
    "int64_t": ctypes.c_int64,
    "size_t": ctypes.c_size_t,
    "bool": ctypes.c_bool,
    "void": None,
}


class Event(ctypes.Structure):
    """raft_event."""

    _fields_ = (
        ("size", ctypes.c_size_t),
        ("user_data", ctypes.c_void_p),
        ("value", ctypes.c_void_p),
        ("revision", ctypes.c_uint64),
        ("status", ctypes.c_int32),
        ("more", ctypes.c_bool),
        ("is_leader", ctypes.c_bool),
        ("result", ctypes.c_void_p),
        ("lock", ctypes.c_void_p),
    )


class KeyRange(ctypes.Structure):
    """raft_range."""

    _fields_ = (
        ("size", ctypes.c_size_t),
        ("key", ctypes.c_char_p),
        ("prefix", ctypes.c_char_p),
        ("others", ctypes.c_uint64 * 5),
    )


def key_range(**fields: bytes) -> Any:
    """A pointer to a raft_range with a `key` or a `prefix`."""
    return ctypes.pointer(KeyRange(size=ctypes.sizeof(KeyRange), **fields))


def ctype(text: str) -> Any:
    """The ctypes type for a C type. Every pointer is a plain address."""
    is_address = text.endswith(("*", "_callback"))
    return ctypes.c_void_p if is_address else SCALARS[text]


class Library:
    """The functions of libraft, as attributes."""

    def __init__(self, path: Path) -> None:
        self._library = ctypes.CDLL(str(path))
        self.functions = {function.name: function for function in functions()}
        for function in self.functions.values():
            self._declare(function)

    def _declare(self, function: Function) -> None:
        symbol = getattr(self._library, function.name)
        symbol.restype = ctype(function.result)
        symbol.argtypes = [ctype(parameter.type) for parameter in function.parameters]

    def __getattr__(self, name: str) -> Callable[..., Any]:
        symbol: Callable[..., Any] = getattr(self._library, name)
        return symbol

    def ok(self, name: str, *arguments: Any) -> None:
        """Makes a call that must succeed."""
        status = getattr(self, name)(*arguments)
        assert status == STATUS["RAFT_OK"], f"{name}: {status} {self.message()}"

    def made(self, name: str, *arguments: Any) -> int:
        """Makes a call, and returns the value of its last parameter, an out-parameter."""
        place = ctypes.c_void_p()
        self.ok(name, *arguments, ctypes.addressof(place))
        assert place.value
        return place.value

    def message(self) -> str:
        """This thread's last error message."""
        text = ctypes.string_at(self.raft_last_error_message())
        return text.decode()

    def node(self, port: int, node_id: bytes = b"n", start: bool = True) -> int:
        """A single-node cluster in memory."""
        config = self.made("raft_node_config_new", node_id, port)
        self.ok("raft_node_config_set_peers", config, node_id + b"=127.0.0.1:%d" % port)
        self.ok("raft_node_config_set_ephemeral", config, True)
        # There is no other candidate, so the election timeout can be short.
        self.ok("raft_node_config_set_heartbeat_interval_ms", config, 10)
        self.ok("raft_node_config_set_election_timeout_ms", config, 20, 30)
        node = self.made("raft_node_open", config)
        self.raft_node_config_free(config)
        if start:
            self.ok("raft_node_start", node)
        return node

    @contextmanager
    def client_of(self, node: int) -> Iterator[int]:
        """A client that calls a node of this process."""
        client = self.made("raft_node_client", node)
        try:
            yield client
        finally:
            self.raft_client_free(client)

    def write(self, node: int, key: bytes, text: bytes) -> None:
        """Sets a key through a node of this process."""
        with self.client_of(node) as client:
            self.ok("raft_client_set_text", client, key, text, 60_000, None)

    def client(self, port: int) -> int:
        """A client of one endpoint."""
        config = self.made("raft_client_config_new")
        self.ok("raft_client_config_set_endpoints", config, b"127.0.0.1:%d" % port)
        client = self.made("raft_client_open", config)
        self.raft_client_config_free(config)
        return client
