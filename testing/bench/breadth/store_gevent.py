"""The program of the gevent rows: `store_gevent.py ADDRESS`, or a URL of Redis. `Program` drives it."""

from gevent import monkey

monkey.patch_all()

import sys

from gevent.pool import Pool

if sys.argv[1].startswith("redis"):
    import redis

    client = redis.Redis.from_url(sys.argv[1], protocol=2)
    make_lock = client.lock
else:
    from functools import partial

    from raft_py import Lock, RaftClient

    client = RaftClient([sys.argv[1]], timeout=60)
    make_lock = partial(Lock, client)


def lock(name: str) -> bool:
    with make_lock(f"locks/{name}"):
        return True


OPERATIONS = {"set": lambda name: client.set(name, "v" * 100), "get": client.get, "lock": lock}

for line in sys.stdin:
    operation, count = line.split()
    results = Pool(50).map(OPERATIONS[operation], [f"k/{n:08}" for n in range(int(count))])
    print(sum(map(bool, results)), flush=True)
