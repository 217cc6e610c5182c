"""Runs the shop on this machine until Ctrl-C: three hosts, each with three web workers and worker.py.

    pip install fastapi gunicorn
    python run.py               arguments go to gunicorn, such as --preload

The data is in ./raft-data.
"""

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

PEERS = {"a": "127.0.0.1:7300", "b": "127.0.0.1:7301", "c": "127.0.0.1:7302"}


def gunicorn(port: int, *options: str) -> list[str]:
    """Returns the command of one host."""
    arguments = f"-m gunicorn app:app --workers 3 --worker-class asgi --bind 127.0.0.1:{port}"
    return [sys.executable, *arguments.split(), "--pythonpath", str(Path(__file__).parent), *options]


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    hosts, workers = [], []
    status = 0
    with suppress(KeyboardInterrupt):
        for port, name in enumerate(PEERS, 8000):
            env = {**os.environ, "NODE": name, "PEERS": json.dumps(PEERS)}
            hosts.append(subprocess.Popen(gunicorn(port, *sys.argv[1:]), env=env, start_new_session=True))
            worker = [sys.executable, str(Path(__file__).with_name("worker.py"))]
            workers.append(subprocess.Popen(worker, env=env, start_new_session=True))
            print(f"Host {name}: http://127.0.0.1:{port}, reload with kill -HUP {hosts[-1].pid}", flush=True)
        print("Ctrl-C stops all hosts.", flush=True)
        status = max(abs(host.wait()) for host in hosts)
    for process in hosts + workers:
        process.terminate()
    for process in hosts + workers:
        process.wait()
    sys.exit(status)


if __name__ == "__main__":
    main()
