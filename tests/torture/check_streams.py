"""Checks a stream with one consumer group, in a linearizable keyspace. Every entry's value is unique.

An operation in doubt may take effect at any later time, or never. It can therefore explain an observation,
but nothing is required of it until a read has shown its effect.
"""

from collections.abc import Iterator
from itertools import pairwise, permutations
from typing import NamedTuple

from history import Key, Operation, Rule, Source, Violation

EntryId = tuple[int, int]
Entry = tuple[EntryId, str]
# The `COUNT` of a delivery.
DELIVERED_MAX = 2


class StreamState(NamedTuple):
    """The result of `inspect`, which is one atomic read."""

    entries: list[Entry]
    length: int
    last_delivered: EntryId
    pending: list[EntryId]


def entry_id(text: str) -> EntryId:
    time_ms, sequence = text.split("-")
    return int(time_ms), int(sequence)


def entries_of(operation: Operation) -> list[Entry]:
    if operation.action == "append":
        return [(operation.result, operation.value)]
    return list(operation.result.entries if operation.action == "inspect" else operation.result)


def removals(key: Key, entry: EntryId) -> list[Operation]:
    erasures = [one for one in key.having("erase") if entry_id(one.value) == entry]
    return erasures + [one for one in key.having("trim") if entry_id(one.value) > entry]


def acknowledgements(key: Key, entry: EntryId) -> list[Operation]:
    """Omits those that have reported no effect."""
    found = [one for one in key.having("acknowledge") if entry_id(one.value) == entry]
    return [one for one in found if not one.is_ok or one.result]


def check_absence(key: Key, read: Operation, causes: list[Operation]) -> Iterator[Violation]:
    """Something is missing from `read`, so one of the causes must have taken effect."""
    if not any(cause.may_affect(read) for cause in causes):
        refused = tuple(cause for cause in causes if cause.started <= read.ended)
        yield Violation(Rule.REFUSED if refused else Rule.LOST, key, read, refused)


def check_gone(key: Key, read: Operation, causes: list[Operation]) -> Iterator[Violation]:
    """`read` has what these operations remove, so none of them may precede it."""
    for cause in causes:
        if cause.precedes(read):
            yield Violation(Rule.OVERWRITTEN, key, read, (cause,))


def check_entries(key: Key) -> Iterator[Violation]:
    """Each entry was appended, has an ID of its own, and follows those that were confirmed before it."""
    appends = {append.value: append for append in key.having("append")}
    ids: dict[str, EntryId] = {}
    values: dict[EntryId, str] = {}
    for read in key.acknowledged("append", "deliver", "claim", "inspect"):
        entries = entries_of(read)
        if any(first[0] >= second[0] for first, second in pairwise(entries)):
            yield Violation(Rule.REORDERED, key, read)
        for entry, value in entries:
            append = appends.get(value)
            if not append or append.started > read.ended:
                yield Violation(Rule.INVENTED, key, read)
            elif append.is_void:
                yield Violation(Rule.REFUSED, key, read, (append,))
            # A backup may have an undecided attempt, whose ID the live stream never used for this entry.
            elif read.source is not Source.BACKUP or append.precedes(read):
                if ids.setdefault(value, entry) != entry or values.setdefault(entry, value) != value:
                    yield Violation(Rule.DUPLICATED, key, read, (append,))
                for earlier in appends.values():
                    if earlier.precedes(append) and earlier.result >= entry:
                        yield Violation(Rule.REORDERED, key, read, (earlier, append))
                yield from check_gone(key, read, removals(key, entry))


def check_passed(key: Key, read: Operation, appends: list[Operation]) -> Iterator[Violation]:
    """The group had passed these entries by the end of `read`, so each was delivered or removed."""
    deliveries = [one for one in key.having("deliver") if one.started <= read.ended]
    delivered = {entry for one in deliveries if one.is_ok for entry, _ in one.result}
    skipped = [
        append
        for append in appends
        if append.result not in delivered
        and not any(removal.may_affect(read) for removal in removals(key, append.result))
    ]
    if len(skipped) > DELIVERED_MAX * sum(one.is_in_doubt for one in deliveries):
        yield Violation(Rule.LOST, key, read, tuple(skipped))


