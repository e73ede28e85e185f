"""Checks counters, sketches, collections and queues. Every element is unique."""

from collections import Counter
from collections.abc import Iterator
from itertools import combinations

from history import Key, Operation, Outcome, Rule, Source, Violation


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
            refused = tuple(one for one in increments if one.is_refused and one.started <= read.ended)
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


def check_origins(key: Key, read: Operation) -> Iterator[Violation]:
    """Each element that a read or pop returns was added, and is returned once."""
    adds = {add.value: add for add in key.having("add")}
    for element, count in Counter(read.result).items():
        add = adds.get(element)
        if not add or add.started > read.ended:
            yield Violation(Rule.INVENTED, key, read)
        elif add.is_refused:
            yield Violation(Rule.REFUSED, key, read, (add,))
        elif count > 1:
            yield Violation(Rule.DUPLICATED, key, read, (add,))


def check_order(key: Key, read: Operation) -> Iterator[Violation]:
    """A list has its items in the order of their pushes."""
    adds = {add.value: add for add in key.having("add")}
    for first, second in combinations([adds[item] for item in read.result if item in adds], 2):
        # Without fresh reads, a push need only see those that went through the same gateway.
        is_same_gateway = first.host == second.host and first.interface == second.interface == "redis"
        if second.precedes(first) and (key.keyspace.has_fresh_reads or is_same_gateway):
            yield Violation(Rule.REORDERED, key, read, (second, first))


def check_collection(key: Key) -> Iterator[Violation]:
    for read in key.acknowledged("elements"):
        yield from check_origins(key, read)
        if key.shape == "list":
            yield from check_order(key, read)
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


def check_queue(key: Key) -> Iterator[Violation]:
    """Each job of a linearizable queue is delivered once, in order, or is still in the queue."""
    adds = key.having("add")
    deliveries: dict[str, Operation] = {}
    for pop in key.acknowledged("pop"):
        yield from check_origins(key, pop)
        for job in pop.result:
            if job in deliveries:
                yield Violation(Rule.DUPLICATED, key, pop, (deliveries[job],))
            deliveries[job] = pop

    def check_missing(read: Operation, jobs: list[Operation], rule: Rule) -> Iterator[Violation]:
        """These jobs had left the queue before `read`. Each unknown pop may have consumed one."""
        missing = [job for job in jobs if job.value not in deliveries or read.precedes(deliveries[job.value])]
        unknown = [
            pop for pop in key.having("pop") if pop.outcome is Outcome.UNKNOWN and pop.may_affect(read)
        ]
        if len(missing) > len(unknown):
            yield Violation(rule, key, read, tuple(missing))

    for read in key.acknowledged("elements"):
        yield from check_origins(key, read)
        yield from check_order(key, read)
        for job in read.result:
            if job in deliveries and deliveries[job].precedes(read):
                yield Violation(Rule.OVERWRITTEN, key, read, (deliveries[job],))
        absent = [add for add in adds if add.precedes(read) and add.value not in read.result]
        yield from check_missing(read, absent, Rule.LOST)
    for pop in key.acknowledged("pop"):
        delivered = next((add for add in adds if add.value in pop.result), None)
        if delivered:
            yield from check_missing(pop, [add for add in adds if add.precedes(delivered)], Rule.REORDERED)
        else:
            yield from check_missing(pop, [add for add in adds if add.precedes(pop)], Rule.LOST)
