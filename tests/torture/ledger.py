"""Judges the histories of the keys. It knows only what the clients saw, and trusts no report of the nodes."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

from answers import READS, check_answers
from check_bank import check_bank
from check_queues import check_queue
from check_streams import check_stream
from check_types import check_collection, check_counter, check_sketch
from check_values import check_expiring, check_limiter, check_number, check_value
from exemptions import exemption_for
from history import Event, Key, Outcome, Source, Violation
from sightings import with_sightings

CHECKERS: dict[str, Callable[[Key], Iterator[Violation]]] = {
    "value": check_value,
    "number": check_number,
    "expiring": check_expiring,
    "limiter": check_limiter,
    "counter": check_counter,
    "collection": check_collection,
    "queue": check_queue,
    "stream": check_stream,
    "sketch": check_sketch,
    "bank": check_bank,
}
# These writes alone do not show that a workload works.
PREPARATIONS = {"create_group"}
# The client of the reads that come from a repository, and not from a backup file.
REPOSITORY_CLIENT = "repository"
EXEMPT_SHARE_MAX = 0.05
# In a workload with fewer keys, a single one would decide. Its keys count only towards the share of the run.
WORKLOAD_KEYS_MIN = 100


def check(key: Key) -> Iterator[Violation]:
    for found in CHECKERS[key.kind](with_sightings(key)):
        yield replace(found, key=key)
    yield from check_answers(key)


def violations(key: Key, events: list[Event]) -> list[Violation]:
    """The violations in a key's history that no exemption covers."""
    return [found for found in check(key) if not exemption_for(found, events)]


class Totals:
    """Counts the keys and outcomes of a whole run, to tell whether the run has tested anything."""

    def __init__(self) -> None:
        self.keys: Counter[str] = Counter()
        self.exempt_keys: Counter[str] = Counter()
        self.exemptions: Counter[str] = Counter()
        self.outcomes: defaultdict[str, Counter[Outcome]] = defaultdict(Counter)
        # The acknowledged writes of a workload, or for one that only reads its results with a value.
        self.acknowledged: Counter[str] = Counter()

    def add(self, key: Key, events: list[Event]) -> None:
        exemptions = {exemption_for(found, events) for found in check(key)}
        names = [exemption.name for exemption in exemptions if exemption]
        self.keys[key.workload] += 1
        self.exempt_keys[key.workload] += bool(names)
        self.exemptions.update(names)
        self.count_operations(key)

    def count_operations(self, key: Key) -> None:
        for operation in key.operations:
            if operation.source is Source.BACKUP:
                workload = "repositories" if operation.client == REPOSITORY_CLIENT else "backups"
                self.acknowledged[workload] += bool(operation.result)
            elif operation.source is Source.WATCH:
                self.acknowledged["watches"] += bool(operation.result)
            elif operation.action not in READS | PREPARATIONS:
                self.outcomes[key.workload][operation.outcome] += 1
                if operation.is_ok and key.workload != "watches":
                    self.acknowledged[key.workload] += 1

    def idle_workloads(self, names: Iterable[str]) -> list[str]:
        return [
            f"the workload {name} has acknowledged nothing" for name in names if not self.acknowledged[name]
        ]

    def problems(self, workloads: Iterable[str]) -> list[str]:
        found = self.idle_workloads(workloads)
        shares = [("the run", self.exempt_keys.total(), self.keys.total())]
        for name, keys in self.keys.items():
            if keys >= WORKLOAD_KEYS_MIN:
                shares.append((f"the workload {name}", self.exempt_keys[name], keys))
        for subject, exempt, keys in shares:
            if exempt > EXEMPT_SHARE_MAX * keys:
                found.append(f"exemptions cover {exempt} of the {keys} keys of {subject}")
        return found

    def __str__(self) -> str:
        lines = []
        for name, keys in sorted(self.keys.items()):
            writes = ", ".join(f"{self.outcomes[name][outcome]} {outcome.value}" for outcome in Outcome)
            lines.append(f"{name}: {keys} keys, {self.exempt_keys[name]} exempt; writes: {writes}")
        lines.append(
            f"{self.acknowledged['watches']} reports of watches, {self.acknowledged['backups']} restored keys"
        )
        lines.append(f"{self.acknowledged['repositories']} keys restored from repositories")
        lines.append(f"{self.acknowledged['mirrors']} keys compared with mirrors")
        lines += [f"exemption {name}: {count}" for name, count in sorted(self.exemptions.items())]
        return "\n".join(lines)
