#!/usr/bin/env python3
"""Runs the MULTI blocks of 64 clients on the same keys, in three data centres that are 80 ms apart.

The nodes have default settings, and each has a third of the clients. There is no fault, so every block must
succeed, as a transaction, and take effect once. The script runs in a network namespace of its own, and needs
`unshare`, `ip` and /dev/net/tun.
"""

import random
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import NamedTuple

import servers
import sites
from resp import Connection, Reply

DATABASE = servers.DATABASES["linearizable"]
CLIENTS = 64
ROUND_TRIP_S = 0.08

# The keys of each workload's next block, which increments them.
WORKLOADS: dict[str, Callable[[random.Random], list[str]]] = {
    "same": lambda _: ["left", "right"],
    "jobs": lambda source: [f"job{source.getrandbits(64)}", "queue", "queues"],
    "three_of_8": lambda source: [str(key) for key in source.sample(range(8), 3)],
    "two_of_8": lambda source: [str(key) for key in source.sample(range(8), 2)],
    "two_of_32": lambda source: [str(key) for key in source.sample(range(32), 2)],
}


class Block(NamedTuple):
    keys: list[str]
    reply: Reply
    seconds: float


def run_client(port: int, workload: str, client: int, count: int) -> list[Block]:
    source = random.Random(client)
    blocks = []
    with closing(Connection(port, DATABASE)) as connection:
        for _ in range(count):
            keys = [f"{workload}:{key}" for key in WORKLOADS[workload](source)]
            started = time.monotonic()
            reply = connection.pipeline([["MULTI"], *(["INCR", key] for key in keys), ["EXEC"]])[-1]
            blocks.append(Block(keys, reply, time.monotonic() - started))
    return blocks


def is_serial(blocks: list[Block]) -> bool:
    """Whether the blocks, run in some order and one at a time, return exactly their replies."""
    counts: Counter[str] = Counter()
    waiting = blocks
    while waiting:
        later = []
        for block in waiting:
            if [int(item.text) for item in block.reply.items] == [counts[key] + 1 for key in block.keys]:
                counts.update(block.keys)
            else:
                later.append(block)
        if len(later) == len(waiting):
            return False
        waiting = later
    return True


def check(cluster: servers.Cluster, workload: str, count: int) -> bool:
    def client_blocks(client: int) -> list[Block]:
        return run_client(cluster.ports[client % len(cluster.ports)], workload, client, count)

    with ThreadPoolExecutor(CLIENTS) as pool:
        blocks = [block for own in pool.map(client_blocks, range(CLIENTS)) for block in own]
    errors = Counter(repr(block.reply) for block in blocks if block.reply.is_error)
    seconds = [block.seconds for block in blocks]
    print(
        f"{workload}: {errors.total()} of {len(blocks)} blocks failed;",
        f"median {statistics.median(seconds):.2f} s; longest {max(seconds):.2f} s",
        flush=True,
    )
    for error, times in errors.items():
        print(f"  {times} times {error}")
    if errors:
        return False
    if not is_serial(blocks):
        print("  the replies fit no order of whole blocks")
        return False
    return True


def main() -> int:
    parser = servers.arguments(__doc__)
    parser.add_argument("workloads", nargs="*", default=WORKLOADS, help=f"default: {' '.join(WORKLOADS)}")
    parser.add_argument("--blocks", type=int, default=20, help="per client and workload; default: 20")
    options = parser.parse_args()
    servers.enter_network_namespace()
    with sites.three_sites(options.anser, ROUND_TRIP_S) as cluster:
        passed = [check(cluster, workload, options.blocks) for workload in options.workloads]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
