"""A Compose project in a container engine."""

import json
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raft_harness.container_engine import Engine


class ComposeProject:
    """Runs the manual's commands in a directory, as one shell would."""

    def __init__(self, engine: Engine, directory: Path) -> None:
        self.engine = engine
        self.directory = directory
        self.env = {"COMPOSE_PROJECT_NAME": engine.prefix}

    def shell(self, line: str) -> str:
        """Runs a line that must succeed, and returns its output. An `export` holds for later lines."""
        command, *arguments = shlex.split(line)
        if command == "export":
            self.env.update(assignment.split("=", 1) for assignment in arguments)
            return ""
        return self.engine.run("sh", "-c", line, cwd=self.directory, env=self.env)

    def container(self, service: str) -> str:
        return f"{self.engine.prefix}-{service}-1"

    def running(self) -> dict[str, tuple[str, str]]:
        """The container's ID and start time for each service that runs."""
        rows = map(json.loads, self.shell("docker compose ps --format json").splitlines())
        containers = {row["Service"]: self.engine.inspect(row["ID"]) for row in rows}
        return {service: (it["Id"], it["State"]["StartedAt"]) for service, it in containers.items()}

    def remove(self, service: str) -> None:
        """Kills a service's container, and removes it."""
        self.engine.docker("kill", self.container(service))
        self.engine.docker("rm", "--force", self.container(service))

    @contextmanager
    def paused(self, service: str) -> Iterator[None]:
        self.engine.docker("pause", self.container(service))
        try:
            yield
        finally:
            self.engine.docker("unpause", self.container(service))

    def disconnect(self, service: str) -> None:
        self.engine.docker("network", "disconnect", self._network, self.container(service))

    def connect(self, service: str) -> None:
        self.engine.docker("network", "connect", "--alias", service, self._network, self.container(service))

    @property
    def _network(self) -> str:
        return f"{self.engine.prefix}_default"

    def close(self) -> None:
        """Prints the logs, and removes the containers and their volumes."""
        print(self.shell("docker compose logs --no-color --tail 100"))
        self.shell("docker compose down --volumes --remove-orphans --timeout 0")
