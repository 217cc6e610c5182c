"""The blocking client."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from types import TracebackType
from typing import TYPE_CHECKING

from raft_py._kv.common_api import Calls, blocking
from raft_py._kv.store import Store
from raft_py._node.client_backend import ClientBackend, create_client
from raft_py._types import Consistency, Tls

if TYPE_CHECKING:
    from typing_extensions import Self


class RaftClient(Store):
    """A client of a cluster. If a node fails, calls use another one.

    >>> from raft_py import RaftClient, RaftNode
    >>> with RaftNode("solo", 12000, peers={"solo": "127.0.0.1:12000"}, ephemeral=True) as node:
    ...     with RaftClient(["127.0.0.1:12000"], timeout=10) as client:
    ...         _ = client.set("config/limits", {"cpu": 2, "rate": 0.5})
    ...         client.get("config/limits")
    ...         client.keys("config/")
    ...         client.delete("config/limits"), client.delete("config/limits")
    {'cpu': 2, 'rate': 0.5}
    ['config/limits']
    (True, False)
    """

    _backend: ClientBackend

    def __init__(
        self,
        endpoints: Iterable[str] | None = None,
        *,
        timeout: float = 5.0,
        consistency: Consistency = "linearizable",
        state_machine: object | None = None,
        shared: Mapping[str, object] | None = None,
        tls: Tls | None = None,
        token: str | None = None,
    ) -> None:
        """Creates a client. It connects when it is first used. In a forked child, it connects anew.

        Args:
            endpoints: `HOST:PORT` of nodes. Some of them may be down. By default, the variable
                `RAFT_ENDPOINTS` lists them, with commas; without it, they are 127.0.0.1:12000 to 12002.
                `https://TOKEN@HOST:PORT` has the token, too.
            timeout: the timeout of a call in seconds.
            consistency: the default read consistency.
            state_machine: the cluster's state machine. An instance becomes a proxy, whose methods and
                properties run in the cluster. With the class alone, `propose` and `query` know its
                exceptions, dataclasses and enums.
            shared: the same for the cluster's shared objects, by name.
            tls: the TLS settings for all endpoints except those with `http://`. By default, the variables
                `RAFT_TLS_CA`, `RAFT_TLS_CERT` and `RAFT_TLS_KEY` have the paths.
            token: the access token. By default, it is in the variable `RAFT_TOKEN`, or in the file that
                `RAFT_TOKEN_FILE` names.

        Raises:
            BadRequestError: an argument is invalid.
        """
        self._backend = create_client(endpoints, timeout, consistency, state_machine, shared, tls, token)

    tokens = blocking(Calls.tokens)
    add_token = blocking(Calls.add_token)
    revoke_token = blocking(Calls.revoke_token)

    @property
    def endpoints(self) -> list[str]:
        """The endpoints, as `HOST:PORT`."""
        return self._backend.native.endpoints

    def close(self) -> None:
        """Releases this client's locks, elections and leases, and closes all connections. If the cluster is
        unavailable, this takes up to 2 seconds, and the leases expire. Waiting and later calls raise
        NotRunningError. Closing twice does nothing."""
        self._backend.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<RaftClient of {', '.join(self.endpoints)}>"
