"""A container engine for the tests: the host's Docker if it runs, and otherwise a private Podman.

Both are used through Docker's own CLI and Compose. Podman runs in namespaces of its own, so its containers,
bridges and firewall rules are invisible to the host.
"""

import json
import os
import resource
import shutil
import subprocess
import uuid
from pathlib import Path

import pytest

from raft_harness import namespaces
from raft_harness.c_toolchain import require_tools, run
from raft_harness.process import REPOSITORY, Process, clean_environment
from raft_harness.waiting import eventually

TOOLS = REPOSITORY / "target/container-tools"
# Debian 12's are too old. Its Podman fails to inspect a container that is just exiting, and its name
# server drops queries whenever a container starts or stops.
PACKAGES = [
    "aardvark-dns=1.16.0",
    "docker-cli=29.5.2",
    "docker-compose=5.5.1",
    "netavark=1.17.2",
    "podman=5.8.2",
]
COMMAND_TIMEOUT = 900
PODMAN_SETTINGS = """
[containers]
default_ulimits = ["nofile={files}:{files}", "nproc={processes}:{processes}"]
log_driver = "k8s-file"
seccomp_profile = "{tools}/share/containers/seccomp.json"
[engine]
cgroup_manager = "cgroupfs"
conmon_path = ["{tools}/bin/conmon"]
events_logger = "file"
helper_binaries_dir = ["{tools}/bin", "{tools}/lib/podman"]
# Debian's. For runc 1.4, the limit of 0 processes that `docker run` sends no longer means "unlimited".
runtime = "{runc}"
[network]
firewall_driver = "iptables"
network_backend = "netavark"
network_config_dir = "/run/networks"
"""
# Podman leaves the schedule of health checks to systemd, so the loop runs them.
PODMAN_SERVICE = """
ip link set lo up
for directory in /run /dev/shm; do mount -t tmpfs tmpfs $directory; done
mount --bind storage /var/lib/containers
export HOME="$PWD"
podman system service --time 0 "$DOCKER_HOST" &
while sleep 1; do
  for container in $(podman ps --quiet --filter health=starting --filter health=unhealthy); do
    podman healthcheck run "$container" >/dev/null || true
  done
done
"""


def docker_runs() -> bool:
    """Whether the host has a Docker engine that this user can reach, and Compose."""
    commands = [["docker", "info"], ["docker", "compose", "version"]]
    if shutil.which("docker") is None:
        return False
    return all(subprocess.run(it, capture_output=True, check=False).returncode == 0 for it in commands)


class Engine:
    """The host's Docker. Everything that a test creates in it has a name that begins with `prefix`."""

    def __init__(self) -> None:
        self.prefix = f"raft-test-{uuid.uuid4().hex[:8]}"
        self.env = clean_environment()
        self.wrapper: list[str] = []

    def run(self, *command: str | Path, cwd: Path | None = None, env: dict[str, str] | None = None) -> str:
        """Runs a command that must succeed, on the network where ports are published."""
        variables = {**self.env, **(env or {})}
        return run(*self.wrapper, *command, cwd=cwd, env=variables, timeout=COMMAND_TIMEOUT)

    def docker(self, *arguments: str | Path) -> str:
        return self.run("docker", *arguments)

    def inspect(self, container: str) -> dict:
        (details,) = json.loads(self.docker("container", "inspect", container))
        return details

    def logs(self, container: str) -> str:
        return self.run("sh", "-c", 'docker logs "$0" 2>&1', container)

    def leftovers(self) -> set[str]:
        """The containers, volumes and networks that exist, and that a test could have created."""
        containers = self.docker("container", "ls", "--all", "--format", "{{.Names}}")
        volumes = self.docker("volume", "ls", "--quiet")
        networks = self.docker("network", "ls", "--format", "{{.Name}}")
        return {*containers.split(), *volumes.split(), *networks.split()}

    def close(self) -> None:
        """Removes the images that Compose has built."""
        images = self.docker("image", "ls", "--format", "{{.Repository}}").split()
        if built := [image for image in images if image.startswith(self.prefix)]:
            self.docker("image", "rm", *built)


class Podman(Engine):
    """A Podman service that has no access to the internet, and keeps all its files in one directory."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        require_tools("iptables", "nsenter", "runc")
        if reason := namespaces.unavailable_reason():
            pytest.skip(reason)
        _install_tools()
        self.directory = directory
        self._configure()
        Path("/var/lib/containers").mkdir(exist_ok=True)
        isolated = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        command = [*isolated, "sh", "-ec", PODMAN_SERVICE]
        self.service = Process(command, directory / "service.log", directory, self.env)
        self.wrapper = ["nsenter", "--net", f"--target={self.service.pid}"]
        eventually((directory / "socket").exists, "Podman listens")

    def _configure(self) -> None:
        (self.directory / "storage").mkdir()
        plugins = self.directory / "cli-plugins"
        plugins.mkdir()
        (plugins / "docker-compose").symlink_to(TOOLS / "bin/docker-compose")
        # Podman refuses all images without a policy for signatures, which it looks for in its home directory.
        (self.directory / ".config").symlink_to(TOOLS / "etc")
        # Podman's own defaults exceed the limits of some hosts.
        _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
        _, processes = resource.getrlimit(resource.RLIMIT_NPROC)
        settings = self.directory / "containers.conf"
        runc = shutil.which("runc")
        settings.write_text(PODMAN_SETTINGS.format(tools=TOOLS, runc=runc, files=files, processes=processes))
        self.env |= {
            "CONTAINERS_CONF": str(settings),
            "DOCKER_BUILDKIT": "0",
            "DOCKER_CONFIG": str(self.directory),
            "DOCKER_HOST": f"unix://{self.directory}/socket",
            "PATH": f"{TOOLS}/bin{os.pathsep}{os.environ['PATH']}",
            "PODMAN_IGNORE_CGROUPSV1_WARNING": "1",
        }

    def leftovers(self) -> set[str]:
        """Includes the firewall rules for containers' subnets and ports."""
        rules = self.run("iptables-save").splitlines()
        return super().leftovers() | {rule for rule in rules if " 10." in rule}

    def close(self) -> None:
        self.service.kill()
        print(self.service.output())
        shutil.rmtree(self.directory / "storage")


def _install_tools() -> None:
    """Installs conda-forge's builds of the packages below target/, unless they are there."""
    if not TOOLS.exists():
        require_tools("micromamba")
        channel = ["--override-channels", "--channel", "conda-forge"]
        run("micromamba", "create", "--yes", "--prefix", TOOLS, *channel, *PACKAGES, timeout=300)
