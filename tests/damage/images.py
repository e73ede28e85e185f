"""Prepares *images*: the data directories of a stopped cluster, with the history of their keys.

The keys are written in *generations*, each of which also overwrites, deletes and increments earlier keys.
The first two generations are flushed one after the other. The later ones are only in the commit log.
"""

import copy
import itertools
import random
import subprocess
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

from calls import Refused, Request, Unknown
from damage import TAIL_WINDOW_S
from history import SLOPPY, Failure, Key
from machine import fail_power
from redis_client import RedisClient

from cells import VOLUME
from testbed import Testbed, testbed
from traffic import (
    KEYSPACES,
    LARGE_BYTES,
    MARK,
    MEDIUM_BYTES,
    SMALL_BYTES,
    Write,
    mark_of,
    new_key,
    write_all,
)

FLUSHED = frozenset({1, 2})
GENERATIONS_SINCE_START = 2
# The writes of one generation in each keyspace.
NEW_VALUES = [SMALL_BYTES] * 6 + [MEDIUM_BYTES] * 3
LARGE_VALUES_FLUSHED = 12
LARGE_VALUES_UNFLUSHED = 3
OVERWRITES = 3
DELETES = 2
# Ballast fills the memtables, takes almost no space in a volume, and is never read.
BALLAST = "x" * (256 << 10)
BALLAST_PER_FLUSH_MAX = 64
BALLAST_BEFORE_RESTART = 8
FLUSH_PAUSE_S = 0.5


class Image(NamedTuple):
    # It has a data directory for each node, under the node's name.
    directory: Path
    # Earlier copies of it, oldest first.
    older: list[Path]
    # The keys, each with the generation of every operation in its history.
    keys: dict[Key, list[int]]


def copy_directory(source: Path, target: Path, is_in_use: bool = False) -> None:
    # A running node may delete a file during the copy.
    subprocess.run(["cp", "-a", "--sparse=always", source, target], check=not is_in_use)


def generations_of_values(keys: dict[Key, list[int]]) -> dict[bytes, int]:
    """The generation of each value, by its mark."""
    return {
        mark_of(operation.value): generation
        for key, generations in keys.items()
        for operation, generation in zip(key.operations, generations, strict=True)
        if operation.value
    }


class Preparation:
    def __init__(self, bed: Testbed, directory: Path, seed: int) -> None:
        self.bed = bed
        self.directory = directory
        self.chance = random.Random(seed)
        self.keys: dict[Key, list[int]] = {}
        self.generation = 0
        self.copies: list[Path] = []
        self.ballast_numbers = itertools.count()

    def run(self) -> dict[str, Image]:
        bed = self.bed
        bed.start_empty()
        self.save_copy()
        bed.initialize()
        self.write_generation()
        self.flush()
        self.write_generation()
        # The restart gives the catalogues snapshots. It also begins a segment, which has room for all writes
        # until the next stop because of this ballast. The previous segment therefore remains as the spare.
        for _ in range(BALLAST_BEFORE_RESTART):
            self.write_ballast()
        bed.stop()
        self.save_copy()
        bed.start()
        self.flush()

        self.write_unflushed()
        bed.stop()
        clean = self.save_image()
        # The second image also has unflushed records in a sealed segment.
        bed.start()
        self.write_unflushed()
        time.sleep(TAIL_WINDOW_S)
        fail_power(bed.nodes)
        return {"clean_stop": clean, "power_failure": self.save_image()}

    def write_generation(self) -> None:
        self.generation += 1
        large_values = LARGE_VALUES_FLUSHED if self.generation in FLUSHED else LARGE_VALUES_UNFLUSHED
        node = self.bed.nodes[0]
        for keyspace in KEYSPACES:
            sizes = NEW_VALUES + [LARGE_BYTES] * large_values
            puts = [Write(new_key(keyspace, "value", self.chance), "put", size) for size in sizes]
            # The small values share their groups in the log, and each large one has its own.
            write_all(node, puts[: len(NEW_VALUES)])
            write_all(node, puts[len(NEW_VALUES) :], writers=1)
            self.keys |= {put.key: [] for put in puts}

            values = [key for key in self.keys if key.keyspace == keyspace and key.kind == "value"]
            counters = [key for key in self.keys if key.keyspace == keyspace and key.kind == "counter"]
            created = [new_key(keyspace, "counter", self.chance) for _ in range(2)]
            self.keys |= {key: [] for key in created}
            changed = self.chance.sample(values, OVERWRITES + DELETES)
            changes = [Write(key, "put") for key in changed[:OVERWRITES]]
            changes += [Write(key, "delete") for key in changed[OVERWRITES:]]
            changes += [Write(key, "increment") for key in counters[::2] + created]
            write_all(node, changes)
        for key, generations in self.keys.items():
            generations += [self.generation] * (len(key.operations) - len(generations))
        # Every replica gets every write, so that any one of them must give the right answer.
        if len(self.bed.nodes) > 1:
            self.bed.operate("repair")

    def write_unflushed(self) -> None:
        self.write_generation()
        self.save_copy()
        self.write_generation()

    def write_ballast(self) -> None:
        with closing(RedisClient(self.bed.nodes[0].host, 0)) as client, suppress(Refused, Unknown):
            client.perform(Request("put", SLOPPY, f"ballast-{next(self.ballast_numbers)}", value=BALLAST))

    def flush(self) -> None:
        """Writes ballast until every node has flushed."""

        def volumes() -> set[Path]:
            return {volume for node in self.bed.nodes for volume in (node.data / "store/volumes").iterdir()}

        flushes = {node: node.metric("anser_flushes_total", absent=0) for node in self.bed.nodes}
        earlier = volumes()
        for _ in range(BALLAST_PER_FLUSH_MAX):
            self.write_ballast()
            if volumes() - earlier:
                # More ballast would only fill the next memtable.
                time.sleep(FLUSH_PAUSE_S)
                if all(node.metric("anser_flushes_total", absent=0) > flushes[node] for node in flushes):
                    return
        raise Failure("the ballast has not made every node flush")

    def save_copy(self) -> None:
        directory = self.directory / str(len(self.copies))
        directory.mkdir(parents=True)
        for node in self.bed.nodes:
            copy_directory(node.data, directory / node.name, is_in_use=node.is_running)
        self.copies.append(directory)

    def save_image(self) -> Image:
        generations = generations_of_values(self.keys)
        for node in self.bed.nodes:
            marks = {mark for file in VOLUME.files(node.data) for mark in MARK.findall(file.read_bytes())}
            flushed = {generations[mark] for mark in marks & generations.keys()}
            if flushed != FLUSHED:
                raise Failure(f"{node.name} has flushed the generations {flushed}, not {set(FLUSHED)}")
        self.save_copy()
        return Image(self.copies[-1], self.copies[:-1], copy.deepcopy(self.keys))


def prepare(work: Path, nodes: int, commit_log: str, seed: int) -> dict[str, Image]:
    """Returns an image for each kind of stop."""
    name = f"preparation-{nodes}-{commit_log}"
    with testbed(work, name, [commit_log] * nodes) as bed:
        return Preparation(bed, work / "images" / name, seed).run()
