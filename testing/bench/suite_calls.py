"""Calls of a replicated Python counter, against PySyncObj and against Redis with two replicas."""

import statistics
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

import python_counter
from python_counter import WORKER
from raft_harness.ports import free_ports
from redis_servers import NEEDS_REDIS, REDIS, redis_server
from suite_model import OURS, Row, Run, Workload

PYSYNCOBJ = "PySyncObj"
IN_FLIGHT = 1000
ROUNDS = 5


class Trial(NamedTuple):
    """A step of `python_counter.Replica`, and the process that repeats it."""

    step: str
    caller: str = "leader"


CALL, AWAITED, CALLBACKS, BATCH, FAILOVER = map(Trial, ("call", "awaited", "callbacks", "batch", "failover"))
FOLLOWER_CALL = Trial("call", "follower")


class Side(NamedTuple):
    """A system's part of a row: a trial, and the configurations of which the best counts."""

    trial: Trial
    libraries: Sequence[str] = ("raft_py",)


class Comparison(NamedTuple):
    label: str
    ours: Side
    theirs: Side


def measure_counter(library: str, trials: Sequence[Trial], run: Run, directory: Path) -> Iterator[float]:
    ports = free_ports(len(python_counter.IDS))
    with closing(python_counter.Cluster(library, directory / "nodes", ports)) as cluster:
        for trial in trials:
            if trial == FAILOVER:
                yield 1000 * cluster.failover()
            else:
                yield cluster.rate(trial.step, max(0.2, run.scale), IN_FLIGHT, trial.caller)


def measure_redis(trials: Sequence[Trial], run: Run, directory: Path) -> Iterator[float]:
    import redis

    with (
        redis_server(directory) as (port, _),
        redis_server(directory, primary=port),
        redis_server(directory, primary=port),
        redis.Redis(port=port, socket_timeout=60) as client,
    ):

        def call(replicas: int = 1) -> int:
            """With one replica, a majority has synced the write. A replica that receives WAITAOF's request
            together with the write reports its sync up to a second later. WAIT keeps the two apart."""
            commands = client.pipeline(transaction=False).incr("n").wait(replicas, 0)
            commands.waitaof(1, replicas, 0).execute()
            return 1

        call(replicas=2)
        steps = {"call": call, "read": lambda: client.get("n") is not None}
        for trial in trials:
            yield python_counter.rate(steps[trial.step], max(0.2, run.scale))


def measure(comparisons: Sequence[Comparison], baseline: str, run: Run) -> None:
    """Each round starts a new cluster of each configuration in turn. Only one runs at a time, because
    PySyncObj with short timers uses the CPU while it is idle."""
    rounds: dict[str, dict[Trial, list[float]]] = defaultdict(dict)
    for trial, libraries in (side for one in comparisons for side in (one.ours, one.theirs)):
        for library in libraries:
            rounds[library][trial] = []
    for _ in range(run.scaled(ROUNDS)):
        for library, found in rounds.items():
            trials = sorted(found, key=lambda trial: trial == FAILOVER)
            start = measure_redis if library == REDIS else partial(measure_counter, library)
            values = start(trials, run, Path(tempfile.mkdtemp(dir=run.directory)))
            for trial, value in zip(trials, values, strict=True):
                found[trial].append(value)
                print(f"{library}, {trial.step} in the {trial.caller}: {value:.1f}")
    for n, one in enumerate(comparisons):
        for system, (trial, libraries) in ((OURS, one.ours), (baseline, one.theirs)):
            best = min if trial == FAILOVER else max
            run.record(str(n), best((rounds[it][trial] for it in libraries), key=statistics.median), system)


def workload(
    name: str, baseline: str, needs: Sequence[str], seconds: int, *comparisons: Comparison
) -> Workload:
    rows = [
        Row(str(n), one.label, "ms" if one.ours.trial == FAILOVER else "/s")
        for n, one in enumerate(comparisons)
    ]
    run = partial(measure, comparisons, baseline)
    return Workload(name, run, rows, seconds, paired=True, baseline=baseline, needs=("raft_py", *needs))


DEFAULT = (PYSYNCOBJ,)
EPHEMERAL = ("raft_py ephemeral",)
WORKERS = ("raft_py workers",)
BEST = ("PySyncObj unbatched", "PySyncObj short timers")
JOURNAL = tuple(f"{library} journal" for library in BEST)

AGAINST_PYSYNCOBJ = [
    Comparison("Both in memory: sequential calls", Side(CALL, EPHEMERAL), Side(CALL, BEST)),
    Comparison("… 1,000 awaited calls at a time", Side(AWAITED, EPHEMERAL), Side(AWAITED, BEST)),
    Comparison("Only ours syncs: sequential calls", Side(CALL), Side(CALL, BEST)),
    Comparison("… against its default settings", Side(CALL), Side(CALL, DEFAULT)),
    Comparison("… against its journal", Side(CALL), Side(CALL, JOURNAL)),
    Comparison("… on a follower", Side(FOLLOWER_CALL), Side(FOLLOWER_CALL, BEST)),
    Comparison("Only ours syncs: 1,000 awaited calls at a time", Side(AWAITED), Side(AWAITED, BEST)),
    Comparison(
        "Only ours syncs, and the style differs: awaited calls against callbacks",
        Side(AWAITED),
        Side(CALLBACKS, BEST),
    ),
    Comparison(
        "… awaited calls from another worker",
        Side(Trial("awaited", WORKER), WORKERS),
        Side(CALLBACKS, BEST),
    ),
    Comparison("… a `Batch` of 1,000 calls", Side(BATCH), Side(CALLBACKS, BEST)),
    Comparison("… that `Batch`, against its journal", Side(BATCH), Side(CALLBACKS, JOURNAL)),
    Comparison("Failover after `kill -9` of the leader", Side(FAILOVER), Side(FAILOVER, BEST)),
    Comparison("… against its default settings", Side(FAILOVER), Side(FAILOVER, DEFAULT)),
]
AGAINST_REDIS = [
    Comparison(
        "Sequential calls from another worker, against `INCR` and `WAITAOF`",
        Side(Trial("call", WORKER), WORKERS),
        Side(CALL, (REDIS,)),
    ),
    Comparison(
        "Sequential reads from another worker, against `GET`",
        Side(Trial("read", WORKER), WORKERS),
        Side(Trial("read"), (REDIS,)),
    ),
]
WORKLOADS = [
    workload("pysyncobj", PYSYNCOBJ, [PYSYNCOBJ], 200, *AGAINST_PYSYNCOBJ),
    workload("waitaof", REDIS, NEEDS_REDIS, 50, *AGAINST_REDIS),
]
