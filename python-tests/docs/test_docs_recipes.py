"""Runs the manual's recipes for several hosts, with a network namespace for each host."""

import json
import os
import re
import time
from pathlib import Path

import pytest
from raft_harness import Node, Process, eventually, namespaces, server_binary
from raft_harness.c_toolchain import require_tools
from raft_harness.cli import run
from raft_harness.namespaces import NamespaceCluster, NamespaceNode
from raft_harness.process import REPOSITORY
from raft_harness.stateful_set import StatefulSet
from raft_harness.tls import Certificates

REASON = namespaces.unavailable_reason()
pytestmark = [
    pytest.mark.long,
    pytest.mark.deadline(400),
    pytest.mark.skipif(REASON is not None, reason=str(REASON)),
]


def section(page: str, title: str) -> str:
    """The text up to the next heading, with the addresses of the namespaces."""
    text = (REPOSITORY / "docs" / page).read_text().split(f"# {title}\n")[1]
    return text.partition("\n##")[0].replace("10.0.0.", "10.77.0.")


def commands(page: str, title: str) -> list[str]:
    found = re.findall(r"^ *\$ (.*)", section(page, title), re.MULTILINE)
    assert found
    return found


class MutualTlsNode(NamespaceNode):
    def command(self) -> list[str | Path]:
        options = Certificates(self.cluster.directory / "raft-certs").options(self.node_id)
        return [*super().command(), *options, "--tls-client-auth"]


class MutualTlsCluster(NamespaceCluster):
    def _make_nodes(self, size: int) -> list[Node]:
        return [MutualTlsNode(self, n) for n in range(size)]


def test_new_connections_work_after_each_step_of_a_ca_rotation(make_cluster):
    cluster = make_cluster(kind=MutualTlsCluster)
    certs = cluster.directory / "raft-certs"
    Certificates.make(certs, *(f"{node.node_id}={node.host}" for node in cluster))
    old = cluster.directory / "old-certs"
    run(["cp", "-r", certs, old])

    def write(node, identity=certs, timeout="20s"):
        env = {
            "RAFT_TLS_CA": str(certs / "ca.crt"),
            "RAFT_TLS_CERT": str(identity / "client.crt"),
            "RAFT_TLS_KEY": str(identity / "client.key"),
        }
        return cluster.client("set", "k", "v", "--endpoints", node.address, "--timeout", timeout, env=env)

    def reloads():
        return [node.log_text().count("read the new certificates") for node in cluster]

    def run_step(command):
        before = reloads()
        path = f"{server_binary().parent}:{os.environ['PATH']}"
        assert run(["sh", "-c", command], cluster.directory, {"PATH": path}).code == 0
        if "raft-certs" in command:
            eventually(lambda: all(map(int.__gt__, reloads(), before)), "all nodes have reloaded")

    for node in cluster:
        node.start()
    for n, command in enumerate(commands("operations/security.md", "Rotate the certificate authority")):
        run_step(command)
        assert [write(node).err for node in cluster] == [""] * 3, command
        # Open connections between the members would hide a fault.
        assert cluster[n % 3].stop() == 0
        assert write(cluster[n % 3].start()).err == "", command
    assert all(write(node, old, "1s").code == 3 for node in cluster)


def test_nginx_keeps_locks_and_accepts_large_values_while_a_host_is_off(make_cluster, tmp_path):
    require_tools("nginx")
    cluster = make_cluster(kind=NamespaceCluster).start()
    text = section("reference/http.md", "Load balancers and reverse proxies")
    (shown,) = re.findall(r"```nginx\n(.*?)```", text, re.DOTALL)
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = "".join(f"{kind}_temp_path {tmp_path / kind};" for kind in kinds)
    main = f"daemon off; master_process off; user root; pid {tmp_path}/pid; error_log stderr; events {{}}"
    (tmp_path / "nginx.conf").write_text(f"{main} http {{ access_log off; {paths}\n{shown} }}")
    env = {"RAFT_ENDPOINTS": "127.0.0.1:80"}
    processes: list[Process] = []

    def start(*command):
        with namespaces.inside(cluster.hub):
            processes.append(Process(command, tmp_path / f"{len(processes)}.log", tmp_path, env))

    try:
        start("nginx", "-e", "stderr", "-c", tmp_path / "nginx.conf")
        assert cluster.client("set", "large", "-", stdin="x" * 1_500_000, env=env).err == ""
        for n in range(6):
            start(server_binary(), "client", "lock", f"l{n}", "--", "sh", "-c", f">{n}.held; exec sleep 300")
        eventually(lambda: len(list(tmp_path.glob("*.held"))) == 6, "all locks are held")
        off = cluster.wait_for_leader()
        namespaces.run("ip", "netns", "exec", off.namespace, "iptables", "-w", "-A", "INPUT", "-j", "DROP")
        off.kill()
        cluster.wait_for_leader()
        three_ttls = time.monotonic() + 30
        while time.monotonic() < three_ttls:
            assert cluster.client("set", "k", "v", "--timeout", "10s", env=env).err == ""
        assert not [process.output() for process in processes if not process.running]
    finally:
        for process in processes:
            process.kill()


def test_a_stateful_set_scales_up_and_down_and_up_again(make_cluster):
    cluster = make_cluster(5, kind=StatefulSet)
    first = cluster[0]

    def status(*options):
        names = [f"{pod.node_id}.raft-members:12000" for pod in cluster if pod.running]
        endpoints = ["--endpoints", ",".join(names)] if len(names) > 3 else []
        return first.execute("client", "status", *endpoints, *options).out

    def tolerance():
        verdict = json.loads(status("-o", "json"))["verdict"]
        return len(verdict["voters"]), verdict["failure_tolerance"]

    def follow(title, expected):
        steps = re.findall(r"(?ms)^```diff\n(.*?)^```|^\$ (.*?)$", section("operations/deployment.md", title))
        assert steps
        for diff, command in steps:
            if diff:
                cluster.edit(diff)
            else:
                cluster.kubectl(command)
        eventually(lambda: tolerance() == expected, f"voters and tolerance are {expected}")
        assert "no answer" not in status()
        return first.execute("client", "incr", "steps").out

    assert follow("Kubernetes", (3, 1)) == "1\n"
    assert follow("Scale up", (5, 2)) == "2\n"
    assert follow("Upgrade the image", (5, 2)) == "3\n"
    assert follow("Scale down", (3, 1)) == "4\n"
    assert follow("Scale up", (5, 2)) == "5\n"
