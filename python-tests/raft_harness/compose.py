"""Runs the services of a Compose project, each in its own namespaces, unprivileged and with a read-only root.

Compose itself validates and merges the files. No container engine runs: this module emulates the manual's few
`docker compose` commands, and the test's own Python packages replace those that the Dockerfile installs. It
follows Compose's rules for which containers are replaced, and for the order in which they stop and start.
"""

import hashlib
import itertools
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Sequence
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any

import raft_py

from raft_harness import namespaces
from raft_harness.c_toolchain import run
from raft_harness.namespaces import NamespaceCluster, NamespaceNode
from raft_harness.process import REPOSITORY, Process
from raft_harness.skip_report import not_installed
from raft_harness.waiting import eventually

VERSION = "5.5.1"
PROGRAM = REPOSITORY / "target/compose/bin/docker-compose"
# The test fails for any other key of a service, so that it does not ignore one unnoticed.
EMULATED_KEYS = {
    *("build", "command", "depends_on", "entrypoint", "environment", "healthcheck", "networks", "ports"),
    *("read_only", "restart", "secrets", "tmpfs", "volumes"),
}
UNENFORCED_KEYS = {"mem_limit", "stop_grace_period"}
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


def _in_dependency_order(services: dict[str, Any]) -> list[list[str]]:
    """Groups the services, so that each depends only on services in earlier groups."""
    sorter = TopologicalSorter({name: service.get("depends_on", {}) for name, service in services.items()})
    sorter.prepare()
    groups = []
    while ready := sorter.get_ready():
        groups.append(list(ready))
        sorter.done(*ready)
    return groups


class Image:
    """One stage of a Dockerfile. Its digest covers its instructions, and the files that they copy."""

    def __init__(self, project: "ComposeProject", target: str | None) -> None:
        text = re.sub(r"(?m)^(#.*)?\n", "", (project.context / "Dockerfile").read_text())
        stages = re.findall(r"(?ms)^FROM .*?(?=^FROM |\Z)", text)
        text = next(it for it in stages if f" AS {target}\n" in it) if target else stages[-1]
        assert text.startswith("FROM python:"), "a stage that extends another is not emulated"
        (self.user,) = re.findall(r"(?m)^USER (.+)", text)
        assert int(self.user) > 0
        self.workdir = "".join(re.findall(r"(?m)^WORKDIR (.+)", text)) or "/"
        self.owned_directories = re.findall(r"install -d -o \w+ (.+)", text)[0].split()
        self.env = {
            "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
            "PYTHONPATH": str(project.packages),
            # The test's packages have no bytecode, unlike an image's. So the containers share a cache.
            "PYTHONPYCACHEPREFIX": "/bytecode",
            "HOME": "".join(re.findall(r"--home-dir (\S+)", text)) or "/",
            **dict(re.findall(r"(?m)^ENV (\w+)=(.+)", text)),
        }
        # An editable installation of raft_py is outside sys.prefix.
        shared = [*SYSTEM_PATHS, project.packages, Path(raft_py.__file__).parent]
        self.files = {str(path): Path(path) for path in shared if Path(path).exists()}
        copies = Path(tempfile.mkdtemp(prefix="image-", dir=project.directory))
        for pattern, directory in re.findall(r"(?m)^COPY (\S+) (\S+)$", text):
            path = Path(self.workdir, directory)
            self.files[str(path)] = copies / path.relative_to("/")
            self._copy(project.context, pattern, self.files[str(path)])
        contents = [path.read_bytes() for path in sorted(copies.rglob("*")) if path.is_file()]
        self.digest = hashlib.sha256(b"".join([text.encode(), *contents])).hexdigest()

    @staticmethod
    def _copy(context: Path, pattern: str, directory: Path) -> None:
        """Copies the files that match, or for "." all files that .dockerignore does not list."""
        directory.mkdir(parents=True)
        if pattern == ".":
            ignored = shutil.ignore_patterns(*(context / ".dockerignore").read_text().splitlines())
            shutil.copytree(context, directory, ignore=ignored, dirs_exist_ok=True)
        else:
            (source,) = context.glob(pattern)
            shutil.copy(source, directory)


