"""The violations that the manual allows. Each exemption has a name, and cites the passage that allows it."""

from collections.abc import Callable
from typing import NamedTuple

from answers import READS
from history import Event, Operation, Rule, Source, Violation

# The time that nodes and clients may take to return to the right time after a clock was corrected.
CLOCK_RECOVERY_S = 20
# The time that the nodes may take to notice the end of an outage, and to deliver their hints.
HANDOFF_S = 20
# The time that a node may take to notice that its disk is writable again, and to restart.
DISK_RECOVERY_S = 20


class Exemption(NamedTuple):
    name: str
    # A page of the manual, and words of it. A test checks that the page has them.
    page: str
    quotation: str
    applies: Callable[[Violation, list[Event]], bool]


def has_wrong_clock(operations: tuple[Operation, ...], events: list[Event]) -> bool:
    clocks = [event for event in events if event.name == "wrong_clock"]
    return any(clock.overlaps(operation, CLOCK_RECOVERY_S) for clock in clocks for operation in operations)


def is_ordered_by_wrong_clock(violation: Violation, events: list[Event]) -> bool:
    key = violation.key
    is_blind = key.kind in ("value", "number", "expiring") and not key.keyspace.is_linearizable
    # It takes two writes to get their order wrong.
    is_conflict = violation.rule in (Rule.OVERWRITTEN, Rule.LOST) and len(violation.writes) > 1
    return is_blind and is_conflict and has_wrong_clock(violation.writes, events)


def is_expired_by_wrong_clock(violation: Violation, events: list[Event]) -> bool:
    # No clock explains a key without any expiry time.
    is_mistimed = violation.rule in (Rule.NOT_EXPIRED, Rule.EXPIRED_EARLY) and violation.read.result != -1
    return is_mistimed and has_wrong_clock((violation.read, *violation.writes), events)


def is_pushed_during_outage(violation: Violation, events: list[Event]) -> bool:
    is_sloppy_list = violation.key.shape == "list" and not violation.key.keyspace.has_fresh_reads
    is_in_outage = any(event.overlaps(push, HANDOFF_S) for event in events for push in violation.writes)
    return violation.rule is Rule.REORDERED and is_sloppy_list and is_in_outage


def is_undecided_at_cut(violation: Violation, _: list[Event]) -> bool:
    read = violation.read
    is_snapshot = read.source is Source.BACKUP and violation.key.keyspace.is_linearizable
    was_running = any(write.ended >= read.started for write in violation.writes)
    return violation.rule is Rule.REFUSED and is_snapshot and was_running


def is_disk_completely_full(violation: Violation, events: list[Event]) -> bool:
    disks = [event for event in events if event.name == "full_disk"]
    is_full = any(disk.overlaps(violation.read, DISK_RECOVERY_S) for disk in disks)
    return violation.rule is Rule.NO_SPACE and violation.read.action not in READS and is_full


EXEMPTIONS = [
    Exemption(
        "order-by-wrong-clock",
        "node/docs/reference/consistency.md",
        "the earlier write can win when their clock skew exceeds the time between the writes",
        is_ordered_by_wrong_clock,
    ),
    Exemption(
        "expiry-by-wrong-clock",
        "node/docs/reference/consistency.md",
        "A write that is made while the time is wrong keeps its timestamp and its expiry time",
        is_expired_by_wrong_clock,
    ),
    Exemption(
        "concurrent-executors",
        "node/docs/reference/types.md",
        "if its read and write quorums overlap and no fallback node takes part",
        is_pushed_during_outage,
    ),
    Exemption(
        "undecided-at-the-cut",
        "deploy/docs/backup.md",
        "A write whose outcome was unknown at the cut may be included",
        is_undecided_at_cut,
    ),
    Exemption(
        "completely-full-disk",
        "node/docs/reference/fault-tolerance.md",
        "If the disk is completely full or read-only, the node serves reads",
        is_disk_completely_full,
    ),
]


class ExitExemption(NamedTuple):
    name: str
    page: str
    quotation: str


# The only failed exits that the test allows. `machine.py` applies them.
START_ON_FULL_DISK = ExitExemption(
    "start-on-a-full-disk", "node/docs/reference/fault-tolerance.md", "A node cannot start on such a disk"
)
STALLED_SHUTDOWN = ExitExemption(
    "stalled-shutdown",
    "deploy/docs/upgrade.md",
    "If its machine or disk stalls meanwhile, it may exit with status 2",
)


def exemption_for(violation: Violation, events: list[Event]) -> Exemption | None:
    return next((exemption for exemption in EXEMPTIONS if exemption.applies(violation, events)), None)
