#!/usr/bin/env python3
"""Measures the change feed and repositories, and compares each result with its target.

latency: The time from the start of a put until `anser feed --follow` prints it, on three nodes.

puts: The throughput of `anser bench` on three nodes: without a feed, with an unread one, and with a consumer
on the same machine. Each subject has its own cluster, since keyspaces share their SSTables, and the subjects
take turns. --baseline adds another binary, without a feed. The results are medians of the turns' ratios.

round: The CPU time of the node and the command for a round after one change, compared with a full backup to
a file, at the first size of --keys. Both include the start of the command, and exclude the idle node's share.

memory: The peak memory of a first round and of its restore, at each size of --keys. This needs GNU time.

The last two use one node, since replication only multiplies the time for loading the keys.
"""

import json
import os
import random
import resource
import shutil
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/redis"))
import servers  # noqa: E402
from resp import Connection  # noqa: E402
from servers import Cluster  # noqa: E402

PARTS = ["latency", "puts", "round", "memory"]
LATENCY_SAMPLES = 100
LATENCY_PAUSE_S = (0, 0.2)
LATENCY_S_MAX = 2
PUT_KEYS = 100_000
# A subject, the one with which it is compared, and the lowest ratio. The last one allows for noise.
PUT_TARGETS = [("unread feed", "no feed", 0.95), ("consumer", "no feed", 0.7), ("no feed", "baseline", 0.95)]
ROUND_SAMPLES = 5
ROUND_SHARE_MAX = 0.02
MEMORY_RATIO_MAX = 1.2
# Compaction has ended once the nodes use at most this share of a core more than when they were new.
SETTLED_CORES = 0.05
SETTLES_WITHIN_S = 600


def judge(result: str, is_met: bool) -> bool:
    print(f"{result}: {'met' if is_met else 'MISSED'}", flush=True)
    return is_met


def environment(cluster: Cluster) -> dict[str, str]:
    return os.environ | {"ANSER_PROFILE": str(cluster.directory / "operator.toml")}


def cores(cluster: Cluster, seconds: float = 0.5) -> float:
    """The nodes' present CPU use."""
    before_ms = cluster.cpu_ms()
    time.sleep(seconds)
    return (cluster.cpu_ms() - before_ms) / 1000 / seconds


def settle(cluster: Cluster, idle_cores: float) -> None:
    limit = idle_cores + SETTLED_CORES
    servers.wait_for("the nodes are idle", lambda: cores(cluster) <= limit, SETTLES_WITHIN_S)


@contextmanager
def consumer(cluster: Cluster, keyspace: str, output: int) -> Iterator[subprocess.Popen[bytes]]:
    command = [str(cluster.binary), "feed", keyspace, "--from-now", "--follow"]
    with subprocess.Popen(command, env=environment(cluster), stdout=output) as process:
        try:
            yield process
            if process.poll() is not None:
                raise RuntimeError(f"the consumer has exited with status {process.returncode}")
        finally:
            process.kill()


def delays_s(cluster: Cluster, database: int) -> list[float]:
    keyspace = f"db{database}" if database else "default"
    cluster.run("keyspace", "alter", keyspace, "--feed", "1h")
    connection = Connection(cluster.ports[0], database)
    sent: dict[str, float] = {}
    arrived: dict[str, float] = {}

    def receive(process: subprocess.Popen[bytes]) -> None:
        assert process.stdout
        for line in process.stdout:
            arrived.setdefault(json.loads(line).get("key", ""), time.monotonic())

    def is_following() -> bool:
        connection.require("SET", "probe", "value")
        return "probe" in arrived

    with consumer(cluster, keyspace, subprocess.PIPE) as process:
        threading.Thread(target=receive, args=[process], daemon=True).start()
        servers.wait_for("the consumer follows", is_following)
        for number in range(LATENCY_SAMPLES):
            time.sleep(random.uniform(*LATENCY_PAUSE_S))
            sent[str(number)] = time.monotonic()
            connection.require("SET", str(number), "value")
        servers.wait_for("all changes have arrived", lambda: all(key in arrived for key in sent))
    return [arrived[key] - started for key, started in sent.items()]


