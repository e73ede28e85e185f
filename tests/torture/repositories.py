"""Writes a repository during the faults, with a writer that is killed again and again, and restores it.

Each restored key counts as a read, which starts and ends with its point: an exact one in the linearizable
keyspace, and a round in the strict one.
"""

import json
import random
import threading
import time
from datetime import UTC, datetime

import processes

from backups import insist, read_restored, restored
from clients import Clients
from cluster import NOT_NOW
from history import LINEARIZABLE, STRICT, Failure, Key, Keyspace, now
from ledger import REPOSITORY_CLIENT

KEYSPACES = [LINEARIZABLE, STRICT]
WRITER_LIFE_S = (3, 40)
# For the conversion between the writer's clock and the ledger's. No fault shifts either.
CLOCK_ERROR_S = 0.25


class Repository:
    """It lives as long as its cluster."""

    def __init__(self, clients: Clients, chance: random.Random) -> None:
        self.clients = clients
        self.cluster = clients.cluster
        self.chance = chance
        self.location = f"--repository {self.cluster.directory / 'repository'}"
        self.backup = f"backup {self.location} --keyspace {','.join(one.name for one in KEYSPACES)}"
        # The time of the ledger at which the last episode's writers began and ended.
        self.followed = (0.0, 0.0)
        self.restores = 0

    def back_up(self) -> None:
        """Saves a point of each kind. Needs a healthy cluster."""
        insist(self.cluster, self.backup)

    def follow(self, stopping: threading.Event) -> None:
        started = now()
        log = self.cluster.logs / "repository.log"
        line = f"{self.backup} --follow --every 4s --exact-every 10s --json"
        while not stopping.is_set():
            with self.cluster.office.entered():
                writer = processes.start([self.cluster.anser, *line.split()], log, self.cluster.operator)
            stopping.wait(self.chance.uniform(*WRITER_LIFE_S))
            status = writer.poll()
            processes.kill(writer)
            # A writer gives up if it cannot start. A lasting cause fails the backup of the healed cluster.
            if status not in (None, *NOT_NOW):
                raise Failure(f"the repository's writer has exited with status {status}; see {log.name}")
        self.followed = (started, now())

    def check(self, keys: list[Key]) -> None:
        """Restores one keyspace to a time within the episode, and the other to a new point, in turns."""
        healed = now()
        self.back_up()
        earlier, newest = reversed(KEYSPACES) if self.restores % 2 else KEYSPACES
        self.restores += 1
        self.restore(earlier, self.chance.uniform(*self.followed), keys)
        if self.restore(newest, now(), keys) < healed:
            raise Failure(f"the restore of {newest.name} has not selected the newest point")

    def restore(self, keyspace: Keyspace, before: float, keys: list[Key]) -> float:
        """Returns the time at which the restored point ended."""
        origin_s = time.time() - now()
        moment = datetime.fromtimestamp(origin_s + before + CLOCK_ERROR_S, UTC).isoformat(
            timespec="milliseconds"
        )
        source = f"{self.location} --before {moment.replace('+00:00', 'Z')} --json"
        with restored(self.cluster, source, keyspace) as (target, report):
            [point] = json.loads(report)["points"]
            started = point["started_ms"] / 1000 - origin_s - CLOCK_ERROR_S
            ended = point["ended_ms"] / 1000 - origin_s + CLOCK_ERROR_S
            # Most of the keys that were first used later are simply absent.
            used = [key for key in keys if any(one.started < ended for one in key.operations)]
            for read in read_restored(self.clients, keyspace, target, used, self.chance):
                read.started, read.ended = started, ended
                read.client = REPOSITORY_CLIENT
        return float(ended)
