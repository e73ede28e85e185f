"""What the benchmark counts."""

from collections.abc import Sequence
from typing import NamedTuple


class Counts(NamedTuple):
    """The cost of some work, or its budget."""

    instructions: float
    allocations: float
    steps: float

    def per(self, operations: int) -> "Counts":
        """Returns the cost of one operation, at the precision of the budget file."""
        return Counts(
            instructions=round(self.instructions / operations),
            allocations=round(self.allocations / operations, 2),
            steps=round(self.steps / operations, 2),
        )


def total(parts: Sequence[Counts]) -> Counts:
    return Counts(
        instructions=sum(part.instructions for part in parts),
        allocations=sum(part.allocations for part in parts),
        steps=sum(part.steps for part in parts),
    )
