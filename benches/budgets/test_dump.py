"""Tests the parser of callgrind's dumps."""

import unittest

import dump
from counts import Counts
from failure import Failure

HEADER = "# callgrind format\nversion: 1\npositions: line\nevents: Ir\nsummary: 10000\n\nob=/bin/anser\n"
HANDLE = "<anser_replica::replica::Replica as anser_machine::Machine>::handle"


def calls(caller: str, callee: str, count: int, instructions: int) -> str:
    return f"fl=???\nfn={caller}\n0 7\ncfn={callee}\ncalls={count} 0 \n0 {instructions}\n0 3\n\n"


def parse(*functions: str) -> Counts:
    return dump.parse(HEADER + "".join(functions) + "totals: 10000\n")


class DumpTest(unittest.TestCase):
    def test_ordinary_calls_change_nothing(self) -> None:
        self.assertEqual(parse(calls("main", "work", 3, 900)), Counts(10_000, 0, 0))

    def test_fixed_charge_replaces_the_cost_of_mimalloc(self) -> None:
        counts = parse(
            calls("__rust_alloc", "mi_malloc_aligned", 5, 2000),
            calls("__rust_alloc_zeroed", "mi_zalloc_aligned", 2, 300),
            calls("__rust_realloc", "mi_realloc_aligned", 1, 200),
            calls("__rust_dealloc", "mi_free", 7, 500),
        )
        self.assertEqual(counts, Counts(7000 + 8 * dump.ALLOCATION_INSTRUCTIONS, 8, 0))

    def test_calls_within_mimalloc_are_not_counted_again(self) -> None:
        outer = calls("__rust_realloc", "mi_realloc_aligned", 1, 200)
        inner = calls("mi_realloc_aligned", "mi_malloc_aligned", 1, 150)
        deeper = calls("_mi_malloc_generic", "mi_page_fresh", 1, 100)
        self.assertEqual(parse(outer, inner, deeper), parse(outer))

    def test_steps_are_the_calls_of_machines_at_any_depth(self) -> None:
        counts = parse(calls("run_steps", HANDLE, 4, 900), calls("run_steps'2", f"{HANDLE}'2", 2, 400))
        self.assertEqual(counts.steps, 6)

    def test_parts_of_a_machine_are_not_steps(self) -> None:
        operation = "<anser_coordinator::Peek as anser_coordinator::OpMachine>::handle"
        closure = HANDLE + "::{{closure}}"
        self.assertEqual(parse(calls(HANDLE, operation, 4, 90), calls(HANDLE, closure, 4, 90)).steps, 0)

    def test_call_may_have_no_cost(self) -> None:
        self.assertEqual(parse("fn=main\ncfn=mi_free\ncalls=0 0\n0\n"), Counts(10_000, 0, 0))

    def test_truncated_dump_is_refused(self) -> None:
        with self.assertRaisesRegex(Failure, "incomplete"):
            dump.parse(HEADER + calls("main", "work", 3, 900))
