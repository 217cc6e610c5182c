"""Kubernetes' API server and controller manager, and a client for them. Needs `private_network`."""

import base64
import json
import re
import select
import ssl
import threading
from collections.abc import Iterator
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from raft_harness.kubernetes_setup import API_HOST, API_PORT, PROGRAMS, Kubeadm, client_url, flags
from raft_harness.process import Process
from raft_harness.waiting import eventually


class ApiError(AssertionError):
    """A failed request. The status is 0 if there was no response."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"{status} {message}")
        self.status = status


class Api:
    """The cluster's administrator, with one connection for each thread. It never retries."""

    def __init__(self, kubeadm: Kubeadm) -> None:
        config = (kubeadm.directory / "super-admin.conf").read_text()
        identity = kubeadm.directory / "super-admin.pem"
        identity.write_bytes(b"".join(map(base64.b64decode, re.findall(r"client-\w+-data: (\S+)", config))))
        self._tls = ssl.create_default_context(cafile=kubeadm.pki / "ca.crt")
        self._tls.load_cert_chain(identity)
        self._connections: dict[int, HTTPSConnection] = {}

    def close(self) -> None:
        while self._connections:
            self._connections.popitem()[1].close()

    def get(self, path: str, **query: object) -> Any:
        return json.loads(self.request("GET", f"{path}?{urlencode(query)}"))

    def create(self, path: str, name: str, **fields: object) -> Any:
        return json.loads(self.request("POST", path, {"metadata": {"name": name}, **fields}))

    def patch(self, path: str, **fields: object) -> Any:
        return json.loads(self.request("PATCH", path, fields))

    def pages(self, path: str, limit: int) -> Iterator[list[Any]]:
        """Lists a collection at one revision. Each page is requested when it is needed."""
        position: dict[str, str] = {}
        while True:
            page = self.get(path, limit=limit, **position)
            yield page["items"]
            position = {"continue": page["metadata"].get("continue")}
            if not position["continue"]:
                return

    def watch(self, path: str, version: int) -> Iterator[Any]:
        """The events after a resource version, for a few seconds."""
        query = urlencode({"watch": 1, "resourceVersion": version, "timeoutSeconds": 5})
        yield from map(json.loads, self._send("GET", f"{path}?{query}&allowWatchBookmarks=true", None))

    def metric(self, name: str) -> float:
        """The sum of the API server's series with this name."""
        text = self.request("GET", "/metrics").decode()
        values = re.findall(rf"^{name}\b.* (\S+)$", text, re.MULTILINE)
        assert values, f"the API server has no metric {name}"
        return sum(map(float, values))

    def request(self, method: str, path: str, body: object = None) -> bytes:
        return self._send(method, path, body).read()

    def _send(self, method: str, path: str, body: object) -> HTTPResponse:
        thread = threading.get_ident()
        if thread not in self._connections:
            self._connections[thread] = HTTPSConnection(API_HOST, API_PORT, timeout=120, context=self._tls)
        connection = self._connections[thread]
        if connection.sock and select.select([connection.sock], [], [], 0)[0]:
            connection.close()  # The API server closes idle connections.
        headers = {"Content-Type": f"application/{'merge-patch+' if method == 'PATCH' else ''}json"}
        try:
            connection.request(method, path, None if body is None else json.dumps(body).encode(), headers)
            response = connection.getresponse()
        except (OSError, HTTPException) as error:
            connection.close()
            raise ApiError(0, f"{method} {path}: {error!r}") from error
        if response.status >= 300:
            raise ApiError(response.status, f"{method} {path[:100]}: {response.read().decode()[:400]}")
        return response


class ControlPlane:
    """One API server, and one controller manager. There are no kubelets, so pods stay pending."""

    def __init__(self, directory: Path, kubeadm: Kubeadm, compaction_seconds: int) -> None:
        self.directory, self.kubeadm, self.compaction_seconds = directory, kubeadm, compaction_seconds
        self.api = Api(kubeadm)
        self.processes: dict[str, Process] = {}

    def start_api_server(self, store_hosts: list[str]) -> None:
        pki = self.kubeadm.pki
        options = flags(
            etcd_servers=",".join(map(client_url, store_hosts)),
            etcd_cafile=self.kubeadm.store_ca,
            etcd_certfile=self.kubeadm.client_cert,
            etcd_keyfile=self.kubeadm.client_key,
            etcd_compaction_interval=f"{self.compaction_seconds}s",
            # Otherwise the API server's cache, not the store, serves the later pages of a list.
            feature_gates="ListFromCacheSnapshot=false",
            advertise_address=API_HOST,
            secure_port=API_PORT,
            authorization_mode="Node,RBAC",
            client_ca_file=pki / "ca.crt",
            tls_cert_file=pki / "apiserver.crt",
            tls_private_key_file=pki / "apiserver.key",
            service_account_issuer="https://kubernetes.default.svc.cluster.local",
            service_account_key_file=pki / "sa.pub",
            service_account_signing_key_file=pki / "sa.key",
            service_cluster_ip_range="10.96.0.0/12",
        )
        self._start("kube-apiserver", options)
        eventually(lambda: self.api.request("GET", "/readyz"), "the API server is ready", 300, interval=0.5)

    def stop_api_server(self) -> None:
        self.processes.pop("kube-apiserver").kill()

    def start_controller_manager(self) -> None:
        options = flags(
            kubeconfig=self.kubeadm.directory / "controller-manager.conf",
            service_account_private_key_file=self.kubeadm.pki / "sa.key",
            root_ca_file=self.kubeadm.pki / "ca.crt",
            use_service_account_credentials="true",
            flex_volume_plugin_dir=self.directory / "volume-plugins",
            secure_port=0,
            # It would exit when the store is down for ten seconds, and no kubelet restarts it.
            leader_elect="false",
        )
        self._start("kube-controller-manager", options)

    def close(self) -> None:
        while self.processes:
            self.processes.popitem()[1].kill()
        self.api.close()

    def _start(self, program: str, options: list[str]) -> None:
        self.processes[program] = Process([PROGRAMS / program, *options], self.directory / f"{program}.log")
