"""The types of arguments and results."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Generic, Literal, Protocol, TypedDict, Union

from raft_py._generics import M, NamedTuple


class Dataclass(Protocol):
    """An instance of any dataclass."""

    __dataclass_fields__: ClassVar[dict[str, Any]]


class PydanticModel(Protocol):
    """An instance of any pydantic model."""

    def model_dump(self) -> Any:
        """Returns the fields."""


Value = Union[
    str,
    int,
    float,
    bool,
    None,
    list[Any],
    Mapping[str, Any],
    bytes,
    bytearray,
    memoryview,
    Dataclass,
    PydanticModel,
]
"""A value that can be stored. It comes back as it was set, but `bytearray` and `memoryview` come back as
`bytes`. Dataclasses and pydantic models are stored as JSON objects: `get(key, model=…)` converts them back.

`Mapping` allows `TypedDict`, which type checkers do not accept as a `dict`. The value itself must be a
`dict`.

Values that would come back differently raise BadRequestError: tuples, sets, enums and other subclasses,
dictionary keys that are not strings, NaN and infinity, and a dictionary `{"$base64": …}`, which represents
bytes. So do models whose fields would change, such as a `SecretStr`.
"""

Consistency = Union[Literal["linearizable"], Literal["stale"]]
"""`linearizable` reads see all writes that were acknowledged before. `stale` reads return at once what the
node has."""


@dataclass(frozen=True)
class Tls:
    """The TLS settings of a node or client. The files are in PEM format; `raft-server certs` makes them."""

    ca: str | os.PathLike[str]
    """The certificate authority that signed the members' certificates."""
    cert: str | os.PathLike[str] | None = None
    """This node's or client's certificate. Clients need one only if the nodes ask for it."""
    key: str | os.PathLike[str] | None = None
    """The private key of `cert`."""
    mode: str = "required"
    """For nodes: `required`, `optional` (TLS where the other side supports it) or `off`."""
    client_auth: bool = False
    """For nodes: refuse clients without a certificate."""
    members_by_host: bool = False
    """For nodes: also accept a member's certificate that names no node, if it covers the member's host."""
    common_name_auth: bool = False
    """For nodes: give a client the permissions of the token that is named like its certificate."""


class KeyValue(NamedTuple, Generic[M]):
    """A key with its value and metadata."""

    key: str
    value: M
    revision: int
    """The log index at which it was last set."""
    created: int
    """The log index at which it was created."""
    version: int
    """How often it was set since it was created."""
    lease: int | None = None
    """The ID of its lease."""


class FailedJob(KeyValue[M]):
    """The `KeyValue` of a job that has reached `max_attempts`."""

    error: str | None = None
    """The type and message of the exception that ended its last attempt. None if there was none, as after a
    crash."""

    @property
    def id(self) -> str:
        """The ID that `put` has returned."""
        return self.key.rpartition("/failed/")[2]

    def __repr__(self) -> str:
        return f"{super().__repr__()[:-1]}, error={self.error!r})"


class Item(NamedTuple, Generic[M]):
    """The value and revision of a key."""

    value: M
    revision: int
    """The log index at which the key was last set."""


@dataclass(frozen=True)
class JobInfo:
    """A job at one moment."""

    id: str
    """The ID that `put` has returned."""
    state: Literal["waiting", "delayed", "running", "failed", "done"]
    """A job is done if it was acknowledged with a result."""
    value: Any
    """The item that was put. None once the job is done."""
    attempt: int
    """How often it was claimed. 0 once it has failed or is done."""
    progress: Any
    """The last `Job.report` of the attempt that is running, or None."""
    result: Any
    """Its result if it is done, or else None."""
    error: str | None
    """As `FailedJob.error`."""


@dataclass(frozen=True)
class QueueCounts:
    """The number of a queue's jobs in each state."""

    waiting: int
    """Jobs that a consumer can claim now."""
    claimed: int
    """Jobs that a consumer has."""
    delayed: int
    """Jobs whose `delay` or `retry_delay` has not passed."""
    failed: int
    """Jobs that have reached `max_attempts`."""


