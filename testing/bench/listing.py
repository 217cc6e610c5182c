#!/usr/bin/env python3
"""Lists a million keys page by page while they are rewritten, and checks that all are of one revision.

One transaction after another sets two neighbouring keys to the same number. So at each revision, neighbours
are equal. It needs the package raft_py.
"""

import argparse
import threading
import time

from bench_tools import machine_notes, scratch_directory
from raft_harness import Cluster
from raft_py import Key, RaftClient


def names(pair: int) -> tuple[Key, Key]:
    return Key(f"key-{pair:08}-a"), Key(f"key-{pair:08}-b")


def rewrite(client: RaftClient, pairs: int, ended: threading.Event, first: int, written: list[int]) -> None:
    """Rewrites pairs all over the keys until the end, 20 in each transaction."""
    number = first
    while not ended.is_set():
        chosen = [(number * 7919 + n * 104_729) % pairs for n in range(20)]
        client.txn([], [key.set(number) for pair in dict.fromkeys(chosen) for key in names(pair)])
        number += 4
        written.append(2 * len(set(chosen)))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    pairs = options.keys // 2
    print("\n".join(machine_notes()))
    with scratch_directory() as directory, Cluster(directory) as cluster:
        cluster.start()
        client = RaftClient(cluster.endpoints.split(","))
        for first in range(0, pairs, 500):
            chosen = range(first, min(first + 500, pairs))
            client.txn([], [key.set(0) for pair in chosen for key in names(pair)])
        ended = threading.Event()
        written: list[int] = []
        writers = [
            threading.Thread(target=rewrite, args=(client, pairs, ended, n + 1, written)) for n in range(4)
        ]
        for writer in writers:
            writer.start()
        try:
            for _ in range(options.rounds):
                before, began = sum(written), time.monotonic()
                items = list(client.items("key-"))
                took = time.monotonic() - began
                assert len(items) == 2 * pairs, len(items)
                neighbours = zip(items[::2], items[1::2], strict=True)
                torn = [(a, b) for a, b in neighbours if (a.value, a.revision) != (b.value, b.revision)]
                assert not torn, f"{len(torn)} pairs are of different revisions: {torn[0]}"
                later = sum(written) - before
                print(f"{len(items):,} keys of one revision in {took:.1f} s, {later:,} rewritten meanwhile")
        finally:
            ended.set()
            for writer in writers:
                writer.join()


if __name__ == "__main__":
    main()
