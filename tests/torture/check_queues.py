"""Checks a linearizable queue: each job is delivered once, or is still in the queue. A list keeps its order.

The job of a blocking pop whose client has left can leave the queue, and return to its head later.
Every job is unique, so no search is needed. The time for n pushes and pops grows as n log n.
"""

from bisect import bisect_right
from collections.abc import Iterator
from itertools import accumulate

from check_types import additions, check_order, check_origins
from history import Doubt, Key, Operation, Outcome, Rule, Source, Violation


def earlier(first: Operation, second: Operation) -> Operation:
    return first if first.ended <= second.ended else second


def find_witnesses(key: Key, adds: dict[str, Operation]) -> dict[Operation, Operation]:
    """For each acknowledged job, the first reply to show that it has left the queue, if there is one."""
    # A pop proves that all jobs which were acknowledged before some time have left.
    proofs: list[tuple[float, Operation]] = []
    for pop in key.acknowledged("pop"):
        if not pop.result:
            proofs.append((pop.started, pop))
        elif key.shape == "list" and pop.result[0] in adds:
            proofs.append((adds[pop.result[0]].started, pop))
    proofs.sort(key=lambda proof: proof[0])
    times = [time for time, _ in proofs]
    # At each index, the pop that ended first among the proofs from there on.
    first_from = list(accumulate((pop for _, pop in reversed(proofs)), earlier))[::-1]

    jobs = key.acknowledged("add")
    witnesses: dict[Operation, Operation] = {}
    for job in jobs:
        index = bisect_right(times, job.ended)
        if index < len(proofs):
            witnesses[job] = first_from[index]
    for read in key.acknowledged("elements"):
        if read.source is Source.BACKUP:
            continue
        present = set(read.result)
        for job in jobs:
            if job.precedes(read) and job.value not in present:
                witnesses[job] = earlier(read, witnesses.get(job, read))
    return witnesses


def check_vanished(key: Key, vanished: dict[Operation, Operation]) -> Iterator[Violation]:
    """Nobody has received these jobs. Each needs its own pop in doubt, begun before the job was gone."""
    starts = sorted(pop.started for pop in key.having("pop") if pop.is_in_doubt)
    jobs = sorted(vanished, key=lambda job: vanished[job].ended)
    lost = []
    explained = 0
    for job in jobs:
        if explained < bisect_right(starts, vanished[job].ended):
            explained += 1
        else:
            lost.append(job)
    if lost:
        yield Violation(Rule.VANISHED, key, vanished[lost[0]], tuple(lost))


def check_returned(key: Key, suspects: list[tuple[Operation, Violation]]) -> Iterator[Violation]:
    """These jobs were seen out of place. Each needs its own blocking pop whose client has left."""
    requeuing = [pop for pop in key.having("pop") if pop.form == "blocking" and pop.doubt is Doubt.LEFT]
    starts = sorted(pop.started for pop in requeuing)
    returned: set[Operation] = set()
    for job, violation in sorted(suspects, key=lambda suspect: suspect[1].read.ended):
        if len(returned) < bisect_right(starts, violation.read.ended):
            returned.add(job)
        if job not in returned:
            yield violation


def check_backup(key: Key, read: Operation, deliveries: dict[str, Operation]) -> Iterator[Violation]:
    """A backup may hold an undecided attempt of any pop that was running, whatever its later answer."""
    present = set(read.result)
    delivered = {job for job, pop in deliveries.items() if pop.precedes(read)}
    missing = [
        job
        for job in key.acknowledged("add")
        if job.precedes(read) and job.value not in present and job.value not in delivered
    ]
    pops = [pop for pop in key.having("pop") if pop.started <= read.ended]
    undecided = [pop for pop in pops if pop.outcome is Outcome.UNKNOWN or pop.ended >= read.started]
    if len(missing) > len(undecided):
        yield Violation(Rule.LOST, key, read, tuple(missing))


def check_queue(key: Key) -> Iterator[Violation]:
    adds = additions(key)
    deliveries: dict[str, Operation] = {}
    for pop in key.acknowledged("pop"):
        yield from check_origins(key, pop, adds)
        for job in pop.result:
            if job in deliveries:
                yield Violation(Rule.DUPLICATED, key, pop, (deliveries[job],))
            deliveries[job] = pop

    witnesses = find_witnesses(key, adds)
    yield from check_vanished(
        key, {add: one for add, one in witnesses.items() if add.value not in deliveries}
    )
    suspects: list[tuple[Operation, Violation]] = []
    for add, witness in witnesses.items():
        delivery = deliveries.get(add.value)
        if delivery and witness.precedes(delivery):
            is_overtaken = witness.action == "pop" and witness.result
            rule = Rule.REORDERED if is_overtaken else Rule.LOST
            suspects.append((add, Violation(rule, key, witness, (add, delivery))))

    for read in key.acknowledged("elements"):
        yield from check_origins(key, read, adds)
        if key.shape == "list":
            # The last write of such a violation is the job that stands too far ahead.
            suspects += [(violation.writes[-1], violation) for violation in check_order(key, read, adds)]
        for job in read.result:
            if job in deliveries and deliveries[job].precedes(read):
                yield Violation(Rule.OVERWRITTEN, key, read, (deliveries[job],))
            absence = witnesses.get(adds[job]) if job in adds else None
            if absence and absence.precedes(read):
                suspects.append((adds[job], Violation(Rule.OVERWRITTEN, key, read, (absence,))))
        if read.source is Source.BACKUP:
            yield from check_backup(key, read, deliveries)
    yield from check_returned(key, suspects)
