"""Checks counters, sketches and collections. Every element is unique."""

from collections import Counter
from collections.abc import Iterator
from itertools import combinations

from history import Key, Operation, Rule, Source, Violation

# Jobs move from the head of the second of `two_lists` to the tail of the first. A read joins the two.
ORDERED_SHAPES = ("list", "two_lists")


def check_counter(key: Key, writing: str = "increment", reading: str = "count") -> Iterator[Violation]:
    increments = key.having(writing)
    # Only in a linearizable keyspace is the reply of an increment a read.
    reads = (
        key.acknowledged(reading, "increment") if key.keyspace.is_linearizable else key.acknowledged(reading)
    )
    for read in reads:
        is_increment = read.action == "increment"
        due = [increment for increment in increments if increment.precedes(read)]
        if read.result > sum(increment.may_affect(read) for increment in increments):
            refused = tuple(one for one in increments if one.is_void and one.started <= read.ended)
            yield Violation(Rule.REFUSED if refused else Rule.DUPLICATED, key, read, refused)
        elif key.is_fresh(read) and read.result < len(due) + is_increment:
            yield Violation(Rule.LOST, key, read, tuple(due))
        elif key.keyspace.is_linearizable:
            for other in reads:
                went_back = other.precedes(read) and read.result < other.result + is_increment
                is_repeated = is_increment and other.action == "increment" and other.result == read.result
                if other is not read and other.source is not Source.BACKUP and (went_back or is_repeated):
                    yield Violation(Rule.NOT_LINEARIZABLE, key, read, (other,))


def check_sketch(key: Key) -> Iterator[Violation]:
    """Each element has a register of its own, so that the estimate counts the additions exactly."""
    return check_counter(key, "observe", "estimate")


def additions(key: Key) -> dict[str, Operation]:
    return {add.value: add for add in key.having("add")}


def check_origins(key: Key, read: Operation, adds: dict[str, Operation]) -> Iterator[Violation]:
    """Each element that a read or pop returns was added, and is returned once."""
    for element, count in Counter(read.result).items():
        add = adds.get(element)
        if not add or add.started > read.ended:
            yield Violation(Rule.INVENTED, key, read)
        elif add.is_void:
            yield Violation(Rule.REFUSED, key, read, (add,))
        elif count > 1:
            yield Violation(Rule.DUPLICATED, key, read, (add,))


def check_order(key: Key, read: Operation, adds: dict[str, Operation]) -> Iterator[Violation]:
    """A list has its items in the order of their pushes."""
    for first, second in combinations([adds[item] for item in read.result if item in adds], 2):
        # Without fresh reads, a push need only see those that went through the same gateway.
        is_same_gateway = first.host == second.host and first.interface == second.interface == "redis"
        if second.precedes(first) and (key.keyspace.has_fresh_reads or is_same_gateway):
            yield Violation(Rule.REORDERED, key, read, (second, first))


def check_returns(key: Key, read: Operation, adds: dict[str, Operation]) -> Iterator[Violation]:
    """An element that an earlier read has missed stays gone, even if its removal is in doubt."""
    for other in key.acknowledged("elements"):
        if other.precedes(read) and other.source is not Source.BACKUP:
            for element in set(read.result) - set(other.result):
                if element in adds and adds[element].precedes(other):
                    yield Violation(Rule.OVERWRITTEN, key, read, (adds[element], other))


def check_collection(key: Key) -> Iterator[Violation]:
    adds = additions(key)
    for read in key.acknowledged("elements"):
        yield from check_origins(key, read, adds)
        if key.shape in ORDERED_SHAPES:
            yield from check_order(key, read, adds)
        if key.keyspace.is_linearizable:
            yield from check_returns(key, read, adds)
        if not key.is_fresh(read):
            continue
        for add in key.having("add"):
            removes = [remove for remove in key.having("remove") if remove.value == add.value]
            # A removal affects only what its executor has seen, and its reply says whether it did.
            effective = [remove for remove in removes if not remove.is_ok or remove.result]
            if add.value in read.result:
                for remove in effective:
                    if remove.precedes(read):
                        yield Violation(Rule.OVERWRITTEN, key, read, (add, remove))
            elif add.precedes(read) and not any(remove.may_affect(read) for remove in effective):
                yield Violation(Rule.LOST, key, read, (add,))
