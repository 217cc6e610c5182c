"""Runs the services of a Compose project, each in its own namespaces, unprivileged and with a read-only root.

Compose itself validates and merges the files. No container engine runs: this module emulates the manual's few
`docker compose` commands, and the test's own Python packages replace those that the Dockerfile installs.
"""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from raft_harness import namespaces
from raft_harness.c_toolchain import run
from raft_harness.namespaces import NamespaceCluster, NamespaceNode
from raft_harness.process import REPOSITORY, Process
from raft_harness.skip_report import not_installed
from raft_harness.waiting import eventually

VERSION = "5.5.1"
PROGRAM = REPOSITORY / "target/compose/bin/docker-compose"
# The test fails for any other key of a service, because it would not be emulated.
EMULATED_KEYS = {
    *("build", "command", "depends_on", "entrypoint", "environment", "healthcheck", "networks", "ports"),
    *("read_only", "restart", "secrets", "tmpfs", "volumes"),
}
SYSTEM_PATHS = ["/bin", "/lib", "/lib64", "/usr", "/etc/ld.so.cache", sys.base_prefix, sys.prefix]


def unavailable_reason() -> str | None:
    """The reason why a project cannot run on this host, or None if it can."""
    if not PROGRAM.exists() and shutil.which("micromamba") is None:
        return not_installed(["micromamba"])
    return namespaces.unavailable_reason()


def install() -> None:
    """Installs conda-forge's build of Compose below target/, unless it is there."""
    if not PROGRAM.exists():
        source = ["--override-channels", "--channel", "conda-forge", f"docker-compose={VERSION}"]
        run("micromamba", "create", "--yes", "--prefix", PROGRAM.parents[1], *source, timeout=300)


class Image:
    """What a Dockerfile says about its containers."""

    def __init__(self, context: Path, packages: Path) -> None:
        text = (context / "Dockerfile").read_text()
        (self.user,), (self.workdir,) = (re.findall(rf"(?m)^{it} (.+)", text) for it in ("USER", "WORKDIR"))
        assert int(self.user) > 0
        self.owned_directories = re.findall(r"install -d -o \w+ (.+)", text)[0].split()
        self.env = {
            "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
            "PYTHONPATH": str(packages),
            "HOME": re.findall(r"--home-dir (\S+)", text)[0],
            **dict(re.findall(r"(?m)^ENV (\w+)=(.+)", text)),
        }
        self.files = {str(path): Path(path) for path in [*SYSTEM_PATHS, packages] if Path(path).exists()}
        for source, target in re.findall(r"(?m)^COPY (\S+) ([^/\s]\S*)$", text):
            self.files[f"{self.workdir}/{target}"] = context / source


class Container:
    """One run of a service, at an address that no earlier container had."""

    def __init__(self, project: "ComposeProject", name: str, service: dict[str, Any]) -> None:
        assert set(service) <= EMULATED_KEYS
        assert service["read_only"]
        self.project, self.service, self.network = project, service, project.unused_networks.pop(0)
        self.log = project.directory / f"{name}.log"

    def start(self) -> None:
        self.process = Process(self.command(self.service["command"]), self.log)

    def command(self, arguments: Sequence[str]) -> list[str]:
        """Returns a command that runs a program as process 1, with the container's network and files."""
        project, image, service = self.project, self.project.image, self.service
        root = project.directory / "root"
        steps = [["mount", "-t", "tmpfs", "-o", "mode=755", "root", root]]

        def bind(source: Path, target: str, mode: str) -> None:
            path = Path(f"{root}{target}")
            steps.append(["mkdir", "-p", path if source.is_dir() else path.parent])
            steps.extend([] if source.is_dir() else [["touch", path]])
            steps.append(["mount", "--bind", "-o", mode, source, path])

        def create(kind: str, target: str) -> None:
            steps.extend([["mkdir", "-p", f"{root}{target}"], ["mount", "-t", kind, kind, f"{root}{target}"]])

        for target in [*service["tmpfs"], "/dev/shm"]:
            create("tmpfs", target)
        create("proc", "/proc")
        for device in ("/dev/null", "/dev/urandom"):
            bind(Path(device), device, "rw")
        for target, source in {**image.files, **project.etc}.items():
            bind(source, target, "ro")
        for volume in service.get("volumes", []):
            bind(project.volume(volume["source"], volume["target"]), volume["target"], "rw")
        for secret in service.get("secrets", []):
            bind(Path(project.config()["secrets"][secret["source"]]["file"]), secret["target"], "ro")
        steps.append(["mount", "-o", "remount,ro", root])
        variables = [f"{name}={value}" for name, value in {**image.env, **service["environment"]}.items()]
        enter = ["chroot", f"--userspec={image.user}:{image.user}", "--groups=", root]
        steps.append(["exec", *enter, "env", "-i", "-C", image.workdir, *variables, *arguments])
        script = "\n".join(shlex.join(map(str, step)) for step in steps)
        # Changing the user cancels --kill-child. So a shell remains, whose end ends the container.
        isolated = ["unshare", "--pid", "--fork", "--kill-child", "sh", "-c", '"$@"; exit', "-"]
        container = ["unshare", "--mount", "--ipc", "--uts", "--pid", "--fork", "sh", "-ec", script]
        return ["ip", "netns", "exec", self.network.namespace, *isolated, *container]

    def is_healthy(self) -> bool:
        assert self.process.running, self.log.read_text()
        check = self.command(self.service["healthcheck"]["test"][1:])
        return subprocess.run(check, capture_output=True, timeout=120, check=False).returncode == 0

    def stop(self) -> None:
        """Sends SIGTERM to process 1, which must exit cleanly."""
        if self.process.running:
            pid = self.process.pid
            for _ in range(3):
                (pid,) = map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())
            os.kill(pid, signal.SIGTERM)
        assert self.process.wait() == 0, self.log.read_text()