class Container:
    """One run of a service, at another address than the service's previous container."""

    def __init__(self, project: "ComposeProject", name: str, service: dict[str, Any]) -> None:
        assert set(service) <= EMULATED_KEYS | UNENFORCED_KEYS
        assert service["read_only"]
        self.project, self.service, self.network = project, service, project.unused_networks.pop(0)
        self.image, self.log = project.images[name], project.directory / f"{name}.log"
        self.is_paused = False

    def start(self) -> None:
        self.process = Process(self.command(self.service["command"]), self.log)

    def command(self, arguments: Sequence[str]) -> list[str]:
        """Returns a command that runs a program as process 1, with the container's network and files."""
        project, image, service = self.project, self.image, self.service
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
        bind(project.directory / "bytecode", "/bytecode", "rw")
        for volume in service.get("volumes", []):
            bind(project.volume(volume["source"], volume["target"], image), volume["target"], "rw")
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

    def becomes_healthy(self) -> bool:
        """Waits until the health check passes. Returns False if the container has exited or is paused."""

        def has_failed() -> bool:
            return self.is_paused or not self.process.running

        def passes() -> bool:
            check = self.command(self.service["healthcheck"]["test"][1:])
            return subprocess.run(check, capture_output=True, timeout=120, check=False).returncode == 0

        eventually(lambda: has_failed() or passes(), f"{self.log.stem} is healthy", 120, 0.5)
        return not has_failed()

    def send(self, number: signal.Signals) -> None:
        """Sends a signal to process 1."""
        pid = self.process.pid
        for _ in range(3):
            (pid,) = map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())
        os.kill(pid, number)
        self.is_paused = number == signal.SIGSTOP


def stop(containers: Iterable[Container]) -> None:
    """Sends SIGTERM to the running containers at the same time. Each must exit cleanly."""
    running = [container for container in containers if container.process.running]
    for container in running:
        container.send(signal.SIGTERM)
    for container in running:
        assert container.process.wait() == 0, container.log.read_text()


