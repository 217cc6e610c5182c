"""Free ports for nodes."""

import itertools
import os
import random
import socket

# Below the ephemeral range, so that a killed node finds its port still free. Above the documented ports 12000
# to 12002, which a quick start on the same host may be using.
FIRST, LAST = 20_000, 31_999


def _share() -> range:
    """The ports that this process may use. Each pytest-xdist worker has its own range."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    size = (LAST - FIRST + 1) // int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    return range(FIRST + worker * size, FIRST + (worker + 1) * size)


_candidates = itertools.cycle(random.Random(os.getpid()).sample(_share(), len(_share())))


def free_ports(count: int) -> list[int]:
    """Returns distinct ports on which nothing listens."""
    return list(itertools.islice(filter(is_free, _candidates), count))


def is_free(port: int, host: str = "127.0.0.1") -> bool:
    """Whether the port can be bound now."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
        return True
