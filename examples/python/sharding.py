"""Shards keys over eight Raft groups. Each group is a cluster of its own, on three of four hosts.

    python sharding.py serve a          in one terminal, and b, c and d in three others
    python sharding.py set KEY VALUE
    python sharding.py get KEY

The first start needs all four hosts. From then on, any one of them may fail.
"""

import argparse
import contextlib
import sys
import time
import zlib

from raft_py import RaftClient, RaftError, RaftNode

# The address and the first port of each host. Group N listens on that port + N.
HOSTS = {
    "a": ("127.0.0.1", 13000),
    "b": ("127.0.0.1", 13100),
    "c": ("127.0.0.1", 13200),
    "d": ("127.0.0.1", 13300),
}
# The hosts of each group. Never change the number of groups, because it decides which group has a key.
GROUPS = [("a", "b", "c"), ("b", "c", "d"), ("c", "d", "a"), ("d", "a", "b")] * 2
# In seconds. It covers several elections.
CALL_TIMEOUT = 30


def group_of(key: str) -> int:
    """Returns the group that has this key. Unlike `hash`, a CRC is the same in every process."""
    return zlib.crc32(key.encode()) % len(GROUPS)


def node_id(host: str, group: int) -> str:
    """Returns a name that tells the groups apart in log lines.

    It includes the number of groups. A node refuses the data of another name, so a host does not start if
    that number has changed.
    """
    return f"{host}-{group}-of-{len(GROUPS)}"


def peers(group: int) -> dict[str, str]:
    """Returns the address of each member of a group."""
    addresses = {}
    for host in GROUPS[group]:
        address, first_port = HOSTS[host]
        addresses[node_id(host, group)] = f"{address}:{first_port + group}"
    return addresses


def create_node(host: str, group: int) -> RaftNode:
    address, first_port = HOSTS[host]
    return RaftNode(
        node_id(host, group),
        first_port + group,
        host=address,
        peers=peers(group),
        data_dir=f"raft-data/{host}-{group}",
        # In milliseconds, ten times the defaults. Each group sends its own heartbeats.
        heartbeat_interval=500,
        election_timeout_min=1500,
        election_timeout_max=3000,
        # These limits apply to each node separately, and are 64 MiB by default.
        history_mib=8,
        record_mib=8,
        snapshot_mib=8,
    )


def serve(host: str) -> None:
    """Runs this host's node of each of its groups, until Ctrl-C."""
    groups = [group for group, hosts in enumerate(GROUPS) if host in hosts]
    with contextlib.suppress(KeyboardInterrupt), contextlib.ExitStack() as nodes:
        for group in groups:
            node = create_node(host, group)
            nodes.enter_context(node)
        print(f"Host {host} runs the groups {groups}. Ctrl-C stops it.", flush=True)
        while True:
            time.sleep(60)


def connect(group: int) -> RaftClient:
    """Returns a client of a group. A long-running program should keep one for each group."""
    endpoints = peers(group).values()
    return RaftClient(endpoints, timeout=CALL_TIMEOUT)


def set_key(key: str, value: str) -> None:
    group = group_of(key)
    with connect(group) as client:
        client.set(key, value)
    print(f"stored in group {group}")


def get_key(key: str) -> None:
    group = group_of(key)
    with connect(group) as client:
        value = client.get(key)
    if value is None:
        sys.exit(f"{key} is not set: store it with `set {key} VALUE`")
    print(value)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    commands = parser.add_subparsers(dest="command", required=True)
    serve_parser = commands.add_parser("serve", help="run the nodes of one host")
    serve_parser.add_argument("host", choices=HOSTS)
    set_parser = commands.add_parser("set", help="write a key")
    set_parser.add_argument("key")
    set_parser.add_argument("value")
    get_parser = commands.add_parser("get", help="read a key")
    get_parser.add_argument("key")
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    try:
        if arguments.command == "serve":
            serve(arguments.host)
        elif arguments.command == "set":
            set_key(arguments.key, arguments.value)
        else:
            get_key(arguments.key)
    except RaftError as error:
        sys.exit(f"{arguments.command} failed: {error}")


if __name__ == "__main__":
    main()