class ComposeProject:
    """A copy of a project's directory, and its containers."""

    def __init__(self, source: Path, directory: Path, network: NamespaceCluster, packages: Path) -> None:
        self.directory, self.hub, self.packages = directory, network.hub, packages
        leftovers = shutil.ignore_patterns("*.whl", "secrets")
        self.context = Path(shutil.copytree(source, directory / "project", ignore=leftovers))
        self.wheel = self.context / "raft_py-0-py3-none-any.whl"
        self.wheel.write_text("Nothing installs this file, but a change of it changes the images.")
        self.images: dict[str, Image] = {}
        self.unused_networks = [node for node in network if isinstance(node, NamespaceNode)]
        self.containers: dict[str, Container] = {}
        self.env = {"PATH": os.environ["PATH"], "HOME": str(directory), "CURL_HOME": str(directory)}
        self.etc = {
            f"/etc/{name}": directory / name for name in ("hosts", "nsswitch.conf", "passwd", "group")
        }
        (directory / "root").mkdir()
        (directory / "nsswitch.conf").write_text("hosts: files\npasswd: files\ngroup: files\n")
        user = Image(self, None).user
        (directory / "bytecode").mkdir()
        os.chown(directory / "bytecode", int(user), 0)
        (directory / "passwd").write_text(f"app:x:{user}:{user}::/tmp:/bin/sh\n")
        (directory / "group").write_text(f"app:x:{user}:\n")

    def config(self) -> dict[str, Any]:
        return json.loads(run(PROGRAM, "config", "--format", "json", cwd=self.context, env=self.env))

    def volume(self, name: str, target: str, image: Image) -> Path:
        """As in Docker, a new volume has the owner of the image's directory."""
        if not (path := self.directory / "volumes" / name).exists():
            path.mkdir(parents=True)
            if target in image.owned_directories:
                os.chown(path, int(image.user), 0)
        return path

    def shell(self, line: str) -> str:
        """Runs a command of the manual, and returns its output."""
        match shlex.split(line):
            case ["export", assignment]:
                self.env.update([assignment.split("=")])
            case ["docker", "compose", "up", *words]:
                options = {word for word in words if word.startswith("--")}
                assert {"--detach"} <= options <= {"--build", "--detach", "--no-deps", "--wait"}
                self._up([word for word in words if word not in options], options)
            case ["docker", "compose", "stop"]:
                for group in reversed(_in_dependency_order(self.config()["services"])):
                    stop(self.containers[name] for name in group if name in self.containers)
            case ["docker", "compose", "exec", "-T", name, *arguments, redirection] if redirection[0] == ">":
                (self.context / redirection[1:]).write_text(run(*self.containers[name].command(arguments)))
            case ["docker", "compose", "exec", name, *arguments]:
                return run(*self.containers[name].command(arguments))
            case ["docker", *_]:
                raise AssertionError(f"this command is not emulated: {line}")
            case _:
                return run("ip", "netns", "exec", self.hub, "sh", "-c", line, cwd=self.context, env=self.env)
        return ""

    def _select(self, names: list[str], *, with_dependencies: bool) -> dict[str, Any]:
        """Returns the named services, or all if there are no names."""
        services = self.config()["services"]
        selected = set(names or services)
        for group in reversed(_in_dependency_order(services)) if with_dependencies else []:
            for name in selected.intersection(group):
                selected.update(services[name].get("depends_on", {}))
        return {name: services[name] for name in selected}

    def _up(self, names: list[str], options: set[str]) -> None:
        """Like Compose, first removes all containers whose definition or image has changed, and only then
        starts the services. Both steps begin with the dependencies."""
        services = self._select(names, with_dependencies="--no-deps" not in options)
        groups = [[name for name in group if name in services] for group in _in_dependency_order(services)]
        for name, service in services.items():
            if "--build" in options or name not in self.images:
                self.images[name] = Image(self, service["build"].get("target"))

        def is_outdated(name: str) -> bool:
            old = self.containers[name]
            return (old.service, old.image.digest) != (services[name], self.images[name].digest)

        for group in groups:
            outdated = [name for name in group if name in self.containers and is_outdated(name)]
            stop(self.containers[name] for name in outdated)
            for name in outdated:
                self.remove(name)
        for name in itertools.chain(*groups):
            self._start(name, services)
        for name in services if "--wait" in options else []:
            assert self._wait_for(name, "service_healthy"), f"{name} failed to start"

    def _start(self, name: str, selected: dict[str, Any]) -> None:
        """Waits for those dependencies of a service that are selected, and starts it unless it is running."""
        for other, dependency in selected[name].get("depends_on", {}).items():
            if other in selected:
                is_met = self._wait_for(other, dependency["condition"])
                assert is_met or not dependency["required"], f"dependency {other} failed to start"
        if name not in self.containers or not self.containers[name].process.running:
            self.create(name, selected[name])

    def _wait_for(self, name: str, condition: str) -> bool:
        """Returns whether a service meets a condition of `depends_on`, once that is decided."""
        if condition == "service_healthy":
            return self.containers[name].becomes_healthy()
        assert condition == "service_completed_successfully"
        return self.containers[name].process.wait(120) == 0

    def create(self, name: str, service: dict[str, Any]) -> None:
        """Starts a new container for a service, and publishes its name and ports."""
        self.remove(name)
        self.containers[name] = Container(self, name, service)
        run("ip", "-n", self.containers[name].network.namespace, "link", "set", "eth0", "up")
        self._publish()
        self.containers[name].start()

    def remove(self, name: str) -> None:
        """Kills a service's container. Its address becomes unreachable, and its name unknown."""
        if container := self.containers.pop(name, None):
            container.process.kill()
            namespace = container.network.namespace
            processes = ["ip", "netns", "pids", namespace]
            eventually(lambda: not run(*processes), f"the processes of {name} have ended")
            # A process leaves that list before its last thread closes its sockets. Docker waits for that too.
            connections = ["ss", "--net", namespace, "--no-header", "--tcp", "state", "established"]
            eventually(lambda: not run(*connections), f"the connections of {name} are closed")
            run("ip", "-n", namespace, "link", "set", "eth0", "down")
            self.unused_networks.append(container.network)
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
