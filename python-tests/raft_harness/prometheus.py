"""A Prometheus that watches nodes with the alerts of packaging/monitoring/."""

import json
import re
import shutil
import time
import urllib.parse
import urllib.request
from collections.abc import Iterable
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from raft_harness.cluster import Node
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY, Process
from raft_harness.waiting import TIMEOUT, eventually

RULES = REPOSITORY / "packaging/monitoring/alerts.yml"
UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86400}


def _seconds(text: str) -> float:
    return int(text[:-1]) * UNITS[text[-1]]


def speed_up_rules(rules: str, times: float, patience: float = float("inf")) -> str:
    """The rules with their periods divided by the factor, and no wait longer than `patience` seconds."""

    def window(found: re.Match[str]) -> str:
        return f"[{max(1000, round(_seconds(found[1]) * 1000 / times))}ms]"

    def wait(found: re.Match[str]) -> str:
        return f"for: {round(min(_seconds(found[1]) / times, patience) * 1000)}ms"

    rules = re.sub(r"\[(\d+[smhd])\]", window, rules)
    return re.sub(r"\bfor: (\d+[smhd])\b", wait, rules)


class Prometheus:
    """Scrapes the nodes every `interval` seconds, and evaluates the rules as often."""

    def __init__(self, directory: Path, rules: str, interval: float) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory, self.interval = directory, interval
        self.port = free_ports(1)[0]
        self.begun = time.monotonic()
        self._process: Process | None = None
        (directory / "alerts.yml").write_text(rules)

    def watch(self, *jobs: tuple[str, Iterable[Node]], extra: Iterable[str] = ()) -> Self:
        """Starts it. Each job has a scheme and its nodes; `extra` has further addresses."""
        every = f"{round(self.interval * 1000)}ms"
        scrapes = [
            {
                "job_name": "raft" if scheme == "http" else f"raft-{scheme}",
                "scheme": scheme,
                "static_configs": [{"targets": [node.address for node in nodes]}],
                "tls_config": {"insecure_skip_verify": True},
            }
            for scheme, nodes in jobs
        ]
        scrapes[0]["static_configs"].append({"targets": list(extra)})  # type: ignore[attr-defined]
        config = {
            "global": {"scrape_interval": every, "scrape_timeout": every, "evaluation_interval": every},
            "rule_files": ["alerts.yml"],
            "scrape_configs": scrapes,
        }
        # JSON is YAML, too.
        (self.directory / "prometheus.yml").write_text(json.dumps(config))
        command = shutil.which("prometheus")
        assert command
        options = [
            f"--config.file={self.directory / 'prometheus.yml'}",
            f"--storage.tsdb.path={self.directory / 'data'}",
            f"--web.listen-address=127.0.0.1:{self.port}",
            "--log.level=warn",
        ]
        self._process = Process([command, *options], self.directory / "log")
        eventually(self._is_ready, f"Prometheus is ready: {self.directory / 'log'}")
        self.begun = time.monotonic()
        return self

    def _is_ready(self) -> bool:
        try:
            return bool(self.query("vector(1)"))
        except OSError:
            return False

    def query(self, question: str) -> list[dict[str, Any]]:
        """Runs a query, and returns labels and values."""
        address = f"http://127.0.0.1:{self.port}/api/v1/query?query={urllib.parse.quote(question)}"
        with urllib.request.urlopen(address, timeout=TIMEOUT) as answer:
            found: list[dict[str, Any]] = json.load(answer)["data"]["result"]
            return found

    def alerts(self, state: str) -> dict[str, float]:
        """The alerts that have been in this state since the start, and for how many seconds in total."""
        since = round(time.monotonic() - self.begun) + 10
        counts = self.query(f'count_over_time(ALERTS{{alertstate="{state}"}}[{since}s])')
        found: dict[str, float] = {}
        for series in counts:
            labels = {name: value for name, value in series["metric"].items() if name != "alertstate"}
            name = labels.pop("alertname")
            labels.pop("__name__", None)
            where = ", ".join(f"{label}={value}" for label, value in sorted(labels.items()))
            found[f"{name} ({where})"] = int(series["value"][1]) * self.interval
        return found

    def fires(self, alert: str) -> bool:
        """Whether the alert is firing now."""
        return bool(self.query(f'ALERTS{{alertstate="firing", alertname="{alert}"}}'))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._process is not None:
            self._process.kill()
