"""Valid peer protocol messages from node_1 to node_0."""

STREAM = {
    "connection": "upgrade",
    "upgrade": "raft",
    "raft-version": "3",
    "raft-node": "node_1",
    "raft-to": "node_0",
    "raft-incarnation": "1",
    "raft-level": "10",
}
VOTE = {"term": 0, "candidate_id": "node_1", "last_log_index": 0, "last_log_term": 0}
APPEND = {
    "term": 0,
    "leader_id": "node_1",
    "prev_log_index": 0,
    "prev_log_term": 0,
    "entries": [],
    "leader_commit": 0,
}
