"""Formats the table of results."""

from budgets import Table
from counts import Counts

LINE = "{:<26}{:<8}{:>20}{:>20}{:>20}"
NO_BUDGET = Counts(instructions=0, allocations=0, steps=0)


def cell(count: float, budget: float) -> str:
    """Shows a count, and its difference from the budget."""
    number = f"{count:,}" if isinstance(count, int) else f"{count:,.2f}"
    difference = f"{100 * (count / budget - 1):+.1f} %" if budget else ""
    return f"{number} {difference:>8}"


def table(measured: Table, budgets: Table) -> str:
    lines = [LINE.format("per operation", "side", *Counts._fields)]
    for row, sides in measured.items():
        for side, counts in sides.items():
            budget = budgets.get(row, {}).get(side, NO_BUDGET)
            lines.append(LINE.format(row, side, *map(cell, counts, budget)))
    return "\n".join(line.rstrip() for line in lines)
