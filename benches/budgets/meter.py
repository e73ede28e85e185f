"""Counts what the batches of a row cost."""

from pathlib import Path
from typing import Protocol

import callgrind
import dump
from budgets import Sides
from counts import total
from failure import Failure
from rows import CYCLE_BATCHES

WARM_UP_BATCHES = 6
# One cycle for each node.
COUNTED_BATCHES = 3 * CYCLE_BATCHES
# The slowest replica finishes each batch before the next one starts.
QUIET_BETWEEN_BATCHES_S = 0.02
# Work that waits for a short timer counts for the row that caused it.
QUIET_AFTER_ROW_S = 0.5


class Load(Protocol):
    batch_operations: int

    def send(self, batch: int) -> None:
        """Sends the batch with this number, and waits for its replies."""


class Meter:
    def __init__(self, sides: dict[str, list[callgrind.Program]], dumps: Path | None) -> None:
        self.sides = sides
        self.programs = [program for programs in sides.values() for program in programs]
        self.dumps = dumps

    def measure(self, row: str, load: Load) -> Sides:
        """Returns the cost of one operation. Saves the dumps as `ROW.PROGRAM`, if they are wanted."""
        for program in self.programs:
            program.instrument()
        self.send(load, range(WARM_UP_BATCHES))
        for program in self.programs:
            program.reset()
        self.send(load, range(WARM_UP_BATCHES, WARM_UP_BATCHES + COUNTED_BATCHES))

        measured = {}
        for side, programs in self.sides.items():
            counts = total([dump.parse(self.take_dump(row, program)) for program in programs])
            measured[side] = counts.per(COUNTED_BATCHES * load.batch_operations)
        # A renamed function must not pass as a gain.
        if 0 in measured["nodes"]:
            raise Failure("the dumps show no allocations or no steps; update the function names in dump.py")
        return measured

    def send(self, load: Load, batches: range) -> None:
        for batch in batches:
            load.send(batch)
            callgrind.wait_until_idle(self.programs, QUIET_BETWEEN_BATCHES_S)
        callgrind.wait_until_idle(self.programs, QUIET_AFTER_ROW_S)

    def take_dump(self, row: str, program: callgrind.Program) -> str:
        text = program.dump()
        if self.dumps:
            (self.dumps / f"{row}.{program.name}").write_text(text)
        return text
