"""One cluster under test. It goes through episodes: clients work during faults, it heals, and all is read."""

import math
import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import health
import ledger
import repositories
from backups import Backup
from clients import Clients
from cluster import Cluster
from history import LINEARIZABLE, SLOPPY, Failure, Key, Operation, Rule, Source, Violation, now, say
from mirrors import Mirror
from repositories import Repository
from scheduler import Deck, Scheduler
from watchers import Watcher
from workloads import STEPS, WATCHED_KEYSPACES, Keys, Worker, final_read

WORKERS = 12
READERS = 4
HEALS_WITHIN_S = 400
# The workloads rest if healing takes longer, since a busy machine may lack the CPU time for both.
LOADED_HEALING_S = 90
COLLECTS_WITHIN_S = 400
CONVERGES_WITHIN_S = 60
# For the patient clients, once the cluster has healed.
ANSWERED_WITHIN_S = 120
# Anti-entropy between sites may take minutes to find a write. After this time, a read repairs it.
REPAIR_AFTER_S = 30
WARM_UP_WITHIN_S = 180
BACKUP_AFTER_S = (3, 25)
MIRRORED_KEYSPACES = [SLOPPY, LINEARIZABLE]
# Shorter than the life of a cluster, so that compaction also drops the traces of old changes.
FEED_RETENTION = "5m"
VIOLATIONS_SHOWN = 3


class Load(NamedTuple):
    driver: Path
    weights: dict[str, int]
    steps_per_s: float