class ComposeProject:
    """A copy of a project's directory, and its containers."""

    def __init__(self, source: Path, directory: Path, network: NamespaceCluster, packages: Path) -> None:
        self.directory, self.hub = directory, network.hub
        self.context = Path(shutil.copytree(source, directory / "project"))
        self.image = Image(self.context, packages)
        self.unused_networks = [node for node in network if isinstance(node, NamespaceNode)]
        self.containers: dict[str, Container] = {}
        self.env = {"PATH": os.environ["PATH"], "HOME": str(directory), "CURL_HOME": str(directory)}
        self.etc = {
            f"/etc/{name}": directory / name for name in ("hosts", "nsswitch.conf", "passwd", "group")
        }
        (directory / "root").mkdir()
        (directory / "nsswitch.conf").write_text("hosts: files\npasswd: files\ngroup: files\n")
        (directory / "passwd").write_text(f"app:x:{self.image.user}:{self.image.user}::/tmp:/bin/sh\n")
        (directory / "group").write_text(f"app:x:{self.image.user}:\n")

    def config(self) -> dict[str, Any]:
        return json.loads(run(PROGRAM, "config", "--format", "json", cwd=self.context, env=self.env))

    def volume(self, name: str, target: str) -> Path:
        """As in Docker, a new volume has the owner of the image's directory."""
        if not (path := self.directory / "volumes" / name).exists():
            path.mkdir(parents=True)
            if target in self.image.owned_directories:
                os.chown(path, int(self.image.user), 0)
        return path

    def shell(self, line: str) -> str:
        """Runs a command of the manual, and returns its output."""
        match shlex.split(line):
            case ["export", assignment]:
                self.env.update([assignment.split("=")])
            case ["docker", "compose", "up", "--detach", *names]:
                self._up([name for name in names if name != "--wait"], waits="--wait" in names)
            case ["docker", "compose", "stop"]:
                for container in sorted(
                    self.containers.values(), key=lambda it: "depends_on" not in it.service
                ):
                    container.stop()
            case ["docker", "compose", "exec", "-T", name, *arguments, redirection] if redirection[0] == ">":
                (self.context / redirection[1:]).write_text(run(*self.containers[name].command(arguments)))
            case ["docker", "compose", "exec", name, *arguments]:
                return run(*self.containers[name].command(arguments))
            case ["docker", *_]:
                raise AssertionError(f"this command is not emulated: {line}")
            case _:
                return run("ip", "netns", "exec", self.hub, "sh", "-c", line, cwd=self.context, env=self.env)
        return ""

    def _up(self, names: list[str], *, waits: bool) -> None:
        """Starts the services after their dependencies, and replaces those whose definition has changed."""
        services, started = self.config()["services"], set()

        def start(name: str) -> None:
            for other, dependency in services[name].get("depends_on", {}).items():
                start(other)
                if dependency["condition"] == "service_healthy":
                    self._wait_until_healthy(other)
                else:
                    assert dependency["condition"] == "service_completed_successfully"
                    assert self.containers[other].process.wait(120) == 0
            old = self.containers.get(name)
            if name not in started and not (old and old.process.running and old.service == services[name]):
                if old:
                    old.stop()
                self.create(name, services[name])
            started.add(name)

        for name in names or services:
            start(name)
        for name in names if waits else []:
            self._wait_until_healthy(name)

    def _wait_until_healthy(self, name: str) -> None:
        eventually(self.containers[name].is_healthy, f"{name} is healthy", 120, 0.5)

    def create(self, name: str, service: dict[str, Any]) -> None:
        """Starts a new container for a service, and publishes its name and ports."""
        self.remove(name)
        self.containers[name] = Container(self, name, service)
        self._publish()
        self.containers[name].start()

    def remove(self, name: str) -> None:
        """Kills a service's container. Its address becomes unreachable, and its name unknown."""
        if container := self.containers.pop(name, None):
            container.process.kill()
            inside = ["ip", "netns", "pids", container.network.namespace]
            eventually(lambda: not run(*inside), f"the processes of {name} have ended")
            run("ip", "-n", container.network.namespace, "link", "set", "eth0", "down")
            self._publish()

    def _publish(self) -> None:
        hosts, ports = ["127.0.0.1 localhost\n"], []
        for name, container in self.containers.items():
            hosts.append(f"{container.network.host} {name}\n")
            for port in container.service.get("ports", []):
                target = f"{container.network.host}:{port['target']}"
                ports.append(f"connect-to = localhost:{port['published']}:{target}\n")
        (self.directory / "hosts").write_text("".join(hosts))
        (self.directory / ".curlrc").write_text("".join(ports))

    def close(self) -> None:
        """Removes the containers, and prints their logs."""
        for name in list(self.containers):
            self.remove(name)
        for log in sorted(self.directory.glob("*.log")):
            print(f"-- {log.stem}\n{log.read_text()}")
