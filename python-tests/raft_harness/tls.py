"""Nodes that use TLS, and their certificates."""

import shutil
import socket
import ssl
import subprocess
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from raft_harness.c_toolchain import require_tools
from raft_harness.cluster import Cluster, Node
from raft_harness.http import Http
from raft_harness.ports import free_ports
from raft_harness.process import server_binary

# The configuration of `openssl ca`. Unlike `openssl x509`, it can set the expiry to the second.
OPENSSL_CA = """
[ca]
default_ca = default
[default]
database = index.txt
new_certs_dir = .
serial = serial
certificate = ca.crt
private_key = ca.key
default_md = sha256
policy = any
x509_extensions = client
[any]
commonName = supplied
[client]
extendedKeyUsage = clientAuth
"""


@dataclass(frozen=True)
class Certificates:
    """A directory that `raft-server certs` has filled."""

    directory: Path

    @staticmethod
    def make(directory: Path, *nodes: str) -> "Certificates":
        subprocess.run(
            [server_binary(), "certs", *nodes, "--dir", directory], check=True, capture_output=True
        )
        return Certificates(directory)

    @property
    def authority(self) -> Path:
        return self.directory / "ca.crt"

    def options(self, name: str) -> list[str | Path]:
        """The TLS flags for a node."""
        cert, key = (self.directory / f"{name}.{kind}" for kind in ("crt", "key"))
        return ["--tls-ca", self.authority, "--tls-cert", cert, "--tls-key", key]

    def expire(self, seconds: int = 0) -> None:
        """Creates the certificate `expired`, which expires after the given seconds."""
        require_tools("openssl")
        run = partial(subprocess.run, cwd=self.directory, check=True, capture_output=True)
        run(["openssl", "req", "-new", "-key", "client.key", "-subj", "/CN=client", "-out", "expired.csr"])
        (self.directory / "expired.cnf").write_text(OPENSSL_CA)
        (self.directory / "index.txt").write_text("")
        (self.directory / "serial").write_text("01\n")
        end = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + seconds))
        sign = ["openssl", "ca", "-batch", "-config", "expired.cnf", "-enddate", end]
        run([*sign, "-in", "expired.csr", "-out", "expired.crt"])
        shutil.copy(self.directory / "client.key", self.directory / "expired.key")

    def context(self, name: str | None = None) -> ssl.SSLContext:
        """A client's SSL context that trusts this CA and presents the named certificate."""
        context = ssl.create_default_context(cafile=self.authority)
        if name is not None:
            context.load_cert_chain(self.directory / f"{name}.crt", self.directory / f"{name}.key")
        return context


class HttpsClient(Http):
    """An HTTPS client for one address."""

    def __init__(self, host: str, port: int, context: ssl.SSLContext) -> None:
        super().__init__(host, port)
        self.context = context

    def connect(self) -> socket.socket:
        return self.context.wrap_socket(super().connect(), server_hostname=self.host)


class TlsNode(Node):
    """A node with a certificate. Its `mode` applies from the next start on."""

    cluster: "TlsCluster"
    mode = "required"

    def command(self) -> list[str | Path]:
        options = self.cluster.certificates.options(self.node_id)
        return [*super().command(), *options, "--tls-mode", self.mode]

    def start(self) -> Node:
        certificates = self.cluster.certificates
        plain = self.mode == "off"
        self.http.close()
        self.http = (
            Http(self.host, self.port)
            if plain
            else HttpsClient(self.host, self.port, certificates.context("client"))
        )
        return super().start()


class TlsCluster(Cluster):
    """Nodes whose certificates come from one certificate authority."""

    certificates: Certificates

    def _make_nodes(self, size: int) -> list[Node]:
        names = [f"node_{n}" for n in range(size)]
        self.certificates = Certificates.make(self.directory / "certs", *names)
        return [TlsNode(self, name, port) for name, port in zip(names, free_ports(size), strict=True)]
