"""A bank that runs on several machines. Each terminal below starts one node, and takes commands:

python bank.py node_0 12000
python bank.py node_1 12001
python bank.py node_2 12002

pay cash ann 100        pays 100 from the account `cash` to `ann`
balance ann             prints what `ann` has
total                   prints the sum of all accounts, which never changes
"""

import argparse
import signal
import sys
import time
from dataclasses import dataclass

from raft_py import BadRequestError, RaftError, RaftNode


class InsufficientFunds(Exception):
    """An account has less than was to be paid. The arguments are the account and what is missing."""


@dataclass(frozen=True)
class Payment:
    source: str
    target: str
    amount: int


class Bank:
    """The accounts. Every node has them, and applies the same payments in the same order."""

    errors = (InsufficientFunds,)

    def __init__(self) -> None:
        self.accounts = {"cash": 1_000_000}

    def apply(self, payment: object) -> int:
        """Makes a payment, and returns what the source has left."""
        # Any client can send anything. BadRequestError goes back to it; most other exceptions stop all nodes.
        if not isinstance(payment, Payment) or type(payment.amount) is not int or payment.amount < 1:
            raise BadRequestError("a payment has an amount of at least 1")
        left = self.accounts.get(payment.source, 0) - payment.amount
        if left < 0:
            raise InsufficientFunds(payment.source, -left)
        self.accounts[payment.source] = left
        self.accounts[payment.target] = self.accounts.get(payment.target, 0) + payment.amount
        return left

    def query(self, account: object) -> int:
        """Returns what an account has, or the sum of all if none is named."""
        return sum(self.accounts.values()) if account is None else self.accounts.get(str(account), 0)


def answer(node: RaftNode, words: list[str]) -> str:
    """Carries out a line."""
    try:
        if len(words) == 4 and words[0] == "pay" and words[3].isdecimal():
            _, source, target, amount = words
            return f"{source} has {node.propose(Payment(source, target, int(amount)))} left"
        if len(words) == 2 and words[0] == "balance":
            return f"{words[1]} has {node.query(words[1])}"
        if words == ["total"]:
            return f"all have {node.query(None)}"
        return "use: pay SOURCE TARGET AMOUNT, balance ACCOUNT, or total"
    except InsufficientFunds as error:
        account, missing = error.args
        return f"{account} lacks {missing}"
    except RaftError as error:
        return f"error: {error}"


def main() -> None:
    parser = argparse.ArgumentParser(description="A node of the bank.")
    parser.add_argument("node_id")
    parser.add_argument("port", type=int)
    parser.add_argument("--peers", help="all members, as node_0=HOST:PORT,node_1=HOST:PORT,…")
    parser.add_argument("--join", help="HOST:PORT of a member of a running bank that this node joins")
    given = parser.parse_args()
    peers = dict(peer.split("=") for peer in given.peers.split(",")) if given.peers else None
    join = [given.join] if given.join else None
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with RaftNode(given.node_id, given.port, peers=peers, join=join, state_machine=Bank()) as node:
        print(f"{node.node_id} runs", flush=True)
        for line in sys.stdin:
            print(answer(node, line.split()), flush=True)
        while True:
            time.sleep(60)


if __name__ == "__main__":
    main()
