"""The verdict on synthetic series of two hours, in which the time runs from 0 to 1."""

import math
import random
import unittest
from collections.abc import Callable

from verdict import Allowance, Outcome, Sample, judge, judge_cost

DURATION_S = 7200
INTERVAL_S = 10
SEEDS = range(20)
ALLOWANCE = Allowance(amount=4)
COST_ALLOWANCE = Allowance(share=0.5)

Curve = Callable[[float], float]


def series(curve: Curve, noise: float = 0, seed: int = 0) -> list[Sample]:
    chance = random.Random(seed)
    times = range(0, DURATION_S, INTERVAL_S)
    return [Sample(at_s, curve(at_s / DURATION_S) + chance.gauss(0, noise)) for at_s in times]


def sawtooth(time: float, teeth: float) -> float:
    return 50 * (time * teeth % 1)


def warm_up(time: float) -> float:
    return 100 * (1 - math.exp(-time * 12))


BOUNDED: dict[str, Curve] = {
    "constant": lambda time: 100,
    "warm-up": warm_up,
    "a cache that fills until the middle": lambda time: min(400 * time, 200),
    "a cache that fills for two thirds of the run": lambda time: min(300 * time, 200),
    "a cache that approaches its bound": lambda time: 200 * (1 - math.exp(-time * 7)),
    "a drift within the allowance": lambda time: 100 + 3 * time,
    "a decline": lambda time: 100 - 50 * time,
    "spikes that become more frequent": lambda time: 500 if time * 100 % 1 < time * 0.7 else 100,
}

LEAKS: dict[str, Curve] = {
    "a slow leak": lambda time: 100 + 14 * time,
    "a slow leak after a warm-up": lambda time: warm_up(time) + 14 * time,
    "a slow leak beside a cache": lambda time: min(800 * time, 200) + 14 * time,
    "a leak under a larger sawtooth": lambda time: sawtooth(time, 41) + 25 * time,
    "a leak in steps": lambda time: 100 + 2 * math.floor(time * 12),
    "a leak that starts in the middle": lambda time: 100 + max(0, 60 * (time - 0.5)),
    "a leak that accelerates": lambda time: math.exp(time * 8),
    "a leak that slows down": lambda time: 100 * math.sqrt(time),
    "a leak with rare dips": lambda time: 0 if time * 20 % 1 < 0.04 else 100 + 14 * time,
}


class Growth(unittest.TestCase):
    def expect(self, outcome: Outcome, curve: Curve) -> None:
        for seed in SEEDS:
            verdict = judge(series(curve, noise=1, seed=seed), DURATION_S, ALLOWANCE)
            self.assertEqual(verdict.outcome, outcome, f"seed {seed}: {verdict}")

    def test_bounded_curves_pass(self) -> None:
        for name, curve in BOUNDED.items():
            with self.subTest(name):
                self.expect(Outcome.STEADY, curve)

    def test_leaks_fail(self) -> None:
        for name, curve in LEAKS.items():
            with self.subTest(name):
                self.expect(Outcome.GROWS, curve)

    def test_a_sawtooth_passes_at_every_period_and_phase(self) -> None:
        for teeth in (4, 5, 5.5, 6, 6.5, 7, 11, 13, 40, 119):
            for phase in range(20):
                samples = series(lambda time: sawtooth(time + phase / 20 / teeth, teeth))  # noqa: B023
                with self.subTest(teeth=teeth, phase=phase):
                    self.assertEqual(judge(samples, DURATION_S, ALLOWANCE).outcome, Outcome.STEADY)

    def test_one_step_passes_at_any_time(self) -> None:
        for percent in range(100):
            samples = series(lambda time: 150 if time * 100 > percent else 100, noise=1)  # noqa: B023
            with self.subTest(percent=percent):
                self.assertEqual(judge(samples, DURATION_S, ALLOWANCE).outcome, Outcome.STEADY)

    def test_the_larger_part_of_an_allowance_applies(self) -> None:
        samples = series(lambda time: 1000 + 100 * time)
        self.assertEqual(judge(samples, DURATION_S, Allowance(4, share=0.1)).outcome, Outcome.STEADY)
        self.assertEqual(judge(samples, DURATION_S, Allowance(60, share=0.01)).outcome, Outcome.STEADY)
        self.assertEqual(judge(samples, DURATION_S, Allowance(4, share=0.01)).outcome, Outcome.GROWS)

    def test_a_series_that_ends_early_does_not_pass(self) -> None:
        samples = [sample for sample in series(lambda time: 100) if sample.at_s < DURATION_S * 0.8]
        self.assertEqual(judge(samples, DURATION_S, ALLOWANCE).outcome, Outcome.UNMEASURED)
        self.assertEqual(judge([], DURATION_S, ALLOWANCE).outcome, Outcome.UNMEASURED)


class Cost(unittest.TestCase):
    def outcome(self, cost: Curve, reference: Curve) -> Outcome:
        relative = series(lambda time: cost(time) / reference(time))
        return judge_cost(series(cost, noise=5), relative, DURATION_S, COST_ALLOWANCE).outcome

    def test_a_machine_that_gets_busier_passes(self) -> None:
        outcome = self.outcome(lambda time: 100 + 400 * time, lambda time: 10 + 35 * time)
        self.assertEqual(outcome, Outcome.STEADY)

    def test_a_reference_that_gets_faster_passes(self) -> None:
        self.assertEqual(self.outcome(lambda time: 100, lambda time: 10 - 9 * time), Outcome.STEADY)

    def test_an_operation_that_gets_slower_fails(self) -> None:
        self.assertEqual(self.outcome(lambda time: 100 + 400 * time, lambda time: 10), Outcome.GROWS)

    def test_an_operation_that_gets_slower_fails_under_bursts_of_other_work(self) -> None:
        def slowdown(time: float) -> float:
            return 3 if time * 30 % 1 < 0.6 else 1

        outcome = self.outcome(lambda time: (100 + 400 * time) * slowdown(time), slowdown)
        self.assertEqual(outcome, Outcome.GROWS)
