#!/usr/bin/env python3
"""Kills the gateways in turn, while 25 consumers of one group read a stream.

Each entry is delivered as new at most once, and each confirmed one ends acknowledged after `XAUTOCLAIM`. IDs
never repeat or go back. An entry with an unknown outcome may exist, and a refused one must not.
"""

import itertools
import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import servers
from resp import Connection, Reply
from streams import EntryId, entry_id, fields

DATABASE = servers.DATABASES["linearizable"]
KEY = "events"
GROUP = "readers"
CONSUMERS = 25
PRODUCERS = 6
BATCH = 5
PAGE = "500"
# Consumers leave this share of their deliveries pending, so that every run has entries to claim.
ABANDONED_SHARE = 0.05
RETRY_PAUSE_S = 0.2
PHASE_WITHIN_S = 600

Entry = tuple[EntryId, bytes]


def entries(reply: Reply) -> list[Entry]:
    return [(entry_id(entry.items[0]), entry.items[1].items[1].text) for entry in reply.items]


def acknowledge(connection: Connection, batch: Reply) -> Reply:
    return connection.call("XACK", KEY, GROUP, *[entry.items[0].text for entry in batch.items])


class Ledger:
    """The steps of the clients, and the replies that they got."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.numbers = itertools.count()
        # The producers rest once this many entries are confirmed.
        self.quota = 0
        self.confirmed: list[Entry] = []
        self.unknown: set[bytes] = set()
        self.delivered: list[Entry] = []
        self.acknowledged: list[Entry] = []
        self.last_confirmed: EntryId = (0, 0)
        self.last_delivered: EntryId = (0, 0)
        self.errors: Counter[bytes] = Counter()

    def produce(self, connection: Connection, _name: str) -> None:
        if len(self.confirmed) >= self.quota:
            return time.sleep(RETRY_PAUSE_S)
        values = [b"%d" % next(self.numbers) for _ in range(BATCH)]
        floor = self.last_confirmed
        self.unknown.update(values)
        connection.send([["XADD", KEY, "*", "number", value] for value in values])
        for value in values:
            reply = connection.read()
            if not reply.text.startswith(b"UNKNOWN"):
                self.unknown.remove(value)
            if self.is_success(reply):
                assert entry_id(reply) > floor, f"the ID {reply} follows {floor}"
                floor = entry_id(reply)
                with self.lock:
                    self.confirmed.append((floor, value))
                    self.last_confirmed = max(self.last_confirmed, floor)

    def consume(self, connection: Connection, name: str) -> None:
        floor = self.last_delivered
        options = ["COUNT", str(BATCH), "BLOCK", "1000"]
        reply = connection.call("XREADGROUP", "GROUP", GROUP, name, *options, "STREAMS", KEY, ">")
        if not self.is_success(reply) or reply.is_null:
            return
        batch = reply.items[0].items[1]
        received = entries(batch)
        for position, _ in received:
            assert position > floor, f"{position} was delivered as new after {floor}"
            floor = position
        with self.lock:
            self.delivered += received
            self.last_delivered = max(self.last_delivered, floor)
        if random.random() > ABANDONED_SHARE and self.is_success(count := acknowledge(connection, batch)):
            assert int(count.text) == len(received), f"only {count} of {received} were pending"
            self.acknowledged.extend(received)

    def is_success(self, reply: Reply) -> bool:
        if reply.is_error:
            self.errors[reply.text.split()[0]] += 1
            time.sleep(RETRY_PAUSE_S)
        return not reply.is_error


def run_clients(cluster: servers.Cluster, ledger: Ledger, total: int, kills: int) -> None:
    stopping = threading.Event()

    def repeat(step: Callable[[Connection, str], None], number: int) -> None:
        port = cluster.ports[number % len(cluster.ports)]
        while not stopping.wait(RETRY_PAUSE_S):
            with suppress(OSError), closing(Connection(port, DATABASE)) as connection:
                while not stopping.is_set():
                    step(connection, f"client{number}")

    def reach(what: str, condition: Callable[[], bool]) -> None:
        # A client ends early only with an exception, which `result` raises.
        servers.wait_for(
            what, lambda: any(one.done() and one.result() for one in clients) or condition(), PHASE_WITHIN_S
        )

    def confirm(count: float) -> None:
        reach(f"{count:.0f} entries are confirmed", lambda: len(ledger.confirmed) >= count)

    steps = [ledger.consume] * CONSUMERS + [ledger.produce] * PRODUCERS
    with ThreadPoolExecutor(len(steps)) as threads:
        clients = [threads.submit(repeat, step, number) for number, step in enumerate(steps)]
        try:
            # Each kill falls into the middle of its own share of the entries.
            for turn in range(kills):
                ledger.quota = total * (turn + 1) // kills
                confirm(total * (turn + 0.5) / kills)
                victim = turn % len(cluster.ports)
                cluster.wait_restarted(victim, cluster.kill(victim), DATABASE)
            ledger.quota = total
            confirm(total)
        finally:
            stopping.set()
            print("errors:", dict(ledger.errors))
    for client in clients:
        client.result()


def drain(connection: Connection, ledger: Ledger) -> list[Entry]:
    """Reads the undelivered entries. Then claims, acknowledges and returns all pending ones."""
    read = ["XREADGROUP", "GROUP", GROUP, "last", "COUNT", PAGE, "STREAMS", KEY, ">"]
    # Each reply has at least one entry.
    replies_max = int(connection.require("XLEN", KEY).text) + 1
    for _ in range(replies_max):
        if (reply := connection.require(*read)).is_null:
            break
        ledger.delivered += entries(reply.items[0].items[1])
    claimed = []
    cursor = Reply("$", b"0-0")
    for _ in range(replies_max):
        cursor, batch, deleted = connection.require("XAUTOCLAIM", KEY, GROUP, "heir", "0", cursor.text).items
        assert not deleted.items, f"pending entries have vanished: {deleted}"
        claimed += entries(batch)
        if batch.items:
            assert acknowledge(connection, batch) == Reply(":", b"%d" % len(batch.items))
        if cursor.text == b"0-0":
            break
    return claimed


def judge(connection: Connection, ledger: Ledger, claimed: list[Entry]) -> None:
    length = int(connection.require("XLEN", KEY).text)
    stored: list[Entry] = []
    start = b"-"
    while page := entries(connection.require("XRANGE", KEY, start, "+", "COUNT", PAGE)):
        stored += page
        assert len(stored) <= length, "XLEN is too small"
        start = b"(%d-%d" % page[-1][0]
    assert all(first[0] < second[0] for first, second in itertools.pairwise(stored)), "IDs are out of order"
    assert len({value for _, value in stored}) == length, "an entry was added twice, or XLEN is too large"
    problems = {
        "confirmed and lost": set(ledger.confirmed) - set(stored),
        "refused and added": {e for e in set(stored) - set(ledger.confirmed) if e[1] not in ledger.unknown},
        "delivered as new twice": {entry for entry, count in Counter(ledger.delivered).items() if count > 1},
        "neither delivered nor claimed": set(stored) - {*ledger.delivered, *claimed},
        "delivered and lost": {*ledger.delivered, *claimed} - set(stored),
        "pending after their acknowledgement": set(claimed) & set(ledger.acknowledged),
    }
    for problem, found in problems.items():
        assert not found, f"{len(found)} entries were {problem}, such as {min(found)}"
    group = fields(connection.require("XINFO", "GROUPS", KEY).items[0])
    assert group[b"pending"].text == group[b"lag"].text == b"0", group
    assert claimed, "no entry was claimed: use more --entries"


def main() -> int:
    parser = servers.arguments(__doc__)
    parser.add_argument("--entries", type=int, default=50_000, help="default: 50,000")
    parser.add_argument("--kills", type=int, default=9, help="default: 9")
    options = parser.parse_args()
    ledger = Ledger()
    with servers.anser(options.anser) as cluster:
        with closing(Connection(cluster.ports[0], DATABASE)) as connection:
            connection.require("XGROUP", "CREATE", KEY, GROUP, "0", "MKSTREAM")
        run_clients(cluster, ledger, options.entries, options.kills)
        with closing(Connection(cluster.ports[0], DATABASE)) as connection:
            claimed = drain(connection, ledger)
            judge(connection, ledger, claimed)
    print(
        f"{len(ledger.confirmed)} entries confirmed and {len(ledger.unknown)} unknown;",
        f"{len(ledger.delivered)} delivered as new and {len(claimed)} claimed; {options.kills} kills",
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
