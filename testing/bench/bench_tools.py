"""What the benchmarks share: an etcd cluster, the load generator, and notes about the machine."""

import json
import os
import platform
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Any, Self

REPOSITORY = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(REPOSITORY / "python-tests"))
os.environ.setdefault("RAFT_PROFILE", "release")

from raft_harness import Cluster, Http, Node, Process, Unreachable, eventually
from raft_harness.ports import free_ports
from raft_harness.process import build_directory
from raft_harness.procfs import memory_bytes


@contextmanager
def scratch_directory() -> Iterator[Path]:
    """Creates a directory on the repository's disk, and removes it afterwards."""
    (REPOSITORY / "target").mkdir(exist_ok=True)
    path = Path(tempfile.mkdtemp(prefix="bench-", dir=REPOSITORY / "target"))
    try:
        yield path
    finally:
        shutil.rmtree(path, ignore_errors=True)


class EtcdCluster:
    """etcd members on loopback. Options that are not given have etcd's defaults."""

    def __init__(self, directory: Path, binary: Path, size: int = 3, options: Sequence[str] = ()) -> None:
        self.directory, self.binary, self.options = directory, binary, list(options)
        ports = free_ports(2 * size)
        self.client_ports, self.peer_ports = ports[:size], ports[size:]
        # Where the other members connect. Set these before the start to put proxies in between.
        self.advertised_ports = self.peer_ports
        self.processes: list[Process] = []
        directory.mkdir(parents=True, exist_ok=True)

    def __enter__(self) -> Self:
        self.processes = [self.start_member(n) for n in range(len(self.client_ports))]
        eventually(self._answers, "etcd answers", 30)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for process in self.processes:
            process.kill()

    def start_member(self, n: int) -> Process:
        advertised = [f"http://127.0.0.1:{port}" for port in self.advertised_ports]
        members = ",".join(f"m{m}={url}" for m, url in enumerate(advertised))
        client = f"http://127.0.0.1:{self.client_ports[n]}"
        peer = f"http://127.0.0.1:{self.peer_ports[n]}"
        command: list[str | Path] = [self.binary, "--name", f"m{n}", "--data-dir", self.directory / f"m{n}"]
        command += ["--listen-client-urls", client, "--advertise-client-urls", client]
        command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", advertised[n]]
        command += ["--initial-cluster", members, "--initial-cluster-state", "new", "--log-level", "error"]
        return Process([*command, *self.options], self.directory / f"m{n}.log")

    def _answers(self) -> bool:
        body = {"key": "cHJvYmU=", "value": "MQ=="}
        try:
            replies = [Http("127.0.0.1", port).post("/v3/kv/put", body).status for port in self.client_ports]
        except Unreachable:
            return False
        return all(status == 200 for status in replies)

    def compact(self) -> None:
        """Drops old values, so that the database does not outgrow etcd's limit."""
        http = Http("127.0.0.1", self.client_ports[0])
        revision = http.post("/v3/kv/range", {"key": "cHJvYmU="}).ok()["header"]["revision"]
        # It refuses a revision that it has already compacted, and then there is nothing to do.
        http.post("/v3/kv/compaction", {"revision": revision, "physical": True}, timeout=60)

    @property
    def endpoints(self) -> str:
        return ",".join(f"127.0.0.1:{port}" for port in self.client_ports)


def etcd_binary() -> Path:
    """Returns ETCD_BIN, or Debian's binary, which testing/bench/get-etcd downloads."""
    if "ETCD_BIN" in os.environ:
        return Path(os.environ["ETCD_BIN"])
    done = subprocess.run(
        [REPOSITORY / "testing/bench/get-etcd"], stdout=subprocess.PIPE, text=True, check=True
    )
    return Path(done.stdout.strip())


_BUILD = "cargo build --release -p raft-server -p raft-bench"
_BUILD_OPENRAFT = (
    "cargo build --release --manifest-path testing/bench/openraft/Cargo.toml --target-dir target"
)


