"""Backs up a keyspace during the faults, and restores it afterwards. Each restored key counts as a read."""

import itertools
import random
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from clients import Clients
from cluster import Cluster
from history import Failure, Key, Keyspace, Operation, Source, now
from workloads import final_read

ATTEMPTS_MAX = 10
# It grows with each attempt, so that all together outlast the pins of a killed backup.
RETRY_PAUSE_S = 2
RESTORED_KEYS_READ_MAX = 60
# The exit statuses of a backup that too few replicas answer.
UNAVAILABLE = (3, 4, 7)
DATABASES = itertools.count(16)


class Backup:
    def __init__(self, clients: Clients, keyspace: Keyspace) -> None:
        self.clients = clients
        self.cluster = clients.cluster
        self.keyspace = keyspace
        self.file = self.cluster.directory / "backup.anser"
        self.interval: tuple[float, float] | None = None

    def take(self) -> None:
        started = now()
        options = "--snapshot" if self.keyspace.is_linearizable else "--hint-wait 1s"
        result = self.cluster.run_command(f"backup {self.file} --keyspace {self.keyspace.name} {options}")
        if result.returncode == 0:
            self.interval = (started, now())
        elif result.returncode not in UNAVAILABLE:
            raise Failure(f"a backup has exited with status {result.returncode}: {result.stderr}")

    def restore(self, keys: list[Key], chance: random.Random) -> None:
        """Needs a healthy cluster. If the faults have prevented the backup, it is taken now."""
        for _ in range(ATTEMPTS_MAX):
            if not self.interval:
                self.take()
        if not self.interval:
            raise Failure(f"the healthy cluster gives no backup of {self.keyspace.name}")
        with restored(self.cluster, str(self.file), self.keyspace) as (target, _):
            for read in read_restored(self.clients, self.keyspace, target, keys, chance):
                read.started, read.ended = self.interval


@contextmanager
def restored(cluster: Cluster, source: str, keyspace: Keyspace) -> Iterator[tuple[Keyspace, str]]:
    """Restores a keyspace into a temporary one. Yields that, and the command's output."""
    database = next(DATABASES)
    target = replace(keyspace, name=f"db{database}", database=database)
    # A strict quorum, so that each restored key can be read at once.
    options = target.options if target.is_linearizable else "--quorum strict"
    insist(cluster, f"keyspace create {target.name} {options} {cluster.replicas}")
    report = insist(cluster, f"restore {source} --keyspace {keyspace.name} --into {target.name} --overwrite")
    yield target, report
    insist(cluster, f"keyspace drop {target.name} --yes")


def read_restored(
    clients: Clients, keyspace: Keyspace, target: Keyspace, keys: list[Key], chance: random.Random
) -> Iterator[Operation]:
    """Adds a read of `target` to the histories of the keyspace's last keys. The caller sets its times."""
    # Keys that expire may have done so since the backup.
    saved = [key for key in keys if key.keyspace == keyspace and key.kind not in ("expiring", "limiter")]
    for key in saved[-RESTORED_KEYS_READ_MAX:]:
        read = clients.insist(replace(final_read(key), keyspace=target), chance)
        read.source = Source.BACKUP
        key.operations.append(read)
        yield read


def insist(cluster: Cluster, line: str) -> str:
    """Repeats a command that a busy machine has made time out, and returns its output."""
    for attempt in range(ATTEMPTS_MAX):
        result = cluster.run_command(line)
        # A repeated change of keyspaces may find that the first attempt has succeeded.
        is_repeated = attempt > 0 and line.startswith("keyspace") and result.returncode in (2, 5)
        if result.returncode == 0 or is_repeated:
            return result.stdout
        if result.returncode not in UNAVAILABLE:
            break
        time.sleep(RETRY_PAUSE_S * attempt)
    raise Failure(f"`anser {line}` has exited with status {result.returncode}: {result.stderr}")
