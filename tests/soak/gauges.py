"""What is measured, and how much each measurement may rise."""

import json
import os
import statistics
import time
from collections import defaultdict
from contextlib import closing, suppress
from pathlib import Path

from available import BlindWrites, CausalWrites, Strings
from connections import Client, Setback, fetch, setbacks
from fleet import Fleet, Node
from verdict import WARM_UP_SHARE, Allowance, Sample, Verdict, judge, judge_cost

MIB = 1 << 20
MEMORY = "memory, MiB"
DISK = "disk, MiB"
OPEN_FILES = "open files"
DATA_FILES = "files on disk"
THREADS = "threads"
SERIES = "metric series"
TOTAL_CPU = "CPU ms: the survivor, per step"

ALLOWANCES = {
    MEMORY: Allowance(4),
    DISK: Allowance(8),
    OPEN_FILES: Allowance(3),
    DATA_FILES: Allowance(16),
    THREADS: Allowance(3),
    SERIES: Allowance(4),
}
# The commit log, the caches and the levels of tables fill with the written bytes, and not with time. If the
# warm-up has written less than this to the survivor, they may still be filling, and get wider allowances.
WARM_AFTER_BYTES = 128 * MIB
COLD_ALLOWANCES = {MEMORY: Allowance(64), DISK: Allowance(128), DATA_FILES: Allowance(128)}
# Such a run also has too few steps to average out the noise of CPU times.
COLD_CPU_ALLOWANCE = Allowance(share=1.5)
CPU_ALLOWANCE = Allowance(share=0.5)
REFERENCE_DOCUMENT = {str(number): [number] for number in range(100)}

# Only these keys show their metadata: the context of a collection or a linearizable key has a fixed size.
LONG_LIVED_KEYS = {
    # A write without a context can forget the authors of all earlier versions.
    BlindWrites.KEY: Allowance(64),
    f"default/{Strings.KEY}": Allowance(64),
    # Such a key may collect some authors before it forgets them.
    CausalWrites.KEY: Allowance(600),
}


def cpu_ms(node: Node) -> float:
    """Reads the clock of `clock_getcpuclockid`. The times in /proc have a resolution of only 10 ms."""
    return 1000 * time.clock_gettime(~node.pid << 3 | 2)


def fleet_cpu_ms(fleet: Fleet) -> float:
    return sum(cpu_ms(node) for node in fleet.nodes if node.process)


def reference_cpu_ms() -> float:
    """The CPU time of constant work, which shows how busy the machine is."""
    before = time.thread_time()
    json.loads(json.dumps(REFERENCE_DOCUMENT))
    return 1000 * (time.thread_time() - before)


