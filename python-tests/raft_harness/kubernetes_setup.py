"""Kubernetes' programs, a network namespace for them, and what kubeadm creates and checks."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from raft_harness import namespaces
from raft_harness.process import REPOSITORY, clean_environment
from raft_harness.skip_report import not_installed

VERSION = "1.34.3"
PROGRAMS = REPOSITORY / "target/kubernetes/bin"
API_HOST, API_PORT = "10.77.0.100", 6443
# The fourth host replaces a member.
STORE_HOSTS = [f"10.77.0.{n}" for n in range(1, 5)]


def unavailable_reason() -> str | None:
    """The reason why Kubernetes cannot run on this host, or None if it can."""
    tools = ["etcdctl"] if PROGRAMS.exists() else ["etcdctl", "micromamba"]
    if missing := [tool for tool in tools if shutil.which(tool) is None]:
        return not_installed(missing)
    return namespaces.unavailable_reason()


def install() -> None:
    """Installs conda-forge's build below target/, unless it is there."""
    if not PROGRAMS.exists():
        source = ["--override-channels", "--channel", "conda-forge", f"kubernetes-server={VERSION}"]
        run("micromamba", "create", "--yes", "--prefix", PROGRAMS.parent, *source)


def run(*command: str | Path, env: Mapping[str, str] | None = None) -> str:
    """Returns the output of a command, which must succeed."""
    done = subprocess.run(
        command,
        env={**clean_environment(), **(env or {})},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, f"{' '.join(map(str, command))}: {done.stdout}"
    return done.stdout


def flags(**options: object) -> list[str]:
    return [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]


def client_url(host: str) -> str:
    return f"https://{host}:2379"


@contextmanager
def private_network() -> Iterator[None]:
    """Moves this thread, and the threads and processes that it starts, to a namespace with only loopback."""
    name = f"rt{os.getpid()}kubernetes"
    namespaces.run("ip", "netns", "add", name)
    try:
        namespaces.run("ip", "-n", name, "link", "set", "lo", "up")
        # etcd requires a peer's certificate to cover its source address, and kubeadm's cover 127.0.0.1.
        route = ["local", "10.77.0.0/24", "dev", "lo", "src", "127.0.0.1"]
        namespaces.run("ip", "-n", name, "route", "add", *route)
        with namespaces.inside(name):
            yield
    finally:
        namespaces.run("ip", "netns", "del", name)


class Kubeadm:
    """The certificates of a control plane, and of an external etcd as in kubeadm's guide."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.pki = directory / API_HOST
        self.store_ca = self.pki / "etcd/ca.crt"
        self.client_cert = self.pki / "apiserver-etcd-client.crt"
        self.client_key = self.pki / "apiserver-etcd-client.key"
        directory.mkdir(parents=True)
        self._phase(API_HOST, "certs", "all")
        for user in ("super-admin", "controller-manager"):
            self._phase(API_HOST, "kubeconfig", user, "--kubeconfig-dir", directory)
        for host in STORE_HOSTS:
            self.member_files(host).mkdir(parents=True)
            for name in ("ca.crt", "ca.key"):
                shutil.copy(self.pki / "etcd" / name, self.member_files(host))
            for certificate in ("etcd-server", "etcd-peer"):
                self._phase(host, "certs", certificate)

    def member_files(self, host: str) -> Path:
        """That host's /etc/kubernetes/pki/etcd."""
        return self.directory / host / "etcd"

    def store_objections(self, hosts: list[str]) -> list[str]:
        """What the preflight checks say against an external store. Those of this host are ignored."""
        external = {
            "endpoints": [client_url(host) for host in hosts],
            "caFile": str(self.store_ca),
            "certFile": str(self.client_cert),
            "keyFile": str(self.client_key),
        }
        options = ["--dry-run", "--ignore-preflight-errors=all", "--v=1"]
        output = self._phase(API_HOST, "preflight", *options, etcd={"external": external})
        assert "validating the external etcd version" in output, output
        return [line.strip() for line in output.splitlines() if "ExternalEtcd" in line]

    def _phase(self, host: str, *arguments: str | Path, **cluster: object) -> str:
        socket = f"unix://{self.directory}/no-runtime.sock"
        documents = {
            "InitConfiguration": {
                "localAPIEndpoint": {"advertiseAddress": host, "bindPort": API_PORT},
                "nodeRegistration": {"name": f"host-{host.rpartition('.')[2]}", "criSocket": socket},
            },
            "ClusterConfiguration": {
                "kubernetesVersion": f"v{VERSION}",
                "certificatesDir": str(self.directory / host),
                **cluster,
            },
        }
        config = self.directory / "kubeadm.yaml"
        config.write_text(
            "\n---\n".join(
                json.dumps({"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": kind, **fields})
                for kind, fields in documents.items()
            )
        )
        env = {"KUBEADM_INIT_DRYRUN_DIR": str(self.directory)}
        return run(PROGRAMS / "kubeadm", "init", "phase", *arguments, "--config", config, env=env)
