"""The README's two commands, in a minimal Debian with only the README's prerequisites.

Each runs as an ordinary user with empty caches. The host contributes only its Rust toolchain, and the
settings that lead to the package registries.
"""

import os
import re
import shlex
import shutil
from pathlib import Path

import pytest
from raft_harness import Process
from raft_harness.c_toolchain import run
from raft_harness.debian_root import debian_root
from raft_harness.doc_runner import command_with
from raft_harness.process import REPOSITORY

SECONDS = 5400
pytestmark = [pytest.mark.long, pytest.mark.deadline(SECONDS)]

NETWORK_FILES = ["etc/hosts", "etc/resolv.conf", "etc/pip.conf", "etc/ssl/certs/ca-certificates.crt"]
NETWORK_VARIABLES = re.compile(r"(https?|no)_proxy|pip_index_url", re.IGNORECASE)
FAILOVER = """
until grep -qs 'Ctrl-C stops' cluster.log; do kill -0 $! || { cat cluster.log; exit 1; }; sleep 1; done
PATH=target/release:$PATH
raft-server client set name Raft
kill -9 $(cat raft-data/$(raft-server client status | awk '$3 == "leader" { print $1 }')/lock)
echo "after the kill: $(raft-server client get name)"
"""


class FreshMachine:
    """A Debian root, and a new home directory with a copy of the sources."""

    def __init__(self, directory):
        self.root = debian_root("bookworm", "gcc", "libc6-dev", "python3-venv")
        self.home, self.log = directory / "home", directory / "log"
        # Debian's python3-venv happens to depend on it, but the README does not.
        (self.root / "usr/bin/openssl").unlink(missing_ok=True)
        for name in NETWORK_FILES:
            if Path("/", name).exists():
                shutil.copy(Path("/", name), self.root / name)
        for name in run("git", "ls-files", cwd=REPOSITORY).splitlines():
            self._copy(REPOSITORY / name, f"raft/{name}")
        self._copy(
            Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"), "config.toml"), ".cargo/config.toml"
        )
        run("chown", "-R", "65534:65534", self.home)

    def _copy(self, source, name):
        if source.exists():
            (self.home / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source, self.home / name, follow_symlinks=False)

    def run(self, script, *, online):
        """Runs a script that must succeed, and returns all output so far."""
        variables = [
            f"{name}={value}" for name, value in os.environ.items() if NETWORK_VARIABLES.fullmatch(name)
        ]
        user = [
            "chroot",
            "--userspec=65534:65534",
            self.root,
            "env",
            "-i",
            "HOME=/home",
            "PATH=/opt/bin:/usr/bin",
        ]
        commands = [
            *([] if online else [["ip", "link", "set", "lo", "up"]]),
            ["mount", "--bind", "-o", "ro", run("rustc", "--print", "sysroot").strip(), self.root / "opt"],
            ["mount", "--bind", self.home, self.root / "home"],
            ["mount", "--rbind", "/dev", self.root / "dev"],
            [*user, *variables, "bash", "-ec", f"cd ~/raft\n{script}"],
        ]
        lines = "\n".join(shlex.join(map(str, command)) for command in commands)
        isolated = ["unshare", "--pid", "--fork", "--kill-child", f"--mount-proc={self.root}/proc"]
        # With the last line, the shell remains process 1, and reaps orphans as init does.
        process = Process(
            [*isolated, *([] if online else ["--net"]), "bash", "-ec", f"{lines}\nexit"], self.log
        )
        try:
            assert process.wait(SECONDS) == 0, process.output()[-20_000:]
        finally:
            process.kill()
        return process.output()


def test_the_test_command_passes(tmp_path):
    output = FreshMachine(tmp_path).run("time ./test", online=True)
    print(*re.findall(r"^=.* passed.*|^== Summary(?s:.*)", output, re.MULTILINE), sep="\n")
    assert re.findall(r"^passed +(.*?) +\d+ s$", output, re.MULTILINE) == [
        "Build",
        "Python tests",
        "Rust tests",
    ]
    skipped = re.findall(r"^ +python-tests/\w+/(\w+)\.py::", output, re.MULTILINE)
    assert not {"test_failover", "test_mixed_cluster", "test_c_cluster"} & set(skipped)


def test_the_run_command_starts_a_cluster_that_survives_its_leader(tmp_path):
    machine = FreshMachine(tmp_path)
    # The cluster needs its own network namespace for the default ports, so the downloads come first.
    machine.run("cargo fetch", online=True)
    command = command_with(REPOSITORY / "README.md", "cargo run")
    assert "after the kill: Raft\n" in machine.run(f"{command} >cluster.log 2>&1 &{FAILOVER}", online=False)
