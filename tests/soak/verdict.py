"""Decides whether a series of measurements keeps growing.

The first third of a run is warm-up. The rest is cut into four windows, and each is reduced to its floor, a
low percentile. Floors ignore spikes and the teeth of a sawtooth, but rise with a leak. A series grows if its
floor has risen by more than its allowance, and was still rising in each of the last two windows. A single
step, or a cache that has filled, therefore passes.

A fitted line would not do: it takes a step or a filled cache for a slope.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import pairwise
from typing import NamedTuple

WARM_UP_SHARE = 1 / 3
WINDOWS = 4
WINDOW_SAMPLES_MIN = 3
FLOOR_QUANTILE = 0.1
# The share of the whole rise that counts as still rising. A steady leak has a third in each window.
RISING_SHARE_MIN = 0.1


class Sample(NamedTuple):
    at_s: float
    value: float


@dataclass(frozen=True)
class Allowance:
    """The rise that is too small to tell from noise: the larger of an amount and a share of the start."""

    amount: float = 0
    share: float = 0

    def above(self, start: float) -> float:
        return max(self.amount, self.share * start)


class Outcome(Enum):
    STEADY = "steady"
    GROWS = "GROWS"
    UNMEASURED = "TOO FEW SAMPLES"


@dataclass(frozen=True)
class Verdict:
    outcome: Outcome
    floors: Sequence[float] = ()
    allowed_rise: float = 0


def windows_of(series: Sequence[Sample], duration_s: float) -> list[list[float]]:
    start_s = duration_s * WARM_UP_SHARE
    window_s = (duration_s - start_s) / WINDOWS
    windows: list[list[float]] = [[] for _ in range(WINDOWS)]
    for sample in series:
        if sample.at_s >= start_s:
            index = int((sample.at_s - start_s) / window_s)
            windows[min(index, WINDOWS - 1)].append(sample.value)
    return windows


def floor_of(values: Sequence[float]) -> float:
    return sorted(values)[int(len(values) * FLOOR_QUANTILE)]


def judge(series: Sequence[Sample], duration_s: float, allowance: Allowance) -> Verdict:
    windows = windows_of(series, duration_s)
    if any(len(window) < WINDOW_SAMPLES_MIN for window in windows):
        return Verdict(Outcome.UNMEASURED)
    floors = [floor_of(window) for window in windows]
    allowed_rise = allowance.above(floors[0])
    rise = floors[-1] - floors[0]
    late_rises = [later - earlier for earlier, later in pairwise(floors[-3:])]
    grows = rise > allowed_rise and min(late_rises) >= rise * RISING_SHARE_MIN
    return Verdict(Outcome.GROWS if grows else Outcome.STEADY, floors, allowed_rise)


def judge_cost(
    costs: Sequence[Sample], relative_costs: Sequence[Sample], duration_s: float, allowance: Allowance
) -> Verdict:
    """Judges a CPU time, which also rises when other programs compete for the cores and their caches.

    `relative_costs` are the same costs, divided by a reference that rises on a busy machine too. A cost grows
    only if both series do, so a change of the reference alone cannot fail a run either.
    """
    verdict = judge(costs, duration_s, allowance)
    relative = judge(relative_costs, duration_s, Allowance(share=allowance.share))
    if verdict.outcome is Outcome.GROWS:
        return Verdict(relative.outcome, verdict.floors, verdict.allowed_rise)
    return verdict
