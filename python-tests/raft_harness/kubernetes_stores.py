"""Kubernetes' external store, ours or etcd, with kubeadm's certificates. Needs `private_network`."""

import json
import os
import re
import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from raft_harness.http import Http, Unreachable
from raft_harness.kubernetes_setup import STORE_HOSTS, Kubeadm, client_url, flags, run
from raft_harness.process import Process, server_binary
from raft_harness.procfs import memory_bytes
from raft_harness.waiting import eventually

METRICS_PORT = 2381
STAGING = "127.0.0.1:7300"
FOUNDERS, SPARE = STORE_HOSTS[:3], STORE_HOSTS[3]


def name_of(host: str) -> str:
    return f"store-{host.rpartition('.')[2]}"


def is_ready(host: str, port: int) -> bool:
    with closing(Http(host, port)) as http:
        try:
            return http.get("/readyz").status == 200
        except Unreachable:
            return False


class Store:
    """Three members, identified by their hosts, and the resources that all their processes have used."""

    def __init__(self, directory: Path, kubeadm: Kubeadm) -> None:
        self.directory, self.kubeadm = directory, kubeadm
        self.members = list(FOUNDERS)
        self.processes: dict[str, Process] = {}
        self.cpu_seconds = 0.0
        """The sum of all processes that have been stopped."""
        self.peak_bytes = 0
        """The largest resident set of one process."""

    def command(self, host: str) -> list[str | Path]:
        raise NotImplementedError

    def announce(self, host: str) -> None:
        """Prepares the cluster for a new member."""

    def start(self, *hosts: str) -> None:
        """Starts these members, and waits until all are ready."""
        for host in hosts:
            self.processes[host] = Process(self.command(host), self.directory / f"{name_of(host)}.log")
        for host in self.members:
            eventually(lambda host=host: self._is_ready(host), f"{host} is ready", 300, interval=0.2)

    def stop(self, *hosts: str, how: signal.Signals = signal.SIGTERM) -> None:
        self._note_memory()
        stopping = [self.processes.pop(host) for host in hosts]
        for process in stopping:
            os.kill(process.pid, how)
        for process in stopping:
            # A process keeps its CPU time in /proc until it is reaped.
            os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
            fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
            self.cpu_seconds += (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
            process.wait()

    def close(self) -> None:
        self.stop(*self.processes, how=signal.SIGKILL)

    def etcdctl(self, *arguments: str | Path, hosts: list[str] | None = None, seconds: int = 10) -> str:
        options = flags(
            endpoints=",".join(map(client_url, hosts or self.members)),
            cacert=self.kubeadm.store_ca,
            cert=self.kubeadm.client_cert,
            key=self.kubeadm.client_key,
            dial_timeout="10s",
            command_timeout=f"{seconds}s",
        )
        return run("etcdctl", *options, *arguments)

    def leader(self) -> tuple[str, int]:
        """The leader's host and member ID."""

        def find() -> tuple[str, int] | None:
            statuses = json.loads(self.etcdctl("endpoint", "status", "--write-out=json"))
            for host, one in zip(self.members, statuses, strict=True):
                if one["Status"].get("leader") == one["Status"]["header"]["member_id"]:
                    return host, one["Status"]["leader"]
            return None

        return eventually(find, "there is a leader", 60, interval=0.5)

    def replace_leader(self) -> None:
        """Removes the leader, which is stopped only after the spare host has joined."""
        old, member_id = self.leader()
        self._note_memory()  # etcd exits when it is removed.
        self.members.remove(old)
        self.reconfigure("remove", f"{member_id:x}")
        self.announce(SPARE)
        self.members.append(SPARE)
        self.start(SPARE)
        self.stop(old)

    def reconfigure(self, *arguments: str) -> None:
        self.etcdctl("member", *arguments)

    def _is_ready(self, host: str) -> bool:
        if not self.processes[host].running:
            raise RuntimeError(f"{host} has exited: {self.processes.pop(host).output()[-2000:]}")
        return is_ready(host, METRICS_PORT)

    def _note_memory(self) -> None:
        for process in self.processes.values():
            self.peak_bytes = max(self.peak_bytes, memory_bytes(process.pid).get("VmHWM", 0))


class RaftStore(Store):
    """Our nodes, with the options of docs/migration/kubernetes.md."""

    def command(self, host: str) -> list[str | Path]:
        files = self.kubeadm.member_files(host)
        if host in FOUNDERS:
            cluster = flags(peers=",".join(f"{name_of(one)}={one}:2379" for one in FOUNDERS))
        else:
            others = ",".join(f"{one}:2379" for one in self.members if one != host)
            cluster = flags(join=others, advertise=f"{host}:2379")
        options = flags(
            host=host,
            data_dir=self.directory / name_of(host),
            tls_ca=files / "ca.crt",
            tls_cert=files / "server.crt",
            tls_key=files / "server.key",
            metrics_address=f"{host}:{METRICS_PORT}",
        )
        switches = ["--tls-client-auth", "--tls-members-by-host"]
        return [server_binary(), name_of(host), "2379", *cluster, *options, *switches]

    def restore(self, backup: Path) -> None:
        """Replaces the stopped cluster with a new one, whose first member has the backup."""
        host = FOUNDERS[0]
        self.directory /= "restored"
        self.directory.mkdir()
        self.members = list(FOUNDERS)
        data = self.directory / name_of(host)
        run(server_binary(), "restore", backup, name_of(host), f"{host}:2379", "--data-dir", data)
        self.start(*FOUNDERS)

    def take_over(self, etcd: Store) -> None:
        """Replaces a running etcd on the same addresses, in the steps of docs/migration/kubernetes.md."""
        imported = self.directory / "imported"
        with self._staging_node() as server:
            source = flags(
                from_etcd=client_url(FOUNDERS[0]),
                cacert=self.kubeadm.store_ca,
                cert=self.kubeadm.client_cert,
                key=self.kubeadm.client_key,
            )
            run(*server, "import", *source, "--endpoints", STAGING)
            run(*server, "backup", "--endpoints", STAGING, "--output", imported)
        etcd.close()
        self.restore(imported)

    @contextmanager
    def _staging_node(self) -> Iterator[list[str | Path]]:
        """Yields the command that runs `raft-server` with the node's certificate."""
        staging = self.directory / "staging"
        run(server_binary(), "certs", "staging", "--dir", staging)
        files = {"CA": "ca.crt", "CERT": "staging.crt", "KEY": "staging.key"}
        variables = [f"RAFT_TLS_{name}={staging / file}" for name, file in files.items()]
        server: list[str | Path] = ["env", *variables, server_binary()]
        options = ["--single", "--tls-client-auth", f"--data-dir={staging}/data"]
        process = Process([*server, "staging", STAGING.split(":")[1], *options], staging / "log")
        try:
            eventually(
                lambda: run(*server, "client", "probe", "ready", "--endpoints", STAGING), "it is ready"
            )
            yield server
        finally:
            process.kill()


class EtcdStore(Store):
    """etcd, with the options of kubeadm's manifest."""

    def __init__(self, directory: Path, kubeadm: Kubeadm, binary: Path) -> None:
        super().__init__(directory, kubeadm)
        self.binary = binary

    def command(self, host: str) -> list[str | Path]:
        files = self.kubeadm.member_files(host)
        options = flags(
            name=name_of(host),
            data_dir=self.directory / name_of(host),
            listen_client_urls=client_url(host),
            advertise_client_urls=client_url(host),
            listen_peer_urls=f"https://{host}:2380",
            initial_advertise_peer_urls=f"https://{host}:2380",
            listen_metrics_urls=f"http://{host}:{METRICS_PORT}",
            initial_cluster=",".join(f"{name_of(one)}=https://{one}:2380" for one in self.members),
            initial_cluster_state="new" if host in FOUNDERS else "existing",
            client_cert_auth="true",
            trusted_ca_file=files / "ca.crt",
            cert_file=files / "server.crt",
            key_file=files / "server.key",
            peer_client_cert_auth="true",
            peer_trusted_ca_file=files / "ca.crt",
            peer_cert_file=files / "peer.crt",
            peer_key_file=files / "peer.key",
            snapshot_count=10000,
            experimental_watch_progress_notify_interval="5s",
        )
        return [self.binary, *options]

    def announce(self, host: str) -> None:
        self.reconfigure("add", name_of(host), f"--peer-urls=https://{host}:2380")

    def reconfigure(self, *arguments: str) -> None:
        """Retries: etcd refuses for five seconds after a restart, and its response can get lost."""

        def attempt() -> bool:
            try:
                self.etcdctl("member", *arguments)
            except AssertionError as error:
                if not re.search("member not found|already exist", str(error)):
                    raise
            return True

        eventually(attempt, "etcd accepts the change", 60, interval=1)
