"""Runs Kubernetes' control plane on our nodes or on etcd, through the same load and faults."""

import json
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from copy import deepcopy
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from raft_harness import kubernetes_clients as clients
from raft_harness.kubernetes_api import ApiError, ControlPlane
from raft_harness.kubernetes_setup import STORE_HOSTS, Kubeadm, install, private_network
from raft_harness.kubernetes_stores import FOUNDERS, EtcdStore, RaftStore, Store
from raft_harness.waiting import eventually

DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
PODS = "/api/v1/namespaces/default/pods"
CACHE_LISTS = "apiserver_watch_cache_initializations_total"


@dataclass(frozen=True)
class Outcome:
    """What Kubernetes noticed of the faults, and what the store used in the whole scenario."""

    writes: int
    failed_writes: int
    missed_events: int
    relists: int
    """Of the API server's caches, and of the watchers."""
    failed_lists: int
    """Paginated lists that began before a fault, and could not be continued after it."""
    cpu_seconds: float
    """Of all members together."""
    peak_mib: float
    """Of the largest member."""


class Scenario:
    """A store with a control plane. `scale` shrinks the numbers of objects and writes."""

    def __init__(self, store: Store, plane: ControlPlane, scale: float) -> None:
        self.store, self.plane, self.api, self.scale = store, plane, plane.api, scale
        self.backup = store.directory / "snapshot.db"
        self.created: dict[str, dict[str, int]] = {}
        self.backed_up: dict[str, dict[str, int]] = {}
        self.failed_lists = 0
        self._began = time.monotonic()

    def run(self) -> Outcome:
        """Leaves the store and the control plane stopped."""
        self._populate()
        faults = {
            **{f"leader-kill-{n}": self._kill_leader for n in range(1, 4)},
            "rolling-restart": self._restart_each,
            "backup": self._back_up,
            "full-restart": self._restart_all,
            "replacement": self.store.replace_leader,
        }
        with ExitStack() as stack:
            busy = [clients.WatchedCollection(self.api, path) for path in clients.BUSY]
            for collection in busy:
                stack.callback(collection.close)
            lists_before = self.api.metric(CACHE_LISTS)
            for label, fault in faults.items():
                self._survive(label, fault, busy)
                relists = self.api.metric(CACHE_LISTS) - lists_before + sum(one.relists for one in busy)
                failures = [failure for one in busy for failure in one.failures]
                self._report(f"{label}: so far {relists:.0f} relists and {len(failures)} failed writes")
            missed = sum(one.missed_events() for one in busy)
        for failure in failures:
            self._report(failure)
        self._check_controllers()
        eventually(self._has_compacted, "the API server has compacted", 300, interval=2)
        self._check_objects(self.created)
        relists = self.api.metric(CACHE_LISTS) - lists_before + sum(one.relists for one in busy)
        self.plane.close()
        self.store.close()
        return Outcome(
            writes=sum(len(one.acknowledged) for one in busy),
            failed_writes=len(failures),
            missed_events=missed,
            relists=round(relists),
            failed_lists=self.failed_lists,
            cpu_seconds=self.store.cpu_seconds,
            peak_mib=self.store.peak_bytes / (1 << 20),
        )

    def check_restore(self) -> None:
        """After `run`: a new API server finds every object in a cluster restored from etcdctl's backup."""
        assert isinstance(self.store, RaftStore)
        self.store.restore(self.backup)
        self._start_api_server_again(self.store)
        self._check_objects(self.backed_up)
        written = self.api.create("/api/v1/namespaces", "restored")
        assert clients.version_of(written) > max(self.created[clients.CONFIG_MAPS].values())
        self._report("restored")

    def check_migration(self) -> None:
        """From etcd to our nodes: all objects arrive with higher versions, and the controllers continue."""
        self._populate()
        latest = clients.version_of(self.api.get(clients.CONFIG_MAPS, limit=1))
        self.plane.stop_api_server()
        self.api.close()
        with closing(RaftStore(self.store.directory, self.store.kubeadm)) as ours:
            ours.take_over(self.store)
            self._start_api_server_again(ours)
            for path, created in self.created.items():
                migrated = clients.versions(list(chain.from_iterable(self.api.pages(path, limit=50))))
                assert migrated.keys() == created.keys()
                assert min(migrated.values()) > latest
            self._check_controllers()
            assert ours.kubeadm.store_objections(ours.members) == []

    def _start_api_server_again(self, store: Store) -> None:
        self.plane.start_api_server(store.members)
        eventually(lambda: self.api.get(clients.WIDGETS, limit=1), "widgets are served", 120, interval=0.5)

    def _report(self, text: str) -> None:
        print(f"{self.store.directory.name}, {time.monotonic() - self._began:.0f} s: {text}", flush=True)

    def _populate(self) -> None:
        self.plane.start_api_server(STORE_HOSTS)
        self.plane.start_controller_manager()
        for namespace in ("bulk", "busy"):
            self.api.create("/api/v1/namespaces", namespace)
        clients.define_widgets(self.api)
        labels = {"app": "web"}
        pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}}
        self.api.create(DEPLOYMENTS, "web", spec={"selector": {"matchLabels": labels}, "template": pod})
        self._wait_for_pods(1)
        self._report("started")
        self.created = clients.fill(self.api, self.scale)
        self._report(f"created {sum(map(len, self.created.values()))} objects")

    def _survive(self, label: str, fault: Callable[[], None], busy: list[clients.WatchedCollection]) -> None:
        """Injects the fault during writes, and between two pages of a list."""
        expected = dict(self.created[clients.CONFIG_MAPS])
        pages = self.api.pages(clients.CONFIG_MAPS, limit=max(1, len(expected) // 30))
        eventually(lambda: self.api.get(clients.CONFIG_MAPS, limit=1), "lists work", 120, interval=0.5)
        first = next(pages)
        # The remaining pages must not show this, because they are read at the first one's revision.
        late = self.api.create(clients.CONFIG_MAPS, f"item-written-before-{label}")
        self.created[clients.CONFIG_MAPS] |= clients.versions([late])
        with ExitStack() as stack:
            before = len(busy[0].acknowledged)
            for collection in busy:
                stack.enter_context(collection.writing(label, objects=max(4, round(40 * self.scale))))
            eventually(lambda: len(busy[0].acknowledged) > before + 4, "the writers have begun", 120)
            fault()
        try:
            assert clients.versions([*first, *chain.from_iterable(pages)]) == expected
        except ApiError as error:
            self.failed_lists += 1
            self._report(f"{label}: {error}")

    def _kill_leader(self) -> None:
        host, _ = self.store.leader()
        self.store.stop(host, how=signal.SIGKILL)
        self.store.start(host)

    def _restart_each(self) -> None:
        for host in self.store.members:
            self.store.stop(host)
            self.store.start(host)

    def _back_up(self) -> None:
        self.backed_up = deepcopy(self.created)
        self.store.etcdctl("snapshot", "save", self.backup, hosts=self.store.members[:1], seconds=300)

    def _restart_all(self) -> None:
        self.store.stop(*self.store.members, how=signal.SIGKILL)
        self.store.start(*self.store.members)

    def _wait_for_pods(self, count: int) -> None:
        eventually(lambda: len(self.api.get(PODS)["items"]) == count, f"there are {count} pods", 300, 0.5)

    def _check_controllers(self) -> None:
        """The controllers still see changes: they scale a Deployment, and collect its pods as garbage."""
        self.api.patch(f"{DEPLOYMENTS}/web", spec={"replicas": 10})
        self._wait_for_pods(10)
        self.api.request("DELETE", f"{DEPLOYMENTS}/web")
        self._wait_for_pods(0)

    def _has_compacted(self) -> bool:
        """The API server writes this key in each round, and compacts from the second one on."""
        found = json.loads(self.store.etcdctl("get", "compact_rev_key", "--write-out=json"))
        return any(key["version"] >= 2 for key in found.get("kvs", []))

    def _check_objects(self, collections: dict[str, dict[str, int]]) -> None:
        for path, expected in collections.items():
            listed = {}
            for page in self.api.pages(path, limit=50 if path == clients.SECRETS else 500):
                listed |= clients.versions(page)
                for secret in page if path == clients.SECRETS else []:
                    name = secret["metadata"]["name"]
                    assert secret["data"] == clients.secret_fields(name)["data"], f"{name} has changed"
            assert listed == expected, f"{path} has changed"


@contextmanager
def scenario(directory: Path, scale: float, etcd: Path | None = None) -> Iterator[Scenario]:
    """Starts our nodes, or this etcd, in a new network namespace. Afterwards, kills all processes."""
    install()
    with private_network():
        kubeadm = Kubeadm(directory / "kubeadm")
        store = EtcdStore(directory, kubeadm, etcd) if etcd else RaftStore(directory, kubeadm)
        plane = ControlPlane(directory, kubeadm, compaction_seconds=max(30, round(60 * scale)))
        with closing(store), closing(plane):
            store.start(*FOUNDERS)
            yield Scenario(store, plane, scale)
