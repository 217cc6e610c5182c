"""The packages contain what a node needs, and their files match the server's options."""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from raft_harness import eventually
from raft_harness.c_quick_start import build_with_cmake
from raft_harness.cli import raft_server, run
from raft_harness.ports import free_ports
from raft_harness.process import REPOSITORY, Process, server_binary
from raft_harness.skip_report import not_installed

pytestmark = pytest.mark.full

PACKAGING = REPOSITORY / "packaging"
UNIT = PACKAGING / "debian/raft-server.service"
TOOLS = ["dpkg-deb", "strip", "readelf"]


def _build(kind: str) -> Path:
    """Packages the build under test."""
    env = {**os.environ, "BUILT": str(server_binary().parent)}
    done = subprocess.run([PACKAGING / "build", kind], env=env, capture_output=True, text=True, check=True)
    return Path(done.stdout.strip())


@pytest.mark.skipif(not all(map(shutil.which, TOOLS)), reason=not_installed(TOOLS))
def test_an_installed_debian_package_runs_a_node_and_notifies_systemd(tmp_path: Path) -> None:
    root, data = tmp_path / "root", tmp_path / "data"
    package = _build("deb")
    subprocess.run(["dpkg-deb", "--extract", package, root], check=True)
    control = subprocess.run(["dpkg-deb", "--field", package], capture_output=True, text=True, check=True)
    assert re.search(r"^Depends: libc6 \(>= 2\.\d+\), ", control.stdout, re.MULTILINE)
    (port,) = free_ports(1)
    settings = (root / "usr/share/raft-server/raft.toml").read_text().replace("/var/lib/raft/data", str(data))
    (config := root / "etc/raft/raft.toml").write_text(settings)
    (line,) = re.findall(r"^ExecStart=(.*)", UNIT.read_text(), re.MULTILINE)
    for said, here in {
        "${NODE_ID}": "node_0",
        "${PORT}": str(port),
        "/usr/": f"{root}/usr/",
        "/etc/": f"{root}/etc/",
    }.items():
        line = line.replace(said, here)
    unfinished = subprocess.run(line.split(), capture_output=True, text=True)
    assert "no members are listed below [peers]" in unfinished.stderr, (
        "a node alone would be a cluster of its own"
    )
    config.write_text(f'{settings}node_0 = "127.0.0.1:{port}"\n')
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(20)
        node = Process(line.split(), tmp_path / "log", tmp_path, {"NOTIFY_SOCKET": str(tmp_path / "notify")})
        try:
            assert systemd.recv(100) == b"READY=1"
            eventually(
                lambda: raft_server("client", "set", "k", "v", "--endpoints", f"127.0.0.1:{port}").code == 0,
                "the node takes a write",
            )
            assert (data / "identity").exists()
            # What logrotate and some supervisors send.
            node.send(signal.SIGHUP)
            node.send(signal.SIGUSR2)
            eventually(lambda: "SIGUSR2 changes nothing" in node.output(), "the node has both signals")
            for health in ("live", "ready"):
                assert raft_server("client", "probe", health, "--endpoints", f"127.0.0.1:{port}").code == 0
            node.send(signal.SIGTERM)
            assert systemd.recv(100) == b"STOPPING=1"
            assert node.wait(20) == 0
        finally:
            node.kill()


@pytest.mark.skipif(not shutil.which("strip"), reason=not_installed(["strip"]))
def test_the_archive_has_the_command_and_its_checksum(tmp_path: Path) -> None:
    archive = _build("archive")
    subprocess.run(["sha256sum", "--check", f"{archive.name}.sha256"], cwd=archive.parent, check=True)
    subprocess.run(["tar", "-C", tmp_path, "-xzf", archive], check=True)
    (top,) = tmp_path.iterdir()
    said = subprocess.run([top / "raft-server", "--version"], capture_output=True, text=True, check=True)
    assert said.stdout == raft_server("--version").out
    files = "LICENSE THIRD-PARTY-LICENSES docs monitoring raft-server.bash raft-server.service"
    assert all((top / name).exists() for name in [*files.split(), "raft.toml.example"])
    assert not (top / "raft.toml").exists(), "a server that is started there would read it"
    completion = run(
        ["bash", "-c", ". ./raft-server.bash && complete -p raft-server"],
        top,
        {"PATH": f"{top}:{os.environ['PATH']}"},
    )
    assert completion.code == 0, completion
    smoke_test = run([sys.executable, PACKAGING / "smoke_test.py", archive], timeout=150)
    assert smoke_test.code == 0, smoke_test