class Trial:
    def __init__(self, cluster: Cluster, load: Load, seed: int) -> None:
        self.cluster = cluster
        self.load = load
        # Faults have their own random numbers, so that their schedule does not depend on the clients' speed.
        self.chance = random.Random(f"clients {seed}")
        self.scheduler = Scheduler(cluster)
        self.clients = Clients(cluster, load.driver)
        self.keys: list[Key] = []
        mirrored = MIRRORED_KEYSPACES if load.weights["mirrors"] else []
        self.mirrors = [Mirror(self.clients, keyspace, self.fork()) for keyspace in mirrored]
        self.repository = Repository(self.clients, self.fork()) if load.weights["repositories"] else None
        # A scenario sets this during its last episode, which then waits for tombstone GC and reads all keys.
        self.is_ending = False
        self.rest_from = math.inf

    def fork(self) -> random.Random:
        return random.Random(self.chance.random())

    def start(self) -> None:
        self.scheduler.complete("the setup", [self.cluster.found()], HEALS_WITHIN_S)
        followed = [mirror.keyspace for mirror in self.mirrors]
        if self.repository:
            followed += repositories.KEYSPACES
        for keyspace in dict.fromkeys(followed):
            change = self.cluster.insist(f"keyspace alter {keyspace.name} --feed {FEED_RETENTION}")
            self.scheduler.complete("the start of a feed", [change], HEALS_WITHIN_S)
        self.heal()
        # Every later time then has a point to restore.
        if self.repository:
            self.scheduler.join([self.scheduler.spawn(self.repository.back_up)])

    def heal(self) -> None:
        self.rest_from = now() + LOADED_HEALING_S
        self.scheduler.complete("a fault, join or leave", [], HEALS_WITHIN_S)
        self.scheduler.wait_for(lambda: health.unhealed(self.cluster), HEALS_WITHIN_S)
        self.rest_from = math.inf

    @contextmanager
    def episode(self) -> Iterator[Keys]:
        """Runs the workloads while the caller injects faults, and until the cluster has healed from those."""
        keys = Keys()
        watchers = self.create_watchers(keys)
        watching = [self.scheduler.spawn(watcher.run) for watcher in watchers]
        stopping = threading.Event()
        workers = [Worker(self.clients, keys, self.fork()) for _ in range(WORKERS)]
        working = [self.scheduler.spawn(partial(self.work, worker, stopping)) for worker in workers]
        if not self.keys:
            self.scheduler.wait_for(lambda: self.idle_workload(keys), WARM_UP_WITHIN_S)
        backup = Backup(self.clients, self.chance.choice(self.cluster.keyspaces))
        if self.load.weights["backups"]:
            delay_s = self.chance.uniform(*BACKUP_AFTER_S)
            working.append(self.scheduler.spawn(lambda: None if stopping.wait(delay_s) else backup.take()))
        working += [self.scheduler.spawn(partial(mirror.follow, stopping)) for mirror in self.mirrors]
        if self.repository:
            working.append(self.scheduler.spawn(partial(self.repository.follow, stopping)))
        try:
            yield keys
            self.heal()
            stopping.set()
            self.scheduler.join(working)
            self.scheduler.wait_for(keys.waiters.unanswered, ANSWERED_WITHIN_S)
        finally:
            self.keys += keys.all
        self.judge(keys.all)

        self.scheduler.wait_for(lambda: health.stranded_client(self.clients), CONVERGES_WITHIN_S)
        # Before the final reads, so that the nodes must end abandoned transactions by themselves.
        if self.is_ending and not health.dead_members(self.cluster):
            self.scheduler.wait_for(lambda: health.uncollected(self.cluster), COLLECTS_WITHIN_S)
        self.settle(self.keys if self.is_ending else keys.all, keys.all)
        self.end_watches(watchers, watching)
        self.scheduler.join([self.scheduler.spawn(mirror.compare) for mirror in self.mirrors])
        if self.repository:
            self.scheduler.join([self.scheduler.spawn(partial(self.repository.check, self.keys))])
        if self.load.weights["backups"]:
            self.scheduler.join([self.scheduler.spawn(partial(backup.restore, self.keys, self.fork()))])
        self.judge(self.keys)
        say(f"healed; the histories of {len(self.keys)} keys are correct")

    def work(self, worker: Worker, stopping: threading.Event) -> None:
        deck = Deck({name: self.load.weights[name] for name in STEPS}, worker.chance)
        # Several sites hold twice as many replicas, so each step costs twice as much.
        steps_per_s = self.load.steps_per_s / min(len(self.cluster.sites), 2)
        while not stopping.wait(worker.chance.expovariate(steps_per_s / WORKERS)):
            if now() < self.rest_from:
                STEPS[deck.draw()](worker)

    def idle_workload(self, keys: Keys) -> str | None:
        totals = ledger.Totals()
        for key in list(keys.all):
            totals.count_operations(key)
        return next(iter(totals.idle_workloads(name for name in STEPS if self.load.weights[name])), None)

    def create_watchers(self, keys: Keys) -> list[Watcher]:
        if self.load.weights["watches"]:
            keys.watched = [keys.create("watches", keyspace, "value") for keyspace in WATCHED_KEYSPACES]
        return [
            Watcher(self.clients, key, via, self.fork()) for key in keys.watched for via in ("sdk", "http")
        ]

    def end_watches(self, watchers: list[Watcher], threads: list[threading.Thread]) -> None:
        def outdated() -> str | None:
            for watcher in watchers:
                read = self.clients.insist(final_read(watcher.key), self.chance)
                if watcher.latest != read.result:
                    return (
                        f"a watch through {watcher.interface} has not reported {read.result}\n{watcher.key}"
                    )
            return None

        def running() -> str | None:
            for watcher in watchers:
                watcher.stop()
            return "a watcher has not stopped" if any(thread.is_alive() for thread in threads) else None

        self.scheduler.wait_for(outdated, CONVERGES_WITHIN_S)
        self.scheduler.wait_for(running, HEALS_WITHIN_S)

    def settle(self, keys: list[Key], recent: list[Key]) -> None:
        """Reads each key, until the replicas of those without fresh reads have converged."""
        started = now()
        pending = keys
        while pending:
            waited_s = now() - started
            readers = ThreadPoolExecutor(READERS)
            results = [readers.submit(self.read_settled, key, key in recent, waited_s) for key in pending]
            readers.shutdown(wait=False)
            for result in results:
                while not result.done():
                    self.scheduler.tick()
                # An unreadable key fails the run without waiting for the others.
                result.result()
            unsettled = [found[0] for result in results if (found := result.result())]
            if waited_s > CONVERGES_WITHIN_S:
                self.report(unsettled)
            pending = [violation.key for violation in unsettled]
            self.scheduler.sleep(1 if pending else 0)

    def read_settled(self, key: Key, is_recent: bool, waited_s: float) -> list[Violation]:
        """Records the final reads of a key, unless they show a violation that repair may still cure."""
        chance = self.fork()
        request = final_read(key)
        if waited_s > REPAIR_AFTER_S:
            self.clients.send(replace(request, action="repair"), chance, "http")
        # Two clients in one site, or one in each of several, must agree.
        sites = self.cluster.sites if len(self.cluster.sites) > 1 else self.cluster.sites * 2
        if key.keyspace.has_fresh_reads or not is_recent:
            sites = [chance.choice(sites)]
        reads = [self.clients.insist(request, chance, site) for site in sites]
        for read in reads:
            read.source = Source.SETTLED
        found = []
        if not key.keyspace.has_fresh_reads:
            found = ledger.violations(replace(key, operations=key.operations + reads), self.cluster.events)
            found = [replace(violation, key=key) for violation in found] + disagreement(key, reads)
        if not found or waited_s > CONVERGES_WITHIN_S:
            key.operations += reads
        return found

    def judge(self, keys: list[Key]) -> None:
        self.report([found for key in keys for found in ledger.violations(key, self.cluster.events)[:1]])

    def report(self, violations: list[Violation]) -> None:
        if violations:
            # Violations that involve writes come first, since they show harm to the data.
            violations = sorted(violations, key=lambda violation: not violation.writes)
            shown = [f"{found}\n{found.key.excerpt()}" for found in violations[:VIOLATIONS_SHOWN]]
            summary = {f"{violation.key.workload}: {violation.rule.value}" for violation in violations}
            heading = f"{len(violations)} keys violate their guarantees ({'; '.join(sorted(summary))})"
            raise Failure("\n\n".join([heading, *shown]))

    def finish(self) -> None:
        health.check_new_expiry(self.clients, self.keys, self.chance)
        health.check_certificates(self.cluster)
        self.clients.close()
        self.cluster.close()


def disagreement(key: Key, reads: list[Operation]) -> list[Violation]:
    # Keys that expire change by themselves, and only a list has an order.
    if key.kind in ("expiring", "limiter"):
        return []
    is_unordered = key.kind == "collection" and key.shape != "list"
    results = [sorted(read.result) if is_unordered else read.result for read in reads]
    return [
        Violation(Rule.DIVERGED, key, read)
        for read, result in zip(reads, results, strict=True)
        if result != results[0]
    ]