@dataclass(frozen=True)
class Snapshot:
    """The result of taking a snapshot."""

    index: int
    """The log index of the state in the snapshot."""
    bytes: int
    """The size of the file."""
    took_ms: int
    """How long it took the leader, in milliseconds."""


class Member(TypedDict):
    """A member of the cluster."""

    node_id: str
    address: str
    role: Literal["voter", "learner", "leaving"]
    priority: int


class Members(TypedDict):
    """The members of the cluster: the document of `GET /api/members`."""

    configuration_index: int
    """The log index of the configuration, or 0 if the log contains none."""
    members: list[Member]


Role = Union[Literal["read"], Literal["write"], Literal["backup"], Literal["admin"]]
"""The permissions of an access token: read keys, also write them, or read them and get backups. `admin`
may also change the cluster."""


class Token(TypedDict):
    """An access token, without its secret."""

    name: str
    role: Role
    prefixes: list[str]
    """The key prefixes that it may access. Empty for all keys."""
    revision: int
    """The log index at which it was created."""


class Tokens(TypedDict):
    """The access tokens of a cluster: the document of `GET /api/tokens`."""

    required: bool
    """Whether nodes refuse requests without a token."""
    tokens: list[Token]


class Peer(TypedDict):
    """The progress of a member, as the leader sees it."""

    match_index: int
    next_index: int
    agreed_index: int
    last_contact_ms: int | None
    reachable: bool
    state: str


class RunningStateMachine(TypedDict):
    """The class that the cluster replicates."""

    name: str
    version: int
    """The version that the cluster runs."""
    latest_version: int
    """The latest version that this node has."""


class RunningObject(RunningStateMachine):
    """An object beside the store. Its version is 0 until all nodes have had it."""

    last_applied: int
    """The log index up to which this node's copy has applied its commands."""
    waiting: int
    """The number of committed commands that this node's copy has not applied yet."""


class ObjectReadiness(TypedDict):
    """How far a node's replica of an object is."""

    migration: Literal["due", "running", "failed", "done", "held"]
    """`held` while a member lacks this node's version of the class, or is not connected."""
    starting: bool
    """Whether it is replaying the log, or migrating before the first call."""


class Readiness(TypedDict):
    """How far a node is with what follows a start or a deployment."""

    complete: bool
    """Whether all of it has finished or failed."""
    cluster_version_raised: bool
    configuration_durable: bool
    objects: dict[str, ObjectReadiness]


class _Reason(TypedDict):
    code: str
    detail: str
    node_id: str | None
    advice: str


class Reason(_Reason, total=False):
    """One diagnosed problem. Its `detail` is the `subject`, followed by any `quoted_error` of an object."""

    subject: str
    quoted_error: str
    predicate: str
    is_refused: bool


class _Status(TypedDict):
    node_id: str
    state: Literal["leader", "follower", "candidate", "pre_candidate", "learner"]
    term: int
    leader_id: str | None
    leader_address: str | None
    voted_for: str | None
    commit_index: int
    last_applied: int
    applied_hash: str
    last_log_index: int
    last_log_term: int
    log_length: int
    snapshot_index: int
    first_log_index: int
    keys: int
    uptime_ms: int
    version: str
    level: int
    latest_level: int
    cluster_id: str | None
    members: list[Member]
    peers: dict[str, Peer]


class Status(_Status, total=False):
    """A node's view of itself and its cluster: the document of `GET /api/status`."""

    failed: str
    """Why the node has failed. Only present if it has."""
    state_machine: RunningStateMachine
    """Only present if the nodes have a `state_machine`."""
    objects: list[RunningObject]
    """That and all shared objects, in the order of their names. Not present if there are none."""
    diverged_index: int
    """A log index at which this node's state differs from that of the others. Only present if that is why
    it failed."""
    readiness: Readiness
    """How far the node is with what follows a start or a deployment."""
    problems: list[Reason]
    """The problems that `explain` lists. Absent if the node is healthy."""


class _Explanation(TypedDict):
    ok: bool
    summary: str
    reasons: list[Reason]


class Explanation(_Explanation, total=False):
    """Diagnosed problems with advice: the document of `GET /api/why`."""

    headline: str
