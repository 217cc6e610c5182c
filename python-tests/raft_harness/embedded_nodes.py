"""Nodes inside the test's process, through Python's API or C's, behind one interface."""

import ctypes
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from raft_py import RaftError, RaftNode
from raft_py._kv import requests

from raft_harness.c_header import constants
from raft_harness.cluster import Cluster, Node
from raft_harness.libraft import SINCE_NOW, Library, key_range
from raft_harness.process import build_directory
from raft_harness.waiting import TIMEOUT

LIBRARY = build_directory() / "libraft.so"
REQUEST_TIMEOUT_MS = 1000
# A busy host must not change the leader.
ELECTION_TIMEOUTS_MS = (1000, 2000)


class EmbeddedNode(Node):
    """Each call returns "ok" or the code of its error. The object `Echo` responds with `response`."""

    def __init__(self, cluster: Cluster, node_id: str, port: int) -> None:
        super().__init__(cluster, node_id, port)
        self.join: str | None = None
        self.response = "same"
        self.request_timeout_ms = REQUEST_TIMEOUT_MS
        self.max_cluster_version: int | None = None
        self.resources = ExitStack()
        self._is_started = False

    @property
    def running(self) -> bool:
        return self._is_started

    def start(self) -> "EmbeddedNode":
        self._open()
        self._is_started = True
        return self

    def kill(self) -> None:
        self._is_started = False
        self.http.close()
        self.resources.close()

    def _open(self) -> None:
        raise NotImplementedError


def _outcome(call: Callable[[], object]) -> str:
    try:
        call()
    except RaftError as error:
        return error.code
    return "ok"


class PythonEmbeddedNode(EmbeddedNode):
    def _open(self) -> None:
        host = self

        class Echo:
            def apply(self, _command: Any) -> str:
                return host.response

        self.node = RaftNode(
            self.node_id,
            self.port,
            peers=None if self.join else {node.node_id: node.address for node in self.cluster},
            join=[self.join] if self.join else None,
            data_dir=self.data,
            request_timeout=self.request_timeout_ms / 1000,
            election_timeout_min=ELECTION_TIMEOUTS_MS[0],
            election_timeout_max=ELECTION_TIMEOUTS_MS[1],
            max_cluster_version=self.max_cluster_version,
            state_machine=Echo(),
        ).start()
        self.resources.callback(self.node.stop)

    def propose(self) -> str:
        return _outcome(lambda: self.node.propose("echo"))

    def read(self, consistency: Any) -> str:
        return _outcome(lambda: self.node.get("k", consistency=consistency))

    def write(self) -> str:
        return _outcome(lambda: self.node.set("other", 1))

    def keep_alive(self, lease: int) -> str:
        request = requests.Request("POST", f"/api/leases/{lease}/keep", "", bool)
        return _outcome(lambda: self.node._send(request, None))

    def is_ok(self) -> bool:
        return self.node.explain()["ok"]

    def watch(self) -> str:
        def begin() -> None:
            self._watch = self.resources.enter_context(self.node.watch("quiet"))

        return _outcome(begin)

    def next_change(self) -> str:
        return _outcome(lambda: next(self._watch))


class _Command(ctypes.Structure):
    _fields_ = (
        ("index", ctypes.c_uint64),
        ("data", ctypes.c_void_p),
        ("size", ctypes.c_size_t),
        ("reply", ctypes.c_void_p),
    )


_Apply = ctypes.CFUNCTYPE(None, ctypes.c_void_p, ctypes.POINTER(_Command), ctypes.c_size_t)
_Ignore = ctypes.CFUNCTYPE(None)


class _StateMachine(ctypes.Structure):
    _fields_ = (
        ("size", ctypes.c_size_t),
        ("name", ctypes.c_char_p),
        ("version", ctypes.c_uint32),
        ("user_data", ctypes.c_void_p),
        ("apply", _Apply),
        ("query", _Ignore),
        ("snapshot", _Ignore),
        ("restore", _Ignore),
        ("optional", ctypes.c_void_p * 6),
    )


class CEmbeddedNode(EmbeddedNode):
    def _open(self) -> None:
        raft = self.raft = Library(LIBRARY)
        ignore = _Ignore(lambda: None)
        size = ctypes.sizeof(_StateMachine)
        self._machine = _StateMachine(size, b"Echo", 1, None, _Apply(self._apply), ignore, ignore, ignore)
        config = raft.made("raft_node_config_new", self.node_id.encode(), self.port)
        members = "raft_node_config_set_join" if self.join else "raft_node_config_set_peers"
        raft.ok(members, config, (self.join or self.cluster.peers).encode())
        raft.ok("raft_node_config_set_data_dir", config, bytes(self.data))
        raft.ok("raft_node_config_set_request_timeout_ms", config, self.request_timeout_ms)
        raft.ok("raft_node_config_set_election_timeout_ms", config, *ELECTION_TIMEOUTS_MS)
        if self.max_cluster_version:
            raft.ok("raft_node_config_set", config, b"max_cluster_version", b"%d" % self.max_cluster_version)
        raft.ok("raft_node_config_set_state_machine", config, ctypes.addressof(self._machine))
        self.node = raft.made("raft_node_open", config)
        raft.raft_node_config_free(config)
        self.resources.callback(raft.raft_node_free, self.node)
        self.local = self.resources.enter_context(raft.client_of(self.node))
        raft.ok("raft_node_start", self.node)

    def _apply(self, _user_data: int, commands: Any, count: int) -> None:
        for command in commands[:count]:
            self.raft.ok("raft_reply_write", command.reply, self.response.encode(), len(self.response))

    def _code(self, status: int) -> str:
        return ctypes.string_at(self.raft.raft_status_name(status)).decode()

    def _out(self, free: str) -> Any:
        """Returns an out-parameter, whose result is freed with the node."""
        self._result = ctypes.c_void_p()
        self.resources.callback(getattr(self.raft, free), self._result)
        return ctypes.byref(self._result)

    def propose(self) -> str:
        return self._code(self.raft.raft_client_propose(self.local, b"e", 1, 0, self._out("raft_value_free")))

    def read(self, consistency: str) -> str:
        number = constants("raft_consistency")[f"RAFT_CONSISTENCY_{consistency.upper()}"]
        return self._code(
            self.raft.raft_client_get(self.local, b"k", number, 0, self._out("raft_value_free"))
        )

    def write(self) -> str:
        return self._code(self.raft.raft_client_set_text(self.local, b"other", b"1", 0, None))

    def keep_alive(self, lease: int) -> str:
        return self._code(self.raft.raft_client_lease_keep(self.local, lease, 0))

    def is_ok(self) -> bool:
        self.raft.ok("raft_client_explain", self.local, 0, self._out("raft_string_free"))
        return b'"ok":true' in ctypes.string_at(self._result)

    def watch(self) -> str:
        place = self._out("raft_watch_free")
        self._watch = self._result
        return self._code(
            self.raft.raft_client_watch_range(self.local, key_range(prefix=b"quiet"), SINCE_NOW, 0, place)
        )

    def next_change(self) -> str:
        return self._code(
            self.raft.raft_watch_next_changes(self._watch, 1000 * TIMEOUT, self._out("raft_result_free"))
        )