@pytest.mark.skipif(not shutil.which("cc"), reason=not_installed(["cc"]))
@pytest.mark.long
@pytest.mark.deadline(600)
def test_a_program_finds_the_packed_library(tmp_path: Path) -> None:
    library = _build("library")
    subprocess.run([sys.executable, PACKAGING / "smoke_test.py", library], check=True)
    subprocess.run(["tar", "-C", tmp_path, "-xzf", library], check=True)
    top = tmp_path / "usr/local"
    (source := tmp_path / "first_write.c").write_text("#include <raft.h>\nint main(void) { return 0; }\n")
    flags = ["-Wl,--no-as-needed", f"-L{top}/lib", "-lraft", f"-Wl,-rpath,{top}/lib"]
    subprocess.run(["cc", source, f"-I{top}/include", *flags, "-o", tmp_path / "program"], check=True)
    subprocess.run([tmp_path / "program"], check=True)
    build_with_cmake(top, tmp_path)


def test_the_node_has_what_the_files_use() -> None:
    text = raft_server("--help").out + raft_server("client", "--help").out
    options = {word.removeprefix("--") for word in re.findall(r"--[a-z-]+", text)}
    for path in PACKAGING.rglob("*"):
        if path.suffix in (".yml", ".yaml", ".service", ".toml") and path.stem not in ("Cargo", "redirects"):
            used = path.read_text()
            variables = {name.lower().replace("_", "-") for name in re.findall(r"\bRAFT_([A-Z_]+)", used)}
            keys = re.findall(r"^(?:# )?([a-z-]+) = ", used, re.MULTILINE) if path.suffix == ".toml" else []
            assert variables | set(keys) <= options, path
    files = [PACKAGING / "kubernetes/raft.yaml", PACKAGING / "container/compose.yml"]
    probes = {health for path in files for health in re.findall(r'probe"?, "?(\w+)', path.read_text())}
    assert probes == {"live", "ready"}


@pytest.mark.parametrize("has_key", [False, True])
def test_compose_keeps_the_key_of_the_ca_out_of_the_shared_volume(tmp_path: Path, has_key: bool) -> None:
    (command,) = re.findall(r'command: \[("certs".*)\]', (PACKAGING / "container/compose.yml").read_text())
    words = re.findall(r'"(.*?)"', command.replace("/certs", "shared"))
    assert (
        raft_server(*(["certs", "--dir", "shared", "node_0"] if has_key else words), directory=tmp_path).code
        == 0
    )
    ca = (tmp_path / "shared/ca.crt").read_text()
    assert raft_server(*words, directory=tmp_path).code == 0
    assert (tmp_path / "shared/ca.crt").read_text() == ca
    assert list(tmp_path.rglob("ca.key")) == [tmp_path / "ca.key"]


def test_the_manifest_requires_tokens_and_gives_prometheus_another_port() -> None:
    manifest = (PACKAGING / "kubernetes/raft.yaml").read_text()
    assert "RAFT_INSECURE" not in manifest
    (directory,) = re.findall(r"name: token, mountPath: (\S+),", manifest)
    assert f"RAFT_TOKEN_FILE, value: {directory}/token " in manifest
    (port,) = re.findall(r'RAFT_METRICS_ADDRESS, value: ".*:(\d+)"', manifest)
    assert f'prometheus.io/port: "{port}"' in manifest
    assert re.findall(r"name: prometheus } }\s+ports: \[{ port: (\d+)", manifest) == [port]