def load_generator(name: str = "raft-bench") -> Path:
    """Returns the binary. RAFT_BENCH_BIN, RAFT_BENCH_GRPC_BIN and so on name others."""
    variable = f"{name.upper().replace('-', '_')}_BIN"
    path = Path(os.environ.get(variable, build_directory() / name))
    if not path.exists():
        raise SystemExit(f"{path} is not there: {_BUILD_OPENRAFT if name.endswith('openraft') else _BUILD}")
    return path


def run_load(
    operation: str, target: str, endpoints: str, generator: str = "raft-bench", **options: object
) -> dict[str, Any]:
    """Runs a load generator once, and returns its results."""
    return run_generator(generator, operation, target=target, endpoints=endpoints, **options)


def run_generator(generator: str, operation: str, **options: object) -> dict[str, Any]:
    """The same for any options."""
    command: list[str | Path] = [load_generator(generator), operation]
    for name, value in options.items():
        command += [f"--{name.replace('_', '-')}", str(value)]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True)
    figures: dict[str, Any] = json.loads(done.stdout)
    return figures


def processes_of(cluster: Cluster) -> list[Process]:
    return [node.process for node in cluster if node.process]


def cpu_time(processes: Iterable[Process | subprocess.Popen[str]]) -> float:
    """Returns the CPU seconds that these processes have used."""
    return sum(cpu_time_of(process.pid) for process in processes)


def cpu_time_of(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) returns on Linux. /proc counts only in steps of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2)


def memory(node: Node | Process) -> tuple[int, int]:
    """Returns the process's memory (VmRSS), and its peak since the last `reset_peak_memory` (VmHWM)."""
    fields = memory_bytes(int(_proc_directory(node).name))
    return fields["VmRSS"], fields["VmHWM"]


def anonymous_memory(process: Process) -> int:
    """Returns the resident memory without mapped files, such as the program, which the kernel can evict."""
    return memory_bytes(process.pid)["RssAnon"]


def reset_peak_memory(node: Node | Process) -> None:
    """Resets VmHWM (proc(5), clear_refs)."""
    (_proc_directory(node) / "clear_refs").write_text("5")


def bytes_written(process: Process) -> int:
    """Returns the bytes that the process has sent to the storage layer (proc(5), write_bytes)."""
    return int((_proc_directory(process) / "io").read_text().partition("\nwrite_bytes:")[2].split()[0])


def _proc_directory(node: Node | Process) -> Path:
    process = node.process if isinstance(node, Node) else node
    assert process is not None
    return Path(f"/proc/{process.pid}")


def hardware() -> str:
    """Describes what stays the same between runs on this host."""
    model = "unknown processor"
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            model = line.partition(":")[2].strip()
            break
    memory = Path("/proc/meminfo").read_text().split()[1]
    kernel = platform.release().partition("-")[0]
    return f"{os.cpu_count()} cores, {model}, {int(memory) >> 20} GiB, Linux {kernel}"


def conditions() -> str:
    """Describes what differs between runs on this host."""
    return f"load {os.getloadavg()[0]:.2f}, disk sync {_fdatasync_micros():.0f} µs"


def machine_notes() -> list[str]:
    """Describes the machine, because the results depend on it."""
    return [f"{time.strftime('%Y-%m-%d %H:%M')}: {hardware()}", conditions()]


def _fdatasync_micros() -> float:
    took = []
    with scratch_directory() as directory:
        descriptor = os.open(directory / "probe", os.O_RDWR | os.O_CREAT)
        try:
            os.pwrite(descriptor, bytes(4 << 20), 0)
            os.fsync(descriptor)
            for n in range(300):
                began = time.perf_counter()
                os.pwrite(descriptor, os.urandom(4096), 4096 * n)
                os.fdatasync(descriptor)
                took.append(time.perf_counter() - began)
        finally:
            os.close(descriptor)
    return statistics.median(took) * 1e6


def quantile(sorted_values: Sequence[float], q: float) -> float:
    """Returns the value below which the share q of the values lies, by the nearest rank."""
    rank = max(0, min(len(sorted_values) - 1, round(q * len(sorted_values) + 0.5) - 1))
    return sorted_values[rank]
