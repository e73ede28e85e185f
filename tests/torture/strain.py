"""The write rate of the heavy scenario, and the evidence for the conditions that must occur in it."""

from collections import Counter
from collections.abc import Mapping

from answers import READS, is_out_of_space, is_overloaded
from history import Key, say

# Only these come from the nodes. They show what was tested, and excuse nothing.
METRICS = {"flushes": "anser_flushes_total", "compactions": "anser_compactions_total"}
OVERLOAD = "refusals for overload"
NO_SPACE = "refusals for disk space"
PEAK_S = 5


class Strain:
    def __init__(self) -> None:
        self.counts = Counter(dict.fromkeys([*METRICS, OVERLOAD, NO_SPACE], 0))
        # The latest value of each metric, by machine.
        self.samples: dict[tuple[object, str], float] = {}
        self.seconds = 0.0
        self.writes = 0
        self.peak_writes = 0

    def add_sample(self, machine: object, name: str, value: float) -> None:
        previous = self.samples.get((machine, name), 0)
        # A restart resets the metric. The count is therefore a lower bound.
        self.counts[name] += round(value - previous if value >= previous else value)
        self.samples[machine, name] = value

    def add_episode(self, keys: list[Key], started: float, ended: float) -> None:
        operations = [one for key in keys for one in key.operations if started <= one.ended <= ended]
        self.counts[OVERLOAD] += sum(map(is_overloaded, operations))
        self.counts[NO_SPACE] += sum(map(is_out_of_space, operations))
        # A pop that finds nothing writes nothing.
        writes = [
            one
            for one in operations
            if one.is_ok and one.action not in READS and (one.action != "pop" or one.result)
        ]
        periods = Counter((write.ended - started) // PEAK_S for write in writes)
        peak_writes = max(periods.values(), default=0)
        say(rates(len(writes), ended - started, peak_writes))
        self.seconds += ended - started
        self.writes += len(writes)
        self.peak_writes = max(self.peak_writes, peak_writes)

    def problems(self, weights: Mapping[str, int]) -> list[str]:
        required = [name for name in self.counts if name != NO_SPACE or weights["nearly_full_majority"]]
        return [f"the heavy scenario has caused no {name}" for name in required if not self.counts[name]]

    def __str__(self) -> str:
        counts = ", ".join(f"{count} {name}" for name, count in self.counts.items())
        return f"{rates(self.writes, self.seconds, self.peak_writes)}\n{counts}"


def rates(writes: int, seconds: float, peak_writes: int) -> str:
    mean = f"{writes} acknowledged writes in {seconds:.0f} s with faults: {writes / seconds:.0f} a second"
    return f"{mean}, and {peak_writes / PEAK_S:.0f} a second in the best {PEAK_S} s"
