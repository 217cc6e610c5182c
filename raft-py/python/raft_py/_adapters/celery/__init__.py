"""The broker and the result backend of `raft_py.celery`."""
