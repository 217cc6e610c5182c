"""Wipes and membership changes for the chaos test. One member at a time is without its data or its vote."""

from collections.abc import Callable

from raft_harness.cluster import Node
from raft_harness.http import Unreachable
from raft_harness.namespaces import NamespaceCluster, NamespaceNode
from raft_harness.waiting import eventually


def _retry(attempt: Callable[[], bool], what: str) -> None:
    def reached() -> bool:
        try:
            return attempt()
        except Unreachable:
            return False

    eventually(reached, what, interval=0.1)


def wait_until_all_vote(cluster: NamespaceCluster) -> None:
    """Waits until every node is ready, and lists exactly the cluster's nodes as voters."""
    expected = {node.node_id: "voter" for node in cluster}

    def all_vote() -> bool:
        for node in cluster:
            assert node.running, f"{node} has exited"
            node.http.get("/readyz").ok()
            roles = node.member_roles()
            assert roles == expected, f"{node} lists {roles}"
        return True

    _retry(all_vote, "all nodes are voters")


def remove(cluster: NamespaceCluster, node: Node) -> None:
    """Removes a member. Its process continues, and clients keep asking it."""

    def removed() -> bool:
        others = cluster.others(node)
        others[0].http.request("DELETE", f"/api/members/{node.node_id}")
        return all(node.node_id not in other.member_roles() for other in others)

    _retry(removed, f"{node} is removed")


def add(cluster: NamespaceCluster, node: Node) -> None:
    """Begins to add a node that was removed and has kept its data."""

    def added() -> bool:
        other = cluster.others(node)[0]
        other.http.post("/api/members?timeout_ms=1000", {"node_id": node.node_id, "address": node.address})
        # Entries commit in order, so after a write no election can undo the addition.
        return (
            node.node_id in other.member_roles()
            and other.http.set_key("added", 1).ok()
            and node.node_id in other.member_roles()
        )

    _retry(added, f"{node} is added")


def reinstall(node: NamespaceNode) -> None:
    """Gives a stopped node an empty disk and a new name. It joins at its next start."""
    node.wipe()
    name, _, generation = node.node_id.partition("-")
    node.node_id = f"{name}-{int(generation or 0) + 1}"
    node.data = node.data.with_name(node.node_id)
    node.joins = True
