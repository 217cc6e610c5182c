"""A broker, a result backend and a beat scheduler for Celery.

Importing this module registers the URL scheme `raft://`. The rest of the URL is the import path of a node or
client, as in `raft://state.node`, or endpoints.
"""

from celery.app.backends import BACKEND_ALIASES
from kombu.transport import TRANSPORT_ALIASES

from raft_py._adapters.celery.backend import RaftBackend
from raft_py._adapters.celery.scheduler import RaftScheduler
from raft_py._adapters.celery.tokens import mask_in_reports
from raft_py._adapters.celery.transport import RaftTransport
from raft_py._adapters.celery.worker import install_hooks

__all__ = ["RaftBackend", "RaftScheduler", "RaftTransport"]

TRANSPORT_ALIASES["raft"] = f"{__name__}:RaftTransport"
BACKEND_ALIASES["raft"] = f"{__name__}:RaftBackend"
install_hooks()
mask_in_reports()
