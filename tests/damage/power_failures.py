"""Cuts the power of three nodes under writes, again and again. No torn write may be taken for damage."""

import random
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from history import Failure, Key, now, say
from machine import fail_power
from redis_client import RedisClient

from testbed import Node, Testbed, testbed
from traffic import KEYSPACES, LARGE_BYTES, Write, attempt, new_key, read_all, update_of

COMMIT_LOGS = ["sled", "files", "sled"]
WRITERS_PER_NODE = 2
WRITES_PER_KEY = 8
KEYS_PER_WRITER_MAX = 200
PAUSE_S = (0, 0.01)
# Some rounds end before the first write of the tail file, and some after it.
WRITING_S = (0, 1.3)
DELETE_SHARE = 0.15
# Large values make the nodes flush and compact. Those of all rounds must fit on the disks.
LARGE_SHARE = 0.15
LARGE_VALUES_MAX = 3000
INTERRUPTED_START_SHARE = 0.15
DAMAGE_WARNING = re.compile(r"(WARN|ERROR).*(corrupt|missing).*")


class Round:
    def __init__(self, large_values: int) -> None:
        self.keys: list[Key] = []
        self.large_values = threading.Semaphore(large_values)
        self.acknowledging: set[str] = set()
        self.ending = threading.Event()

    def choose_write(self, key: Key, chance: random.Random) -> Write:
        if key.kind == "value":
            if chance.random() < DELETE_SHARE:
                return Write(key, "delete")
            if chance.random() < LARGE_SHARE and self.large_values.acquire(blocking=False):
                return Write(key, "put", LARGE_BYTES)
        return update_of(key)

    def write(self, node: Node, chance: random.Random) -> None:
        with closing(RedisClient(node.host, 0)) as client:
            for _ in range(KEYS_PER_WRITER_MAX):
                key = new_key(chance.choice(KEYSPACES), chance.choice(["value", "value", "counter"]), chance)
                self.keys.append(key)
                for _ in range(WRITES_PER_KEY):
                    if self.ending.wait(chance.uniform(*PAUSE_S)):
                        return
                    if attempt(client, self.choose_write(key, chance)).is_ok:
                        self.acknowledging.add(key.keyspace.name)

    def run(self, bed: Testbed, chance: random.Random) -> None:
        nodes = bed.nodes * WRITERS_PER_NODE
        with ThreadPoolExecutor(len(nodes)) as threads:
            writers = [threads.submit(self.write, node, random.Random(chance.random())) for node in nodes]
            try:
                bed.wait_until("all keyspaces take writes", lambda: len(self.acknowledging) == len(KEYSPACES))
                time.sleep(chance.uniform(*WRITING_S))
                fail_power(bed.nodes)
            finally:
                self.ending.set()
        for writer in writers:
            writer.result()


def check_undamaged(bed: Testbed) -> None:
    bed.check_nodes()
    for node in bed.nodes:
        # The log also covers the processes whose metrics nobody has read.
        if warning := DAMAGE_WARNING.search(node.log.read_text(errors="replace")):
            raise Failure(f"{node.name} has logged damage: {warning[0]}")
        if any(findings := node.findings()):
            raise Failure(f"{node.name} reports damage: {findings}")


def run(work: Path, rounds: int, seed: int) -> None:
    chance = random.Random(seed)
    keys: list[Key] = []
    start_s = 0.0
    with testbed(work, "power-failures", COMMIT_LOGS) as bed:
        bed.start_empty()
        bed.initialize()
        for number in range(1, rounds + 1):
            current = Round(LARGE_VALUES_MAX // rounds)
            current.run(bed, chance)
            if chance.random() < INTERRUPTED_START_SHARE:
                bed.launch()
                time.sleep(chance.uniform(0, start_s))
                fail_power(bed.nodes)
            launched = now()
            bed.start()
            start_s = now() - launched
            read_all(bed, current.keys)
            check_undamaged(bed)
            keys += current.keys
            writes = sum(len(key.acknowledged("put", "delete", "increment")) for key in current.keys)
            say(f"power failure {number}: ready after {start_s:.1f} s, with all {writes} acknowledged writes")
        read_all(bed, keys, "all")
        check_undamaged(bed)
        say(f"the histories of all {len(keys)} keys are correct")
