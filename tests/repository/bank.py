"""Exact points of a bank, which are taken amid transfers while the writer and the nodes are killed."""

import itertools
import math
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import NamedTuple

from rig import LINEARIZABLE, Contents, Repository, Rig, before, now_ms

ACCOUNTS = [f"account-{number}" for number in range(20)]
OPENING_BALANCE = 1000
TRANSFER_PAUSE_S = 0.1
WRITER_LIFE_S = (2, 5)
NODE_KILL_PAUSE_S = (2, 5)
SECONDS_PER_POINT_MAX = 60
# A writer cannot always start, and the last upload of a killed one can displace its successor.
PASSING_STATUSES = (3, 4, 5, 7)
# Each transfer also writes a receipt, so a restored bank shows which transfers it has.
SCRIPT = """
redis.call('DECRBY', KEYS[1], ARGV[1])
redis.call('INCRBY', KEYS[2], ARGV[1])
return redis.call('SET', KEYS[3], ARGV[1])
"""


@dataclass
class Transfer:
    sender: str
    recipient: str
    amount: int
    started_ms: int
    acknowledged_ms: float = math.inf


class Life(NamedTuple):
    """The lifetime of a writer that has saved an exact point."""

    started_ms: int
    killed_ms: int


class Bank:
    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.keyspace = rig.create_keyspace(LINEARIZABLE)
        self.repository = Repository(rig, rig.in_bucket(), self.keyspace)
        self.transfers: dict[str, Transfer] = {}
        self.numbers = itertools.count()
        self.stopping = threading.Event()
        self.node_kills = 0
        self.writer_kills = 0

    def transfer_through(self, node: int) -> None:
        while not self.stopping.wait(TRANSFER_PAUSE_S):
            with suppress(OSError), closing(self.rig.connect(self.keyspace, node)) as connection:
                receipt = f"receipt-{next(self.numbers)}"
                sender, recipient = random.sample(ACCOUNTS, 2)
                transfer = Transfer(sender, recipient, random.randint(1, 99), now_ms())
                self.transfers[receipt] = transfer
                reply = connection.call("EVAL", SCRIPT, "3", sender, recipient, receipt, str(transfer.amount))
                if not reply.is_error:
                    transfer.acknowledged_ms = now_ms()

    def kill_nodes(self) -> None:
        cluster = self.rig.cluster
        while not self.stopping.wait(random.uniform(*NODE_KILL_PAUSE_S)):
            node = self.node_kills % len(cluster.names)
            cluster.wait_restarted(node, cluster.kill(node), 0)
            self.node_kills += 1

    def kill_writers(self) -> list[Life]:
        """Runs one writer after another, until enough of them have saved an exact point."""
        lives: list[Life] = []
        deadline = time.monotonic() + SECONDS_PER_POINT_MAX * self.rig.points
        while len(lives) < self.rig.points:
            assert time.monotonic() < deadline, f"{self.writer_kills} writers have saved {len(lives)} points"
            started_ms = now_ms()
            with self.repository.writer("--follow --every 1s --exact-every 1s") as writer:
                time.sleep(random.uniform(*WRITER_LIFE_S))
                status = writer.poll()
                assert status is None or status in PASSING_STATUSES, f"the writer has exited with {status}"
            self.writer_kills += 1
            if self.repository.newest_ms("exact_to_ms") > started_ms:
                lives.append(Life(started_ms, now_ms()))
        return lives

    def audit(self, contents: Contents, point_ms: int, requested_ms: int) -> None:
        balances = {account: int(contents[account][0]["value"]) for account in ACCOUNTS}
        assert sum(balances.values()) == OPENING_BALANCE * len(ACCOUNTS), f"the total is wrong: {balances}"
        expected = dict.fromkeys(ACCOUNTS, OPENING_BALANCE)
        for receipt, transfer in self.transfers.items():
            if receipt in contents:
                assert transfer.started_ms <= requested_ms, f"{transfer} began after {requested_ms}"
                expected[transfer.sender] -= transfer.amount
                expected[transfer.recipient] += transfer.amount
            else:
                assert transfer.acknowledged_ms >= point_ms, f"the point at {point_ms} lacks {transfer}"
        assert balances == expected, f"the balances are {balances}, but the receipts give {expected}"


def kills(rig: Rig) -> None:
    """With the writer and the nodes killed every few seconds, exact points have whole transfers."""
    bank = Bank(rig)
    rig.load(bank.keyspace, dict.fromkeys(ACCOUNTS, str(OPENING_BALANCE)))
    bank.repository.back_up()
    nodes = range(len(rig.cluster.names))
    with ThreadPoolExecutor(len(nodes) + 1) as threads:
        tasks = [threads.submit(bank.transfer_through, node) for node in nodes]
        tasks.append(threads.submit(bank.kill_nodes))
        try:
            lives = bank.kill_writers()
        finally:
            bank.stopping.set()
    for task in tasks:
        task.result()
    print(f"  {bank.writer_kills} writers and {bank.node_kills} nodes were killed")
    rig.wait_serving(bank.keyspace)
    bank.repository.verify()
    receipts = []
    for life in lives:
        report, contents = bank.repository.restore(before(life.killed_ms))
        [point] = report["points"]
        # The lives do not overlap, so all points differ.
        assert point["point"] == "exact", point
        assert life.started_ms <= point["started_ms"] <= life.killed_ms, (point, life)
        bank.audit(contents, point["started_ms"], life.killed_ms)
        receipts.append(len(contents) - len(ACCOUNTS))
    print(f"  transfers in the {len(lives)} restored banks: {receipts}")
    assert 2 * len(set(receipts)) > len(lives), "too few transfers have succeeded between the points"