def measure_latency(anser: Path) -> Iterator[bool]:
    with servers.anser(anser) as cluster:
        for mode, database in servers.DATABASES.items():
            delays = delays_s(cluster, database)
            result = f"latency, {mode}: median {statistics.median(delays):.2f} s, at most {max(delays):.2f} s"
            yield judge(f"{result}; target {LATENCY_S_MAX} s", max(delays) <= LATENCY_S_MAX)


def puts_per_s(cluster: Cluster, seconds: float, has_consumer: bool) -> float:
    with ExitStack() as stack:
        if has_consumer:
            stack.enter_context(consumer(cluster, "default", subprocess.DEVNULL))
        # The first second is left out, since the consumer has nothing to read yet.
        line = f"bench --workload put --keys {PUT_KEYS} --seconds {seconds + 1} --timeout 30s --json"
        report = json.loads(cluster.run(*line.split()))
    return float((report["ops"] - report["each_second"][0]["ops"]) / (report["seconds"] - 1))


def measure_puts(anser: Path, baseline: Path | None, turns: int, seconds: float) -> Iterator[bool]:
    binaries = dict.fromkeys(["no feed", "unread feed", "consumer"], anser)
    if baseline:
        binaries["baseline"] = baseline
    rates: dict[str, list[float]] = {name: [] for name in binaries}
    with ExitStack() as stack:
        clusters = {name: stack.enter_context(servers.anser(binary)) for name, binary in binaries.items()}
        for name in ("unread feed", "consumer"):
            clusters[name].run("keyspace", "alter", "default", "--feed", "1h")
        idle_cores = cores(clusters["no feed"], 2)
        for _ in range(turns):
            for name in random.sample(list(clusters), len(clusters)):
                rates[name].append(puts_per_s(clusters[name], seconds, name == "consumer"))
                settle(clusters[name], idle_cores)
    for name, samples in rates.items():
        print(f"puts per second, {name}: {', '.join(f'{rate:.0f}' for rate in samples)}")
    for name, other, target in PUT_TARGETS:
        if other in rates:
            ratio = statistics.median(rates[name][turn] / rates[other][turn] for turn in range(turns))
            yield judge(f"puts, {name} / {other}: {ratio:.2f}; target {target}", ratio >= target)


class Cost(NamedTuple):
    seconds: float
    cpu_s: float
    peak_mib: float

    def __str__(self) -> str:
        return f"{self.seconds:.2f} s, {self.cpu_s:.3f} s of CPU time, {self.peak_mib:.0f} MiB"


