"""The objects that the Kubernetes scenario stores, and the clients that change and watch them."""

import base64
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from raft_harness.kubernetes_api import Api, ApiError
from raft_harness.waiting import eventually

CONFIG_MAPS = "/api/v1/namespaces/bulk/configmaps"
SECRETS = "/api/v1/namespaces/bulk/secrets"
WIDGETS = "/apis/example.com/v1/namespaces/bulk/widgets"
# The collections that are changed and watched during faults.
BUSY = [path.replace("/bulk/", "/busy/") for path in (CONFIG_MAPS, WIDGETS)]
SECRET_BYTES = 500_000
WRITERS_PER_COLLECTION = 2
WRITE_INTERVAL_SECONDS = 0.1


def version_of(item: Any) -> int:
    return int(item["metadata"]["resourceVersion"])


def fields_for(path: str, seed: str, size: int = 750) -> dict[str, object]:
    """An object of this collection, with random bytes that depend only on the seed."""
    data = {"data": {"bytes": base64.b64encode(random.Random(seed).randbytes(size)).decode()}}
    return {"apiVersion": "example.com/v1", "kind": "Widget", **data} if path.endswith("widgets") else data


def secret_fields(name: str) -> dict[str, object]:
    return fields_for(SECRETS, name, SECRET_BYTES)


def define_widgets(api: Api) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "widgets.example.com", spec=spec)
    eventually(lambda: api.get(WIDGETS), "widgets are served", 120, interval=0.5)


def fill(api: Api, scale: float) -> dict[str, dict[str, int]]:
    """Creates 20,000 small objects and 300 MB of Secrets. Returns each collection's names and versions."""

    def create(path: str, count: int) -> dict[str, int]:
        def create_one(name: str) -> tuple[str, int]:
            fields = secret_fields(name) if path == SECRETS else fields_for(path, name)
            return name, version_of(api.create(path, name, **fields))

        with ThreadPoolExecutor(8) as pool:
            return dict(pool.map(create_one, (f"item-{n}" for n in range(max(2, round(count * scale))))))

    counts = {CONFIG_MAPS: 15_000, WIDGETS: 5_000, SECRETS: 300_000_000 // SECRET_BYTES}
    created = {path: create(path, count) for path, count in counts.items()}
    # The largest ConfigMap that Kubernetes allows.
    created[CONFIG_MAPS]["item-full"] = version_of(
        api.create(CONFIG_MAPS, "item-full", data={"text": "x" * (1 << 20)})
    )
    return created


def versions(items: list[Any]) -> dict[str, int]:
    """The names and versions of those objects that the scenario has created."""
    named = {item["metadata"]["name"]: version_of(item) for item in items}
    assert len(named) == len(items), "a list contains an object twice"
    return {name: version for name, version in named.items() if name.startswith("item-")}


class WatchedCollection:
    """Writers that create, update and delete objects, and a watcher that resumes as an informer does."""

    def __init__(self, api: Api, path: str) -> None:
        self.api, self.path = api, path
        self.acknowledged: set[tuple[str, str, int]] = set()
        """The event that each successful write must cause: type, name and version (0 for a deletion)."""
        self.failures: list[str] = []
        self.relists = 0
        self._events: set[tuple[str, str, int]] = set()
        self._closed = threading.Event()
        self._list()
        self._pool = ThreadPoolExecutor(1 + WRITERS_PER_COLLECTION)
        self._watcher = self._pool.submit(self._watch)

    def close(self) -> None:
        self._closed.set()
        self._pool.shutdown()

    @contextmanager
    def writing(self, label: str, objects: int) -> Iterator[None]:
        """Writes throughout the block, and until each writer has been through this many objects."""
        done = threading.Event()
        prefixes = [f"item-{label}-{n}" for n in range(WRITERS_PER_COLLECTION)]
        writers = [self._pool.submit(self._write, prefix, objects, done) for prefix in prefixes]
        try:
            yield
        finally:
            done.set()
        for writer in writers:
            writer.result()

    def missed_events(self) -> int:
        """Waits until the watcher has the same objects as a new list, and counts what it has not seen."""
        last = version_of(self.api.create(self.path, "item-last", **fields_for(self.path, "last")))
        eventually(lambda: self._version >= last or self._watcher.done(), "the watcher catches up", 120)
        self._closed.set()
        self._watcher.result()
        assert self._objects == versions(self.api.get(self.path)["items"])
        return len(self.acknowledged - self._events)

    def _write(self, prefix: str, objects: int, done: threading.Event) -> None:
        number = 0
        while (number < objects or not done.is_set()) and not self._closed.is_set():
            name = f"{prefix}-{number}"
            number += 1
            try:
                created = self.api.create(self.path, name, **fields_for(self.path, name))
                self._acknowledge("ADDED", name, version_of(created))
                updated = self.api.patch(f"{self.path}/{name}", **fields_for(self.path, f"{name} again"))
                self._acknowledge("MODIFIED", name, version_of(updated))
                if number % 2:
                    self.api.request("DELETE", f"{self.path}/{name}")
                    self._acknowledge("DELETED", name, 0)
            except ApiError as error:
                self.failures.append(f"{name}: {error}")
                time.sleep(WRITE_INTERVAL_SECONDS)

    def _acknowledge(self, kind: str, name: str, version: int) -> None:
        self.acknowledged.add((kind, name, version))
        time.sleep(WRITE_INTERVAL_SECONDS)

    def _list(self) -> None:
        listed = eventually(lambda: self.api.get(self.path), f"{self.path} is listed", 120, interval=0.5)
        self._objects, self._version = versions(listed["items"]), version_of(listed)

    def _watch(self) -> None:
        while not self._closed.is_set():
            try:
                events = self.api.watch(self.path, self._version)
                errors = [code for event in events if (code := self._apply(event))]
            except ApiError as error:
                errors = [error.status]
            if 410 in errors:
                self.relists += 1
                self._list()
            elif errors:
                self._closed.wait(0.5)

    def _apply(self, event: Any) -> int | None:
        """Returns the status of an error event."""
        kind, item = event["type"], event["object"]
        if kind == "ERROR":
            return item["code"]
        name, version = item["metadata"].get("name", ""), version_of(item)
        if name.startswith("item-"):
            assert version > self._version, f"{kind} {name} at {version} came after {self._version}"
            self._events.add((kind, name, 0 if kind == "DELETED" else version))
            self._objects[name] = version
            if kind == "DELETED":
                del self._objects[name]
        self._version = version
        return None
