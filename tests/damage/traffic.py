"""Writes and reads keys, and has the torture test's ledger judge every read.

Each name and value contains a unique *mark*, by which it can be found in a file of any format.
"""

import random
import re
import string
import time
from collections.abc import Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import NamedTuple

import ledger
from calls import Request
from clients import perform
from history import LINEARIZABLE, SLOPPY, Failure, Key, Keyspace, Operation, Rule, Source, now
from http_client import HttpClient
from redis_client import RedisClient
from workloads import final_read

from testbed import POLL_S, WITHIN_S, Node, Testbed

# Three nodes have no fallback node, so the quorums of both keyspaces overlap.
KEYSPACES = [SLOPPY, LINEARIZABLE]
SMALL_BYTES = 200
MEDIUM_BYTES = 2000
# Large enough for a value table.
LARGE_BYTES = 48_000
MARK_LETTERS = 10
MARK = re.compile(b"[A-Z]{%d}" % MARK_LETTERS)
WRITERS = 8
# A read of a damaged key may last until its timeout.
READERS = 24
READ_TIMEOUT = "1s"
# What an accepted loss may do to a key. It never excuses a value that nobody wrote.
STALENESS = (Rule.LOST, Rule.OVERWRITTEN, Rule.NOT_LINEARIZABLE)


class Write(NamedTuple):
    key: Key
    action: str
    value_bytes: int = SMALL_BYTES


def marked_word(chance: random.Random) -> str:
    # The random letters around the mark keep compression from merging it with the neighbouring bytes.
    guard = "".join(chance.choices(string.ascii_lowercase, k=3))
    return guard + "".join(chance.choices(string.ascii_uppercase, k=MARK_LETTERS)) + guard


def mark_of(word: str) -> bytes:
    found = MARK.search(word.encode())
    assert found
    return found[0]


def new_key(keyspace: Keyspace, kind: str, chance: random.Random) -> Key:
    return Key(marked_word(chance), keyspace, kind, workload=kind)


def update_of(key: Key) -> Write:
    return Write(key, "increment" if key.kind == "counter" else "put")


def attempt(client: RedisClient, write: Write) -> Operation:
    """Sends a write once, and adds it to its key's history."""
    key = write.key
    value = f"{marked_word(random.Random())}+{write.value_bytes}" if write.action == "put" else ""
    operation = perform(client, Request(write.action, key.keyspace, key.name, value=value))
    key.operations.append(operation)
    return operation


def write_all(node: Node, writes: Sequence[Write], writers: int = WRITERS) -> None:
    """Repeats each write until it is acknowledged."""

    def write_share(number: int) -> None:
        with closing(RedisClient(node.host, number)) as client:
            for write in writes[number::writers]:
                deadline = now() + WITHIN_S
                while not (operation := attempt(client, write)).is_ok:
                    if now() > deadline:
                        raise Failure(
                            f"{write.key.keyspace.name}/{write.key.name} is not writable: {operation}"
                        )
                    time.sleep(POLL_S)

    with ThreadPoolExecutor(writers) as threads:
        list(threads.map(write_share, range(writers)))


def read_once(
    node: Node, keys: Sequence[Key], level: str = "quorum", excused: Collection[Rule] = ()
) -> dict[Key, Operation]:
    """Fails if a read contradicts the earlier writes. Returns the refused reads."""
    refused = {}

    def read_share(number: int) -> None:
        with closing(HttpClient(node.host, number)) as client:
            for key in keys[number::READERS]:
                consistency = "" if key.keyspace.is_linearizable else f"&consistency={level}"
                client.query = f"timeout={READ_TIMEOUT}{consistency}"
                read = perform(client, final_read(key))
                if not read.is_ok:
                    refused[key] = read
                    continue
                read.source = Source.SETTLED
                key.operations.append(read)
                for violation in ledger.violations(key, []):
                    if violation.rule not in excused:
                        raise Failure(f"{violation}\n{key}")

    with ThreadPoolExecutor(READERS) as threads:
        list(threads.map(read_share, range(min(READERS, len(keys)))))
    return refused


def read_all(bed: Testbed, keys: Sequence[Key], level: str = "quorum") -> None:
    """Reads through the first node, until every key has given the right answer."""
    refused = read_once(bed.nodes[0], keys, level)
    deadline = now() + WITHIN_S
    while refused:
        bed.check_nodes()
        if now() > deadline:
            key, read = next(iter(refused.items()))
            raise Failure(f"{len(refused)} of {len(keys)} keys stay unreadable\n  {read}\n{key}")
        time.sleep(POLL_S)
        refused = read_once(bed.nodes[0], list(refused), level)