def check_deliveries(key: Key) -> Iterator[Violation]:
    """The group delivers each entry as new once, in order, and skips none."""
    deliveries = key.acknowledged("deliver")
    for first, second in permutations([one for one in deliveries if one.result], 2):
        if set(first.result) & set(second.result):
            yield Violation(Rule.DUPLICATED, key, second, (first,))
        elif first.precedes(second) and first.result[-1] > second.result[0]:
            yield Violation(Rule.REORDERED, key, second, (first,))
    appends = key.acknowledged("append")
    for delivery in deliveries:
        if delivery.result:
            passed = [append for append in appends if append.result < delivery.result[-1][0]]
        else:
            passed = [append for append in appends if append.precedes(delivery)]
        yield from check_passed(key, delivery, passed)


def check_acknowledgements(key: Key) -> Iterator[Violation]:
    """A delivered entry is acknowledged once, and never claimed afterwards."""
    for claim in key.acknowledged("claim"):
        for entry, _ in claim.result:
            yield from check_gone(key, claim, acknowledgements(key, entry))
    for one in key.acknowledged("acknowledge"):
        entry = entry_id(one.value)
        others = [other for other in acknowledgements(key, entry) if other is not one]
        if not one.result:
            # A claim drops a pending entry that was removed.
            yield from check_absence(key, one, others + removals(key, entry))
        elif any(other.is_ok for other in others):
            yield Violation(Rule.DUPLICATED, key, one, tuple(others))


def check_state(key: Key, read: Operation) -> Iterator[Violation]:
    state: StreamState = read.result
    present = {entry for entry, _ in state.entries}
    appends = key.acknowledged("append")
    if state.length != len(present) or any(entry > state.last_delivered for entry in state.pending):
        yield Violation(Rule.NOT_ATOMIC, key, read)
    for append in appends:
        if append.precedes(read) and append.result not in present:
            yield from check_absence(key, read, removals(key, append.result))
    for delivery in key.acknowledged("deliver"):
        if delivery.precedes(read) and any(entry > state.last_delivered for entry, _ in delivery.result):
            yield Violation(Rule.LOST, key, read, (delivery,))
    for entry in state.pending:
        yield from check_gone(key, read, acknowledgements(key, entry))
    # A backup may have an undecided attempt, whose repetition then had another result.
    if read.source is Source.BACKUP and any(
        one.started <= read.ended and one.ended >= read.started
        for one in key.having("deliver", "acknowledge")
    ):
        return
    yield from check_passed(key, read, [one for one in appends if one.result <= state.last_delivered])
    for entry in present - set(state.pending):
        if entry <= state.last_delivered:
            yield from check_absence(key, read, acknowledgements(key, entry))


def check_progress(key: Key, first: Operation, second: Operation) -> Iterator[Violation]:
    """The removals, deliveries and acknowledgements that one read shows stay, even if they were unknown."""
    before: StreamState = first.result
    after: StreamState = second.result
    due = {append.result for append in key.acknowledged("append") if append.precedes(first)}
    removed = due - {entry for entry, _ in before.entries}
    if any(entry in removed for entry, _ in after.entries):
        yield Violation(Rule.OVERWRITTEN, key, second, (first,))
    if any(entry <= before.last_delivered and entry not in before.pending for entry in after.pending):
        yield Violation(Rule.OVERWRITTEN, key, second, (first,))
    if after.last_delivered < before.last_delivered:
        yield Violation(Rule.NOT_LINEARIZABLE, key, second, (first,))


def check_stream(key: Key) -> Iterator[Violation]:
    yield from check_entries(key)
    yield from check_deliveries(key)
    yield from check_acknowledgements(key)
    for read in key.acknowledged("inspect"):
        yield from check_state(key, read)
    for first, second in permutations(key.acknowledged("inspect"), 2):
        if first.precedes(second) and first.source is not Source.BACKUP:
            yield from check_progress(key, first, second)
