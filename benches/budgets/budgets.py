"""Reads and writes the budget file, and compares counts with it."""

import tomllib
from pathlib import Path

from counts import Counts
from failure import Failure

PATH = Path(__file__).with_name("budgets.toml")
TOLERANCE_PERCENT = 3
HEADER = """\
# The cost of one operation, in a plain release build for x86-64. `nodes` is the sum over three nodes.
# `benches/budgets/run.py --update` rewrites this file.
"""

# The counts of one row, by side: "nodes", and "client" in a row of the SDK.
Sides = dict[str, Counts]
# By the name of the row.
Table = dict[str, Sides]


def parse(text: str) -> Table:
    table: Table = {}
    try:
        for row, sides in tomllib.loads(text).items():
            table[row] = {side: Counts(**fields) for side, fields in sides.items()}
    except (tomllib.TOMLDecodeError, TypeError, AttributeError) as error:
        raise Failure(f"{PATH} is invalid ({error}); restore it with git") from error
    return table


def render(table: Table) -> str:
    lines = []
    for row, sides in table.items():
        lines.append(f"\n[{row}]\n")
        for side, counts in sides.items():
            fields = ", ".join(f"{name} = {value:_}" for name, value in counts._asdict().items())
            lines.append(f"{side} = {{ {fields} }}\n")
    return HEADER + "".join(lines)


def violations(measured: Table, budgets: Table) -> list[str]:
    """Describes each count that exceeds its budget by more than the tolerance, and each missing budget."""
    found = []
    for row, sides in measured.items():
        for side, counts in sides.items():
            budget = budgets.get(row, {}).get(side)
            if budget is None:
                found.append(f"{row}, {side}: no budget")
                continue
            for name, count, allowed in zip(Counts._fields, counts, budget, strict=True):
                if 100 * count > (100 + TOLERANCE_PERCENT) * allowed:
                    found.append(f"{row}, {side}: {count:,} {name}, with a budget of {allowed:,}")
    return found
