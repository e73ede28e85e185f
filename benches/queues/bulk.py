#!/usr/bin/env python3
"""Measures what a job of BullMQ's addBulk costs three nodes, by the number of jobs in the call.

Each call fills a new queue, with the library's default timeout and retries. The results are medians:

  time    until the call returns
  CPU     the CPU time of all nodes, including the release of the locks, without that of an idle cluster
  ratio   of either, to that of the first size

It fails if a queue has another number of jobs, as after a resend. This needs the packages of
tests/applications.
"""

import asyncio
import statistics
import sys
import time
from pathlib import Path

import bullmq

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/redis"))
import servers  # noqa: E402

from jobs import SETTLE_S, idle_cores, print_row  # noqa: E402

COLUMNS = ["time, ms", "ratio", "CPU, ms", "ratio"]
# The nodes have released all locks once they use at most this much more than an idle cluster.
SETTLED_CORES = 0.05
SETTLE_TRIES_MAX = 30


async def add_bulk(url: str, name: str, count: int) -> float:
    """Returns the seconds that the call has taken."""
    queue = bullmq.Queue(name, {"connection": url})
    # This loads the script.
    await queue.addBulk([{"name": "row", "data": {}}])
    jobs = [{"name": "row", "data": {"number": number}} for number in range(count)]
    started = time.monotonic()
    await queue.addBulk(jobs)
    seconds = time.monotonic() - started
    waiting = (await queue.getJobCounts("waiting"))["waiting"]
    await queue.close()
    if waiting != count + 1:
        sys.exit(f"{waiting} jobs wait instead of {count + 1}")
    return seconds


def measure(cluster: servers.Cluster, idle: float, name: str, count: int) -> tuple[float, float]:
    """The time and the CPU time per job, in milliseconds."""
    url = f"redis://127.0.0.1:{cluster.ports[0]}/{servers.DATABASES['linearizable']}"
    before_ms = cluster.cpu_ms()
    started = time.monotonic()
    seconds = asyncio.run(add_bulk(url, name, count))
    for _ in range(SETTLE_TRIES_MAX):
        if idle_cores(cluster.cpu_ms) <= idle + SETTLED_CORES:
            break
    idle_ms = 1000 * idle * (time.monotonic() - started)
    return 1000 * seconds / count, (cluster.cpu_ms() - before_ms - idle_ms) / count


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("--jobs", type=int, nargs="+", default=[250, 5_000, 20_000], help="per call")
    parser.add_argument("--turns", type=int, default=3, help="of each size; default: 3")
    options = parser.parse_args()
    print_row("per job", COLUMNS)
    with servers.anser(options.anser.resolve()) as cluster:
        time.sleep(SETTLE_S)
        idle = idle_cores(cluster.cpu_ms)
        first: list[float] = []
        for count in options.jobs:
            turns = [measure(cluster, idle, f"{count}-{turn}", count) for turn in range(options.turns)]
            costs = [statistics.median(column) for column in zip(*turns, strict=True)]
            first = first or costs
            pairs = zip(costs, first, strict=True)
            print_row(
                f"{count} jobs", [f"{value:.2f}" for cost, base in pairs for value in (cost, cost / base)]
            )


if __name__ == "__main__":
    main()
