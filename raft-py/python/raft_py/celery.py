"""A broker and a result backend for Celery.

Importing this module registers the URL scheme `raft://` for both. The rest of the URL is the import path of a
node or client, as in `raft://state.node`, or endpoints.
"""

from celery.app.backends import BACKEND_ALIASES
from celery.worker.consumer.mingle import Mingle
from kombu.transport import TRANSPORT_ALIASES

from raft_py._adapters.celery.backend import RaftBackend
from raft_py._adapters.celery.transport import RaftTransport

__all__ = ["RaftBackend", "RaftTransport"]

TRANSPORT_ALIASES["raft"] = f"{__name__}:RaftTransport"
BACKEND_ALIASES["raft"] = f"{__name__}:RaftBackend"
# A starting worker then learns from the others which tasks are revoked.
Mingle.compatible_transports = {*Mingle.compatible_transports, RaftTransport.driver_type}
