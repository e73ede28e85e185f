#!/usr/bin/env python3
"""32 Redis clients move money between 20 accounts on five real nodes, during the faults of `faults.py`.

Every read of all accounts must see the same total. Each transfer must take effect exactly once if it was
acknowledged, and never if it failed. Afterwards no intent or commit record may remain on any node.

It has the same requirements as `faults.py`.
"""

import itertools
import os
import random
import sys
import threading
import time
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import faulty_nodes
import servers
from faults import FAULT_S, FAULTS, NODES, wait_recovered
from workloads import Client, Outcome, Request, call

CLIENTS = 32
ACCOUNTS = [f"account-{number}" for number in range(20)]
AUDIT_SHARE = 0.05
GC_WITHIN_S = 300
DEFAULT_FAULTS = ["partition", "crash", "isolated-node", "pause"]
# The recipient is not declared, so that transfers lock their accounts in any order.
TRANSFER = """
    redis.call('SET', KEYS[1], redis.call('GET', KEYS[1]) - ARGV[2])
    redis.call('INCR', KEYS[2])
    return redis.call('SET', ARGV[1], redis.call('GET', ARGV[1]) + ARGV[2])"""
READ_ALL = "return redis.call('MGET', unpack(KEYS))"
AUDIT = ["EVAL", READ_ALL, str(len(ACCOUNTS)), *ACCOUNTS]


class Teller:
    """The workload of one client, which counts its transfers in a key of its own."""

    database = servers.DATABASES["linearizable"]

    def __init__(self, number: int) -> None:
        self.name = f"teller-{number}"

    def command(self, node: int, number: int) -> list[str]:
        if random.random() < AUDIT_SHARE:
            return AUDIT
        sender, recipient = random.sample(ACCOUNTS, 2)
        return ["EVAL", TRANSFER, "2", sender, self.name, recipient, str(random.randint(1, 999))]

    def check(self, history: list[Request], cluster: servers.Cluster) -> list[str]:
        audits = [r.reply for r in history if r.command is AUDIT and r.outcome is Outcome.OK]
        audits.append(call(cluster, self.database, *AUDIT))
        violations = [f"the total has changed: {a}" for a in audits if sum(int(b.text) for b in a.items)]
        outcomes = Counter(request.outcome for request in history if request.command is not AUDIT)
        counted = int(call(cluster, self.database, "GET", self.name).text)
        if not 0 <= counted - outcomes[Outcome.OK] <= outcomes[Outcome.UNKNOWN]:
            violations.append(f"{self.name} has made {counted} transfers, but saw {outcomes}")
        return violations


def unfinished(port: int) -> float:
    """A node's registers with an intent or a record. They count as tombstones, and no key is deleted."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{port + 1}/metrics", timeout=5) as page:
        samples = [
            line.split()[-1] for line in page if line.startswith((b"anser_tombstones ", b"anser_tombstones{"))
        ]
    assert samples
    return sum(map(float, samples))


def main() -> int:
    parser = servers.arguments(__doc__)
    parser.add_argument("--seconds", type=int, default=600)
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=DEFAULT_FAULTS)
    options = parser.parse_args()
    servers.enter_network_namespace()
    # Makes tombstone GC run during the test.
    os.environ["ANSER_TESTING_RETRY_WINDOW"] = "10s"
    with (
        servers.anser(options.anser, "--nodes", str(NODES), "--no-restart") as cluster,
        faulty_nodes.take_over(cluster) as nodes,
    ):
        clients = [Client(Teller(n), n % NODES, cluster.ports[n % NODES]) for n in range(CLIENTS)]
        wait_recovered(cluster, [])
        for key in ACCOUNTS + [client.workload.name for client in clients]:
            call(cluster, Teller.database, "SET", key, "0")
        end = time.monotonic() + options.seconds
        stop = threading.Event()
        with ThreadPoolExecutor(CLIENTS) as pool:
            running = [pool.submit(client.run, stop) for client in clients]
            try:
                for name in itertools.takewhile(
                    lambda _: time.monotonic() < end, itertools.cycle(options.faults)
                ):
                    with FAULTS[name].inject(cluster, random.sample(nodes, NODES)):
                        time.sleep(FAULT_S)
                    wait_recovered(cluster, clients)
            finally:
                stop.set()
            for task in running:
                task.result()
        # Before any read, so that the nodes must end the transactions by themselves.
        servers.wait_for(
            "no intent or record remains", lambda: not any(map(unfinished, cluster.ports)), GC_WITHIN_S
        )
        violations = [found for c in clients for found in c.workload.check(c.history, cluster)]
    for kind, script in [("transfers", TRANSFER), ("audits", READ_ALL)]:
        outcomes = Counter(r.outcome.name for c in clients for r in c.history if r.command[1] == script)
        print(f"{kind}: {dict(outcomes)}")
    for violation in violations:
        print(f"FAILED: {violation}")
    print(f"{len(violations)} violations; no intent or record remains")
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
