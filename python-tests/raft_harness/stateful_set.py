"""Runs the pods of packaging/kubernetes/raft.yaml in network namespaces, with a hosts file for their names.

It emulates the few `kubectl` commands of the manual. No part of Kubernetes runs.
"""

import re
import secrets
import shlex
from collections.abc import Iterable
from pathlib import Path

from raft_harness.cli import CommandResult, run
from raft_harness.cluster import Node
from raft_harness.namespaces import PORT, NamespaceCluster, NamespaceNode
from raft_harness.process import REPOSITORY, server_binary
from raft_harness.waiting import eventually

MANIFEST = (REPOSITORY / "packaging/kubernetes/raft.yaml").read_text()
WITH_HOSTS = 'mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf && exec "$@"'


def _variables_in(manifest: str) -> dict[str, str]:
    return dict(re.findall(r'name: (RAFT_\w+),?\s+value: "?([^"\s]+)', manifest))


class Pod(NamespaceNode):
    """A node with the manifest's environment."""

    cluster: "StatefulSet"

    def __init__(self, cluster: "StatefulSet", n: int) -> None:
        super().__init__(cluster, n)
        self.node_id = f"raft-{n}"
        self.data = self.data.with_name(self.node_id)

    def _server(self) -> list[str | Path]:
        variables = (
            self.cluster.variables | {"RAFT_TOKEN_FILE": str(self.cluster.directory / "token")}
        ).items()
        env = [f"{name}={value.replace('$(NODE_ID)', self.node_id)}" for name, value in variables]
        # This also creates a private mount namespace.
        inside = ["ip", "netns", "exec", self.namespace]
        return [*inside, "sh", "-c", WITH_HOSTS, "-", "env", *env, server_binary()]

    def command(self) -> list[str | Path]:
        return [*self._server(), self.node_id, str(PORT)]

    def execute(self, *arguments: str) -> CommandResult:
        """Runs `raft-server` in the pod."""
        return run([*self._server(), *arguments], self.cluster.directory, timeout=90)

    def wait_ready(self) -> None:
        probe = ["client", "probe", "ready", "--endpoints", f"127.0.0.1:{PORT}"]
        eventually(lambda: self.execute(*probe).code == 0, f"{self} is ready", 90)


class StatefulSet(NamespaceCluster):
    """Its size is the maximum number of replicas."""

    def _make_nodes(self, size: int) -> list[Node]:
        self.manifest = MANIFEST
        self.variables = _variables_in(MANIFEST)
        self._applied_variables = set(self.variables)
        token = secrets.token_hex(32)
        (self.directory / "token").write_text(token)
        self.headers = {"authorization": f"Bearer {token}"}
        self.pods = [Pod(self, n) for n in range(size)]
        (self.directory / "nsswitch.conf").write_text("hosts: files\n")
        self.publish_names(self.pods)
        return [*self.pods]

    def publish_names(self, pods: Iterable[Node]) -> None:
        """Lets only the names of these pods resolve."""
        lines = (f"{pod.host} {pod.node_id}.raft-members\n" for pod in pods)
        (self.directory / "hosts").write_text("".join(lines))

    def edit(self, diff: str) -> None:
        """Replaces the removed lines of a diff in the manifest, unless it already has the added ones."""
        removed, added = (re.findall(rf"^\{sign}(.*)", diff, re.MULTILINE) for sign in "-+")
        (indent,) = set(re.findall(rf"^( *)(?:{removed[0]}|{added[0]})$", self.manifest, re.MULTILINE))
        old, new = ("".join(f"{indent}{line}\n" for line in lines) for lines in (removed, added))
        self.manifest = self.manifest.replace(old, new)
        assert new in self.manifest

    def kubectl(self, line: str) -> None:
        """Emulates a command line."""
        running = {pod.node_id: pod for pod in self.pods if pod.running}
        match shlex.split(line.rpartition("|")[2])[1:]:
            case ["create", "secret", "generic", name, "--from-file=token=/dev/stdin"]:
                assert f"secretName: {name}," in MANIFEST
            case ["apply", "-f", "packaging/kubernetes/raft.yaml"]:
                self._apply()
            case ["scale", "statefulset/raft", replicas]:
                self._scale(int(replicas.removeprefix("--replicas=")))
            case ["rollout", "status", "statefulset/raft"]:
                for pod in running.values():
                    pod.wait_ready()
            case ["set", "env", "statefulset/raft", *changes]:
                kept = {name: value for name, value in self.variables.items() if f"{name}-" not in changes}
                self._roll_out(kept | dict(change.split("=", 1) for change in changes if "=" in change))
            case ["exec", name, "--", "raft-server", *arguments]:
                done = running[name].execute(*arguments)
                assert done.code == 0, done
            case ["delete", "pvc", *claims]:
                for claim in claims:
                    self.by_id(claim.removeprefix("data-")).wipe()
            case _:
                raise AssertionError(f"this command is not emulated: {line}")

    def _apply(self) -> None:
        """Sets all fields of the manifest. As Kubernetes does, it keeps variables that no apply has set."""
        wanted = _variables_in(self.manifest)
        kept = {name: value for name, value in self.variables.items() if name not in self._applied_variables}
        self._applied_variables = set(wanted)
        self._scale(int(re.findall(r"replicas: (\d+)", self.manifest)[0]))
        self._roll_out(kept | wanted)

    def _roll_out(self, variables: dict[str, str]) -> None:
        if variables == self.variables:
            return
        self.variables = variables
        for pod in reversed([pod for pod in self.pods if pod.running]):
            assert pod.stop() == 0
            pod.start()
            pod.wait_ready()

    def _scale(self, replicas: int) -> None:
        for n, pod in enumerate(self.pods):
            if n < replicas and not pod.running:
                pod.start()
            elif n >= replicas and pod.running:
                assert pod.stop() == 0
