"""Ends the doubt about an unknown addition to a linearizable key, once a client has seen its element."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from check_streams import entries_of
from history import Key, Operation, Outcome, Source


def seen_by(read: Operation) -> Iterator[tuple[str, Any]]:
    """Each element of a reply, with the result that its addition would have had."""
    if read.action in ("elements", "pop"):
        for element in read.result:
            yield element, "once it was seen"
    elif read.action in ("deliver", "claim", "inspect"):
        for entry, value in entries_of(read):
            yield value, entry


def with_sightings(key: Key) -> Key:
    """A history in which each such addition is acknowledged at the end of the first read that shows it."""
    unknown = {add.value: add for add in key.having("add", "append") if add.is_in_doubt}
    if not unknown or not key.keyspace.is_linearizable:
        return key
    # A backup may hold a write that the cluster later discards.
    reads = [one for one in key.operations if one.is_ok and one.source is not Source.BACKUP]
    confirmed: dict[Operation, Operation] = {}
    for read in sorted(reads, key=lambda one: one.ended):
        for value, result in seen_by(read):
            add = unknown.get(value)
            if add and add not in confirmed and add.may_affect(read):
                confirmed[add] = replace(add, outcome=Outcome.OK, doubt=None, ended=read.ended, result=result)
    return replace(key, operations=[confirmed.get(one, one) for one in key.operations])
