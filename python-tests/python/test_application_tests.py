"""An application's own tests do not touch its real node: `raft_isolate_nodes` and `isolate_nodes`."""

import subprocess
import sys
from pathlib import Path

import pytest
from raft_harness.doc_runner import FILE, blocks
from raft_harness.process import REPOSITORY, clean_environment
from raft_harness.python_binding import run, solo
from raft_py import ConfigError

# Each worker of xdist must have a node of its own, which it shares with its subprocesses.
EXTRA_TEST = """
import subprocess, sys
from state import node

def test_subprocesses_share_the_node(raft_cluster):
    assert node.increment("runs") == 1
    program = "from state import node; print(node['runs'], node.port)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == f"1 {node.port}\\n"
    assert len(raft_cluster(size=2)[0].peers) == 2
"""


@pytest.mark.parametrize("options", [[], pytest.param(["--dist=each", "-n2"], marks=pytest.mark.long)])
@pytest.mark.full
def test_the_manuals_tests_leave_the_real_node_alone(tmp_path: Path, options: list[str]) -> None:
    (project := tmp_path / "project").mkdir()
    (temporary := tmp_path / "tmp").mkdir()
    with solo() as real:
        for block in blocks(REPOSITORY / "docs/libraries/web-applications.md"):
            if name := FILE.match(block.text):
                (project / name[1]).write_text(block.text.replace("7300", str(real.port)))
        (project / "conftest.py").write_text("import state")
        (project / "test_extra.py").write_text(EXTRA_TEST)
        done = subprocess.run(
            [sys.executable, "-m", "pytest", f"--basetemp={tmp_path / 'base'}", *options],
            cwd=project,
            env={**clean_environment(), "HOME": str(project), "TMPDIR": str(temporary)},
            capture_output=True,
            text=True,
            check=False,
        )
        assert f" {4 if options else 2} passed" in done.stdout, done.stdout + done.stderr
        assert real.keys() == []
    assert not (project / "visits-data").exists()
    assert list(temporary.iterdir()) == []


def test_the_settings_of_a_deployment_are_replaced(tmp_path: Path) -> None:
    done = run(f"""
        from raft_py.testing import isolate_nodes
        os.chdir({str(tmp_path)!r})
        os.environ["RAFT_CLIENT_ONLY"] = "1"
        def create(**more):
            peers = {{name: f"127.0.0.{{n}}:7300" for n, name in enumerate("abc", 2)}}
            files = {{"tls": Tls("ca.pem", "a.pem", "a.key"), "token_file": "token"}}
            more |= {{"request_timeout": TIMEOUT, **files}}
            return RaftNode("a", 7300, peers=peers, host="127.0.0.2", **more)
        for more in ({{}}, {{"workers": True}}, {{"client_only": True}}, {{"ephemeral": True}}):
            isolate_nodes()
            for _ in range(2):
                with create(**more) as node:
                    print(node.increment("n"), node.peers == {{"a": f"127.0.0.1:{{node.port}}"}}, end=" ")
    """)
    assert done.stdout == "1 True 2 True " * 3 + "1 True " * 2, done.stderr
    assert list(tmp_path.iterdir()) == []


PARALLEL = """
import multiprocessing, sys
from raft_py import RaftNode, testing

def test(_):
    testing.isolate_nodes()
    return RaftNode("dev", 7300, single=True, workers=True, request_timeout=60).start().increment("n")

if __name__ == "__main__":
    multiprocessing.set_start_method(sys.argv[1])
    pool = multiprocessing.Pool(2, maxtasksperchild=1)
    print(pool.map(test, range(2), 1))
    pool.close()
    pool.join()
"""


@pytest.mark.parametrize(
    "method", ["fork", *(pytest.param(it, marks=pytest.mark.full) for it in ("forkserver", "spawn"))]
)
def test_parallel_tests_leave_no_files(tmp_path: Path, method: str) -> None:
    (temporary := tmp_path / "tmp").mkdir()
    (tmp_path / "runner.py").write_text(PARALLEL)
    env = {**clean_environment(), "TMPDIR": str(temporary)}
    output = subprocess.check_output([sys.executable, "runner.py", method], cwd=tmp_path, env=env, text=True)
    assert output == "[1, 1]\n"
    assert list(temporary.glob("raft-*")) == []


@pytest.mark.full
def test_a_missing_directory_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFT_TEST_DIRECTORY", str(tmp_path / "gone"))
    with pytest.raises(ConfigError, match="Unset it outside tests"):
        solo()
