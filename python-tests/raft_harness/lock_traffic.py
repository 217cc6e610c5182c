"""Counts the requests that the contenders for a lock have sent to a node."""

from raft_harness.cluster import Node
from raft_harness.waiting import eventually


def _requests(node: Node, route: str) -> float:
    metrics = node.metrics().items()
    return sum(count for name, count in metrics if "http_requests_total" in name and route in name)


def writes(node: Node) -> float:
    """How many writes have ended, with any result."""
    return sum(count for name, count in node.metrics().items() if name.startswith("raft_proposals_total"))


def listings(node: Node) -> float:
    """How often a whole queue was listed."""
    return _requests(node, "/api/keys")


def _polls(node: Node) -> float:
    """How often single keys were read. Python uses transactions."""
    return _requests(node, "/api/raw") + _requests(node, "/api/txn")


def wait_until_only_polled(node: Node) -> None:
    """Waits until a waiter has polled several times in a row without a listing. On a busy host, a request
    may time out, and the waiter then lists the queue once more."""
    polls_by_listings: dict[float, float] = {}

    def has_polled() -> bool:
        listed, polled = listings(node), _polls(node)
        return listed > 0 and polled >= polls_by_listings.setdefault(listed, polled) + 4

    eventually(has_polled, "the waiter polls without listing the queue", interval=0.1)