class Dataset:
    """A keyspace with a feed, which grows from one size to the next, and its repository."""

    def __init__(self, cluster: Cluster, value_bytes: int) -> None:
        self.cluster = cluster
        self.value_bytes = value_bytes
        self.keys = 0
        self.repository = cluster.directory.with_name("repository")
        self.selection = ["--repository", str(self.repository), "--keyspace", "default"]
        cluster.run("keyspace", "alter", "default", "--feed", "24h")
        self.idle_cores = cores(cluster, 3)

    def grow(self, keys: int) -> None:
        command = [str(self.cluster.binary), "load", "-", "--timeout", "30s"]
        with subprocess.Popen(command, env=environment(self.cluster), stdin=subprocess.PIPE) as load:
            assert load.stdin
            for number in range(self.keys, keys):
                value = random.randbytes(self.value_bytes // 2).hex()
                load.stdin.write(f'{{"key":"key-{number}","value":"{value}"}}\n'.encode())
        if load.returncode:
            raise subprocess.CalledProcessError(load.returncode, command)
        self.keys = keys
        settle(self.cluster, self.idle_cores)

    def cpu_s(self) -> float:
        """The CPU time of the node, and of all commands that have ended."""
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        return self.cluster.cpu_ms() / 1000 + commands.ru_utime + commands.ru_stime

    def cost(self, *words: str) -> Cost:
        # A direct child would inherit the peak memory of this script.
        peak = self.repository.with_name("peak")
        command = ["time", "--format=%M", f"--output={peak}", str(self.cluster.binary), *words]
        before_s = self.cpu_s()
        started = time.monotonic()
        subprocess.run(command, env=environment(self.cluster), stdout=subprocess.DEVNULL, check=True)
        seconds = time.monotonic() - started
        cpu_s = self.cpu_s() - before_s - self.idle_cores * seconds
        return Cost(seconds, cpu_s, int(peak.read_text()) / 1024)

    def round_after_one_change(self) -> Cost:
        self.cluster.run("put", f"key-{random.randrange(self.keys)}", "changed")
        return self.cost("backup", *self.selection)

    def restore(self) -> Cost:
        # A later round makes the restore merge.
        self.round_after_one_change()
        cost = self.cost("restore", *self.selection, "--into", "restored")
        self.cluster.run("keyspace", "drop", "restored", "--yes")
        return cost


def measure_round(dataset: Dataset) -> bool:
    file = dataset.repository.with_name("full.anser")
    full = dataset.cost("backup", str(file), "--keyspace", "default")
    file.unlink()
    rounds = [dataset.round_after_one_change() for _ in range(ROUND_SAMPLES)]
    # A mean, since the node's CPU time is counted in ticks.
    mean = Cost(*map(statistics.mean, zip(*rounds, strict=True)))
    print(f"{dataset.keys} keys, full backup: {full}\n{dataset.keys} keys, round after one change: {mean}")
    share = mean.cpu_s / full.cpu_s
    return judge(f"round / full backup: {share:.2%}; target {ROUND_SHARE_MAX:.0%}", share < ROUND_SHARE_MAX)


def measure_repository(dataset: Dataset, sizes: list[int], parts: list[str]) -> Iterator[bool]:
    costs: dict[str, list[Cost]] = {"first round": [], "restore": []}
    for size in sizes:
        dataset.grow(size)
        costs["first round"].append(dataset.cost("backup", *dataset.selection))
        print(f"{size} keys, first round: {costs['first round'][-1]}", flush=True)
        if "round" in parts and size == sizes[0]:
            yield measure_round(dataset)
        if "memory" not in parts:
            return
        costs["restore"].append(dataset.restore())
        print(f"{size} keys, restore: {costs['restore'][-1]}", flush=True)
        shutil.rmtree(dataset.repository)
    if len(sizes) > 1:
        for name, samples in costs.items():
            ratio = samples[-1].peak_mib / samples[0].peak_mib
            result = f"memory of a {name}, {sizes[-1]} / {sizes[0]} keys: {ratio:.2f}"
            yield judge(f"{result}; target {MEMORY_RATIO_MAX}", ratio <= MEMORY_RATIO_MAX)


def main() -> int:
    parser = servers.arguments(__doc__)
    add = parser.add_argument
    add("--only", nargs="+", choices=PARTS, default=PARTS)
    add("--baseline", type=Path, help="another binary for `puts`, built in the same way")
    add("--turns", type=int, default=5, help="of `puts`")
    add("--seconds", type=float, default=4, help="of each turn")
    add("--keys", type=int, nargs="+", default=[1_000_000, 10_000_000], help="of `round` and `memory`")
    # The smallest size must fill a few segments, since both commands hold whole ones in memory.
    add("--value-bytes", type=int, default=100, help="of `round` and `memory`")
    add("--check", action="store_true", help="fail if a target is missed")
    options = parser.parse_args()
    results: list[bool] = []
    if "latency" in options.only:
        results += measure_latency(options.anser)
    if "puts" in options.only:
        results += measure_puts(options.anser, options.baseline, options.turns, options.seconds)
    if "round" in options.only or "memory" in options.only:
        with servers.anser(options.anser, "--nodes", "1") as cluster:
            dataset = Dataset(cluster, options.value_bytes)
            results += measure_repository(dataset, sorted(set(options.keys)), options.only)
    return int(options.check and not all(results))


if __name__ == "__main__":
    sys.exit(main())
