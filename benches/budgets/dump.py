"""Reads the counts from a dump of callgrind.

Only the dialect that `callgrind.py` requests is understood: one event, and names without compression. The
format is described at https://valgrind.org/docs/manual/cl-format.html.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from counts import Counts
from failure import Failure

# The charge for an allocation and its release. mimalloc's own instructions are left out, since they vary
# twofold with the state of its heap.
ALLOCATION_INSTRUCTIONS = 80
MIMALLOC_PREFIXES = ("mi_", "_mi_")
ALLOCATION = re.compile(r"mi_(malloc|zalloc|realloc)(_aligned)?")
# An actor's step is one call of its machine.
STEP = re.compile(r"<.* as anser_machine::Machine>::handle")
TOTAL = re.compile(r"^totals: (\d+)$", re.MULTILINE)


class Calls(NamedTuple):
    """The calls of one function from one place."""

    caller: str
    callee: str
    number: int
    # Including those of the functions that the callee calls.
    instructions: int


def function_name(field: str) -> str:
    """Removes the depth of recursion, which callgrind appends as in `name'2`."""
    name, _, depth = field.rpartition("'")
    return name if name and depth.isdigit() else field


def calls_in(text: str) -> Iterator[Calls]:
    caller = ""
    callee = ""
    lines = iter(text.splitlines())
    for line in lines:
        key, _, value = line.partition("=")
        if key == "fn":
            caller = function_name(value)
        elif key == "cfn":
            callee = function_name(value)
        elif key == "calls":
            number = int(value.split()[0])
            # The next line has a position, and the cost unless that is zero.
            _position, *costs = next(lines).split()
            yield Calls(caller, callee, number, int(costs[0]) if costs else 0)


def parse(text: str) -> Counts:
    total = TOTAL.search(text)
    if not total:
        raise Failure("a dump of callgrind is incomplete; check that the temporary directory has free space")
    instructions = int(total[1])
    allocations = 0
    steps = 0
    for calls in calls_in(text):
        # The cost of the call that entered mimalloc includes this one.
        if calls.caller.startswith(MIMALLOC_PREFIXES):
            continue
        if calls.callee.startswith(MIMALLOC_PREFIXES):
            instructions -= calls.instructions
        if ALLOCATION.fullmatch(calls.callee):
            allocations += calls.number
        if STEP.fullmatch(calls.callee):
            steps += calls.number
    return Counts(instructions + allocations * ALLOCATION_INSTRUCTIONS, allocations, steps)
