"""The server starts from a data directory of every past format version, and has its data.

The directories are in `raft-core/tests/golden`, and `content.txt` lists their content.
"""

import base64
import json
import shutil
from pathlib import Path
from typing import Any

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, MakeCluster, eventually
from raft_harness.process import REPOSITORY

GOLDEN = REPOSITORY / "raft-core" / "tests" / "golden" / "data-directory"
DIRECTORIES = sorted(path.parent for path in GOLDEN.glob("v*/*/identity"))


def binary(hexadecimal: str) -> dict[str, str]:
    return {"$base64": base64.b64encode(bytes.fromhex(hexadecimal)).decode()}


def expected(directory: Path) -> dict[str, Any]:
    """The keys in its section of `content.txt`, as the API returns them."""
    text = (directory.parent / "content.txt").read_text(encoding="utf-8")
    part = next(part for part in text.split("\n\n") if part.startswith(f"{directory.name}/\n"))
    found: dict[str, Any] = {}
    for line in part.splitlines():
        if line.startswith("key "):
            key, kind, value = line.removeprefix("key ").rsplit(" (since ", 1)[0].split(" ", 2)
            found[key] = json.loads(value) if kind == "json" else binary(value)
    assert found, text
    return found


def test_golden_directories_exist() -> None:
    assert {directory.name for directory in DIRECTORIES} == {"whole", "compacted"}


@pytest.mark.parametrize("directory", DIRECTORIES, ids=lambda path: f"{path.parent.name}-{path.name}")
def test_the_command_starts_from_it(directory: Path, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, env=LONG_REQUEST_TIMEOUT)
    node = cluster[0]
    shutil.copytree(directory, node.data)
    cluster.start()
    keys = expected(directory)
    assert node.store() == keys
    assert node.http.get_key("name").json()["value"] == "Raft Cluster", "it reads, not only shows"

    # A retry of a command from before the copy is deduplicated: the key was deleted since, and stays deleted.
    repeated = node.http.set_key("order", 17, headers={"Idempotency-Key": "order-17"}).ok()
    assert repeated["revision"] == 9, repeated
    assert node.store() == keys

    # It continues as the only voter, at its new address.
    node.http.set_key("new", 1).ok()
    members = node.status()["members"]
    assert [(member["node_id"], member["role"]) for member in members] == [("node_0", "voter")]
    eventually(
        lambda: node.status()["members"][0]["address"] == node.address, f"{node} says where it is reached"
    )
    node.kill()
    cluster.start()
    cluster.wait_for_leader()
    assert node.http.get_key("new").ok()["value"] == 1
    assert node.store() == keys | {"new": 1}
