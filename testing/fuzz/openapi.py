#!/usr/bin/env python3
"""Lets schemathesis test a cluster against its /openapi.json.

Starts three nodes that need an access token. Sends valid and invalid requests to the leader and to a
follower, to each with the token and without, and checks every response. Prints what is wrong, with curl
commands that repeat it.

Needs schemathesis 4: `pip install schemathesis`.
"""

import argparse
import itertools
import re
import shutil
import socket
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1] / "python-tests"))

from raft_harness import Cluster, Process

TOKEN = "the-first-token-of-all"
CALLERS = {"with the token": ["--header", f"Authorization: Bearer {TOKEN}"], "without a token": []}


def arguments() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="All other options go to `schemathesis run`, such as --seed or --include-path.",
    )
    parser.add_argument("--examples", type=int, default=20, help="random requests for each operation")
    parser.add_argument("--only", default="", help="a part of the runs, such as leader or 'without a token'")
    return parser.parse_known_args()


def start_runs(cluster: Cluster, nowhere: str, only: str, options: list[str]) -> dict[str, Process]:
    """Starts schemathesis for each node and caller, all at once."""
    leader = cluster.wait_for_leader()
    command = [
        "schemathesis",
        "--config-file",
        str(HERE / "openapi.toml"),
        "run",
        *options,
        "--checks",
        "all",
    ]
    hooks = {"PYTHONPATH": str(HERE), "FUZZ_LEADER": leader.node_id, "FUZZ_NOWHERE": nowhere}
    nodes = {"leader": leader, "follower": cluster.others(leader)[0]}
    runs = {}
    for (role, node), (caller, header) in itertools.product(nodes.items(), CALLERS.items()):
        name = f"{role}, {caller}"
        if only in name:
            directory = cluster.directory / name
            directory.mkdir()
            tested = [*command, *header, f"http://{node.address}/openapi.json"]
            runs[name] = Process(tested, directory / "report", directory, hooks)
    return runs


def passes(name: str, run: Process) -> bool:
    """Waits for the end of a run, and prints its result."""
    passed = run.child.wait() == 0
    report = run.output()
    if not passed:
        print(report)
    requests = re.search(r"^Test cases:\n +(.*)", report, re.MULTILINE)
    took = re.search(r" in ([\d.]+s) =+$", report, re.MULTILINE)
    figures = [found[1] for found in (requests, took) if found]
    print(f"{name}: {'passed' if passed else 'FAILED'}:", *figures, flush=True)
    return passed


def main() -> int:
    asked, others = arguments()
    if shutil.which("schemathesis") is None:
        raise SystemExit("schemathesis is not there: pip install schemathesis")
    options = ["--max-examples", str(asked.examples), "--no-color", *others]
    with tempfile.TemporaryDirectory() as scratch, socket.socket() as nobody:
        # Members that the requests add have this address. It refuses all connections, and no other program
        # can take it.
        nobody.bind(("127.0.0.1", 0))
        nowhere = f"127.0.0.1:{nobody.getsockname()[1]}"
        token = Path(scratch, "token")
        token.write_text(f"{TOKEN}\n")
        with Cluster(Path(scratch), arguments=["--token-file", str(token)]) as cluster:
            cluster.headers = {"authorization": f"Bearer {TOKEN}"}
            leader = cluster.start().wait_for_leader()
            runs = start_runs(cluster, nowhere, asked.only, options)
            passed = [passes(name, run) for name, run in runs.items()]
            if cluster.wait_for_leader() is not leader:
                print("another node was elected meanwhile: not all requests to the leader went to it")
            cluster.assert_stores_equal()
    return 0 if passed and all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
