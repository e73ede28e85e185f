"""Tests the budget file, and the comparison with it."""

import unittest

import budgets
from counts import Counts
from failure import Failure

BUDGET = Counts(instructions=100_000, allocations=50.0, steps=4.0)
BUDGETS = {"put": {"nodes": BUDGET, "client": Counts(instructions=9000, allocations=7.25, steps=0.0)}}


def violations(counts: Counts) -> list[str]:
    return budgets.violations({"put": {"nodes": counts}}, BUDGETS)


class ComparisonTest(unittest.TestCase):
    def test_counts_up_to_the_tolerance_pass(self) -> None:
        for counts in [BUDGET, Counts(103_000, 51.5, 4.12), Counts(50_000, 1.0, 1.0)]:
            with self.subTest(counts):
                self.assertEqual(violations(counts), [])

    def test_each_count_fails_beyond_the_tolerance(self) -> None:
        cases = [
            (BUDGET._replace(instructions=103_001), "103,001 instructions, with a budget of 100,000"),
            (BUDGET._replace(allocations=51.51), "51.51 allocations, with a budget of 50.0"),
            (BUDGET._replace(steps=4.13), "4.13 steps, with a budget of 4.0"),
        ]
        for counts, message in cases:
            with self.subTest(message):
                self.assertEqual(violations(counts), [f"put, nodes: {message}"])

    def test_each_side_has_its_own_budget(self) -> None:
        measured = {"put": {"nodes": BUDGET, "client": Counts(10_000, 7.25, 0.0)}}
        expected = ["put, client: 10,000 instructions, with a budget of 9,000"]
        self.assertEqual(budgets.violations(measured, BUDGETS), expected)

    def test_row_without_a_budget_fails(self) -> None:
        self.assertEqual(budgets.violations({"get": {"nodes": BUDGET}}, BUDGETS), ["get, nodes: no budget"])


class FileTest(unittest.TestCase):
    def test_budgets_are_read_back(self) -> None:
        self.assertEqual(budgets.parse(budgets.render(BUDGETS)), BUDGETS)

    def test_recorded_file_is_as_an_update_writes_it(self) -> None:
        text = budgets.PATH.read_text()
        self.assertEqual(budgets.render(budgets.parse(text)), text)

    def test_invalid_file_is_refused(self) -> None:
        for text in ["[put", "put = 1", "[put]\nnodes = { instructions = 1 }"]:
            with self.subTest(text), self.assertRaisesRegex(Failure, "is invalid"):
                budgets.parse(text)