def process_usage(node: Node) -> dict[str, float]:
    process = Path(f"/proc/{node.pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    # Mapped files are left out, since the kernel evicts them at will.
    memory_kib = sum(int(status[field].split()[0]) for field in ("RssAnon", "VmSwap"))
    open_files = 0
    for descriptor in (process / "fd").iterdir():
        with suppress(FileNotFoundError):
            target = descriptor.readlink()
            # Each current volume may stay open. The files on disk include those.
            if not (target.is_relative_to(node.data / "store/volumes") and target.exists()):
                open_files += 1
    return {MEMORY: memory_kib / 1024, THREADS: int(status["Threads"]), OPEN_FILES: open_files}


def disk_usage(node: Node) -> dict[str, float]:
    sizes = []
    for directory, directories, files in os.walk(node.data):
        for name in directories + files:
            with suppress(FileNotFoundError):
                sizes.append(512 * Path(directory, name).stat().st_blocks)
    return {DISK: sum(sizes) / MIB, DATA_FILES: len(sizes)}


def key_bytes(client: Client, key: str) -> int:
    """The size of a key's causal context and values, as a read returns them."""
    document = client.http("GET", f"entry/{key}")
    return len(document["context"]) + sum(len(version["value_base64"]) for version in document["versions"])


class Gauges:
    def __init__(self, fleet: Fleet, duration_s: float, workloads: list[str]) -> None:
        self.fleet = fleet
        self.duration_s = duration_s
        self.workloads = workloads
        self.series: defaultdict[str, list[Sample]] = defaultdict(list)
        self.relative_costs: defaultdict[str, list[Sample]] = defaultdict(list)
        self.is_warm = False
        # Since the previous sample:
        self.step_costs: defaultdict[str, list[float]] = defaultdict(list)
        self.reference_costs: list[float] = []
        self.steps = 0
        self.survivor_cpu = Sample(0, cpu_ms(fleet.survivor))

    def note_step(self, workload: str, cpu_before_ms: float) -> None:
        """Steps run one at a time, so the nodes' CPU time during a step is mostly its cost."""
        self.steps += 1
        if self.fleet.is_calm:
            self.step_costs[workload].append(fleet_cpu_ms(self.fleet) - cpu_before_ms)
            self.reference_costs.append(reference_cpu_ms())

    def sample(self, at_s: float) -> None:
        survivor = self.fleet.survivor
        values = process_usage(survivor) | disk_usage(survivor)
        # If setbacks leave too few samples, the verdict says so.
        with suppress(Setback), setbacks(), closing(Client(survivor.address)) as client:
            values[SERIES] = self.read_metrics(at_s)
            for key in LONG_LIVED_KEYS:
                values[f"bytes: {key}"] = key_bytes(client, key)
        for name, value in values.items():
            self.series[name].append(Sample(at_s, value))
        self.sample_costs(at_s)

    def read_metrics(self, at_s: float) -> int:
        """Notes whether the warm-up has written enough, and returns the number of series."""
        page = fetch(self.fleet.survivor.address.monitoring, "/metrics")
        lines = [line for line in page.splitlines() if line and not line.startswith("#")]
        if at_s <= self.duration_s * WARM_UP_SHARE:
            written = [line for line in lines if line.startswith("anser_user_bytes_total")]
            self.is_warm = sum(float(line.split()[-1]) for line in written) >= WARM_AFTER_BYTES
        return len(lines)

    def sample_costs(self, at_s: float) -> None:
        for workload, costs in self.step_costs.items():
            cost = Sample(at_s, statistics.median(costs))
            self.add_cost(f"CPU ms: {workload}", cost, statistics.median(self.reference_costs))
        self.step_costs.clear()
        self.reference_costs.clear()
        # The total includes background work. If the steps fall behind, each gets a larger part of that work.
        if self.steps:
            now = Sample(at_s, cpu_ms(self.fleet.survivor))
            per_step_ms = (now.value - self.survivor_cpu.value) / self.steps
            step_s = (now.at_s - self.survivor_cpu.at_s) / self.steps
            self.add_cost(TOTAL_CPU, Sample(at_s, per_step_ms), step_s)
            self.survivor_cpu = now
            self.steps = 0

    def add_cost(self, name: str, cost: Sample, reference: float) -> None:
        self.series[name].append(cost)
        self.relative_costs[name].append(Sample(cost.at_s, cost.value / reference))

    def verdicts(self) -> dict[str, Verdict]:
        allowances = ALLOWANCES if self.is_warm else ALLOWANCES | COLD_ALLOWANCES
        allowances = allowances | {f"bytes: {key}": allowance for key, allowance in LONG_LIVED_KEYS.items()}
        cpu_allowance = CPU_ALLOWANCE if self.is_warm else COLD_CPU_ALLOWANCE
        verdicts = {}
        for name, allowance in allowances.items():
            verdicts[name] = judge(self.series[name], self.duration_s, allowance)
        for name in [TOTAL_CPU, *(f"CPU ms: {workload}" for workload in self.workloads)]:
            relative_costs = self.relative_costs[name]
            verdicts[name] = judge_cost(self.series[name], relative_costs, self.duration_s, cpu_allowance)
        return verdicts
