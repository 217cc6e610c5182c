"""A class gives the same results with and without a node, or is refused before any data is acknowledged.

All classes share the nodes of one scenario, which records each result. The same calls are then made on an
ordinary instance.
"""

import subprocess
import sys
from collections import defaultdict, deque
from contextlib import nullcontext
from functools import partial
from pathlib import Path

import pytest
from raft_harness import TIMEOUT, ordinary_classes
from raft_harness.object_cluster import ObjectCluster
from raft_harness.ports import free_ports
from raft_harness.python_binding import environment, solo
from raft_py import ConfigError, ConflictError, RaftClient, RaftNode, latest

REFUSED = {
    ordinary_classes.WithLock: r"\['_lock'\] has the type lock",
    ordinary_classes.WithSortedDict: r"\['rows'\] has the type SortedDict",
}
WITHOUT_SNAPSHOTS = {
    ordinary_classes.NamedTuples: r"\['rows'\]\[0\] has the type Pair",
    ordinary_classes.ParentReferences: "contains itself",
    ordinary_classes.PrivatePatterns: r"\['_compiled'\]\['k\d+'\] has the type Pattern",
    ordinary_classes.PrivateIndex: r"\['_index'\] has the type SortedDict",
}
CLASSES = [kind for kind in vars(ordinary_classes).values() if hasattr(kind, "_add")]
ACCEPTED = [kind for kind in CLASSES if kind not in REFUSED | WITHOUT_SNAPSHOTS]
# A proxy cannot intercept the methods of a built-in class.
BUILT_IN = [kind for kind in ACCEPTED if issubclass(kind, (dict, list, set, deque))]
PROXIED = [kind for kind in ACCEPTED if kind not in BUILT_IN]
SIZES = [5, pytest.param(10_000, marks=[pytest.mark.long, pytest.mark.deadline(900)])]


def create(kinds):
    return {kind.__name__: kind() for kind in kinds}


def directly(objects, name, method, *arguments):
    return getattr(latest(objects[name]), method)(*arguments)


def as_request(store, name, method, *arguments):
    return (store.propose if arguments else store.query)({"call": method, "args": list(arguments)}, on=name)


class Scenario:
    """The calls on the objects of one data directory."""

    def __init__(self, kinds, data_dir, size):
        self.kinds, self.data_dir, self.size, self.filled = kinds, data_dir, size, 0
        (self.port,) = free_ports(1)
        self.calls = defaultdict(list)

    def node(self, objects, **more):
        settings = {"single": True, "data_dir": self.data_dir, "request_timeout": TIMEOUT, **more}
        return RaftNode("a", self.port, shared=objects, **settings).start(timeout=TIMEOUT)

    def use(self, stage, call):
        """Reads, writes, and reads twice, because a read may fill a cache."""
        fill = "fill", self.filled, 2 if self.filled else self.size
        steps = [("read",)] * bool(self.filled) + [fill, ("read",), ("read",)]
        self.filled += fill[2]
        for kind in self.kinds:
            for step in steps:
                try:
                    result = call(kind.__name__, *step)
                except Exception as error:  # Only the test of this class must fail.
                    result = error
                self.calls[kind].append((stage, step, result))

    def check(self, kind):
        plain = kind()
        for stage, (method, *arguments), result in self.calls[kind]:
            assert result == getattr(plain, method)(*arguments), f"{method}() {stage}"


def run_until_killed(scenario):
    classes = {kind.__name__: kind for kind in scenario.kinds}
    command = [sys.executable, "-m", ordinary_classes.__name__, str(scenario.port), scenario.data_dir]
    with subprocess.Popen([*command, *classes], stdout=subprocess.PIPE, env=environment()) as process:
        try:
            assert process.stdout.readline() == b"started\n"
            with RaftClient([f"127.0.0.1:{scenario.port}"], shared=classes, timeout=TIMEOUT) as client:
                scenario.use("through a client", partial(as_request, client))
        finally:
            process.kill()


@pytest.fixture(scope="module", params=SIZES)
def on_nodes(request, tmp_path_factory):
    scenario = Scenario(ACCEPTED, tmp_path_factory.mktemp("node"), request.param)
    run_until_killed(scenario)
    # With this setting, a stop takes no snapshot.
    with scenario.node(objects := create(ACCEPTED), snapshot_mib=0) as node:
        scenario.use("after a kill", partial(directly, objects))
        node.snapshot()
        scenario.use("as a query", partial(as_request, node))
    with scenario.node(objects := create(ACCEPTED)):
        scenario.use("after a snapshot and a replay", partial(directly, objects))
    with scenario.node(objects := create(ACCEPTED)):
        scenario.use("after a clean stop", partial(directly, objects))
    return scenario


@pytest.fixture(scope="module", params=SIZES)
def through_workers(request, tmp_path_factory):
    scenario = Scenario(PROXIED, tmp_path_factory.mktemp("workers"), request.param)
    first, second, remote = create(PROXIED), create(PROXIED), create(PROXIED)
    with scenario.node(first, workers=True) as host, scenario.node(second, workers=True) as standby:
        scenario.use("in the hosting worker", partial(directly, first))
        scenario.use("in another worker", partial(directly, second))
        host.stop(timeout=TIMEOUT)
        scenario.use("after a takeover", partial(directly, second))
        with RaftClient([standby.address], shared=remote, timeout=TIMEOUT):
            scenario.use("through a client's proxy", partial(directly, remote))
    return scenario


@pytest.mark.parametrize("kind", ACCEPTED)
def test_a_class_behaves_as_without_a_node(on_nodes: Scenario, kind: type) -> None:
    on_nodes.check(kind)


@pytest.mark.parametrize("kind", PROXIED)
def test_a_proxy_behaves_as_its_class(through_workers: Scenario, kind: type) -> None:
    through_workers.check(kind)


@pytest.mark.parametrize("kind", BUILT_IN)
def test_workers_refuse_a_subclass_of_a_built_in_container(kind: type, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="its built-in base class"):
        solo(shared={"it": kind()}, data_dir=tmp_path, workers=True)


@pytest.mark.parametrize("kind", REFUSED)
def test_an_unsupported_initial_state_is_refused(kind: type) -> None:
    with pytest.raises(TypeError, match=REFUSED[kind]):
        solo(shared={"it": kind()})


@pytest.mark.full
@pytest.mark.parametrize("kinds", [ACCEPTED, *([kind] for kind in WITHOUT_SNAPSHOTS)])
def test_three_replicas_behave_as_without_a_node_past_a_snapshot(kinds: list[type], tmp_path: Path) -> None:
    scenario, failure = Scenario(kinds, tmp_path, 5), WITHOUT_SNAPSHOTS.get(kinds[0])
    with ObjectCluster(tmp_path, 3) as cluster:

        def use_all(stage):
            for n in range(3):
                scenario.use(f"on n{n} {stage}", partial(directly, cluster.objects[n]))
                assert not {"object_failed", "replica_replaced"} & cluster.problems(n)

        for stage in ("at first", "after a restart"):
            cluster.restart_all(**{kind.__name__: kind for kind in kinds})
            use_all(stage)
            for objects in cluster.objects.values():  # The leader's cache decides the result of the request.
                directly(objects, kinds[0].__name__, "read")
            with pytest.raises(ConflictError, match=failure) if failure else nullcontext():
                cluster.nodes[0].snapshot()
            use_all(f"{stage}, past a snapshot")
    for kind in kinds:
        scenario.check(kind)
