"""Checks plain values, with and without an expiry time. Every written value is unique."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import combinations

from history import Key, Operation, Rule, Source, Violation
from linearizability import unexplained_operation

# A fast client or node may advance the clocks by a second (node/docs/reference/consistency.md#clocks).
EXPIRY_ERROR_MAX_S = 1.5
# The reply of `PTTL` for a key without an expiry time.
NO_EXPIRY = -1
# Numbers are set to multiples of this, which exceeds the increments of any key.
NUMBER_SPACING = 1000


def check_value(key: Key) -> Iterator[Violation]:
    found = [violation for read in key.acknowledged("get", "swap") for violation in check_read(key, read)]
    yield from found
    if key.keyspace.is_linearizable and not found:
        yield from check_reports(key)
        # A backup may hold a write that the cluster later discards (deploy/docs/backup.md#snapshots).
        live = [operation for operation in key.operations if operation.source is not Source.BACKUP]
        if stuck := unexplained_operation(live):
            yield Violation(Rule.NOT_LINEARIZABLE, key, stuck)


def check_read(key: Key, read: Operation) -> Iterator[Violation]:
    """A read returns written values. A fresh one returns none that an earlier write has replaced."""
    writes = [write for write in key.having("put", "swap", "delete") if write is not read]
    earlier = [write for write in writes if write.precedes(read)] if key.is_fresh(read) else []

    def successor(write: Operation) -> Operation | None:
        return next((later for later in reversed(earlier) if write.precedes(later)), None)

    for value in read.result:
        origin = next((write for write in writes if write.value == value), None)
        if not origin or origin.started > read.ended:
            yield Violation(Rule.INVENTED, key, read)
        elif origin.is_void:
            yield Violation(Rule.REFUSED, key, read, (origin,))
        elif later := successor(origin):
            yield Violation(Rule.OVERWRITTEN, key, read, (origin, later))

    # An absent key needs a delete that no put has followed, unless no put is due yet.
    puts = [write for write in earlier if write.action != "delete"]
    if puts and not read.result:
        last = max(puts, key=lambda put: put.started)
        deletes = [delete for delete in key.having("delete") if delete.may_affect(read)]
        if all(delete.precedes(last) for delete in deletes):
            yield Violation(Rule.LOST, key, read, (*deletes, last))


def check_reports(key: Key) -> Iterator[Violation]:
    """A watch of a linearizable key never goes back to an earlier write."""
    origins = {write.value: write for write in key.having("put", "swap")}
    reports = [read for read in key.acknowledged("get") if read.source is Source.WATCH and read.result]
    for first, second in combinations(reports, 2):
        newer = origins[first.result[0]]
        older = origins[second.result[0]]
        if first.client == second.client and older.precedes(newer):
            yield Violation(Rule.REORDERED, key, second, (older, newer))


def check_number(key: Key) -> Iterator[Violation]:
    """A number is the value of a put, which is checked like any other, plus the increments since."""
    for read in key.acknowledged("get"):
        if not all(value.isdigit() for value in read.result):
            yield Violation(Rule.INVENTED, key, read)
            continue
        numbers = [int(value) for value in read.result]
        # A smaller number has been counted up from an absent key.
        bases = [str(number - number % NUMBER_SPACING) for number in numbers if number >= NUMBER_SPACING]
        for violation in check_read(key, replace(read, result=bases)):
            yield replace(violation, read=read)
        yield from check_increments(key, read, sum(number % NUMBER_SPACING for number in numbers))


def check_increments(key: Key, read: Operation, count: int) -> Iterator[Violation]:
    increments = [write for write in key.having("increment") if write.may_affect(read)]
    resets = [write for write in key.having("put", "delete") if write.may_affect(read)]
    if count > len(increments):
        yield Violation(Rule.DUPLICATED, key, read, tuple(increments))
    elif key.is_fresh(read):
        latest = [one for one in increments if all(reset.precedes(one) for reset in resets)]
        due = [one for one in latest if one.precedes(read)]
        if count < len(due):
            yield Violation(Rule.LOST, key, read, (*resets, *due))
        # A later increment may keep earlier ones alive (node/docs/reference/types.md#merge-rules).
        final = [reset for reset in resets if all(one.precedes(reset) for one in increments)]
        if count and any(reset.precedes(read) for reset in final):
            yield Violation(Rule.OVERWRITTEN, key, read, (*increments, *final))


def check_expiring(key: Key) -> Iterator[Violation]:
    """The key's last write has a TTL. It lasts that long, and then neither it nor an older value is read."""
    for read in key.acknowledged("get"):
        expiring = next((put for put in key.having("put") if put.ttl_ms and put.may_affect(read)), None)
        for violation in check_read(key, read):
            if violation.rule is not Rule.LOST or not expiring:
                yield violation
            elif read.ended < expiring.started + expiring.ttl_ms / 1000 - EXPIRY_ERROR_MAX_S:
                yield Violation(Rule.EXPIRED_EARLY, key, read, (expiring,))
        if expiring and expiring.is_ok and expiring.value in read.result:
            if read.started > expiring.ended + expiring.ttl_ms / 1000 + EXPIRY_ERROR_MAX_S:
                yield Violation(Rule.NOT_EXPIRED, key, read, (expiring,))


def check_limiter(key: Key) -> Iterator[Violation]:
    """Every write leaves the key with an expiry time, in one atomic step, so it never lacks one."""
    hits = key.having("hit")
    longest_ms = max((hit.ttl_ms for hit in hits), default=0)
    for read in key.acknowledged("ttl"):
        if read.result == NO_EXPIRY or read.result > longest_ms + 1000 * EXPIRY_ERROR_MAX_S:
            yield Violation(Rule.NOT_EXPIRED, key, read, tuple(hit for hit in hits if hit.may_affect(read)))
