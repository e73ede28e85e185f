#!/usr/bin/env python3
"""Measures what one job of Sidekiq, Celery and BullMQ costs three nodes, if no other job shares its requests.

One producer adds a backlog at the first node, one job per call. Then one worker runs it at the second node.
The results include the worker's start, and the cleanup that follows the last job:

  rounds    the batches that the proposers have decided
  prepares  the further rounds in which a proposer has taken over a key, such as a new one
  CPU       the CPU time of all nodes, without that of an idle cluster
  logged    the bytes that each node has appended to its commit log

Each turn has a new cluster, and the binaries alternate. The results are medians. This needs the packages of
tests/applications.
"""

import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import astuple, dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests/redis"), str(ROOT / "tests/applications")]
import servers  # noqa: E402

WORKER_NODE = 1
# Longer than any request that a node defers.
SETTLE_S = 2
COLUMNS = ["rounds", "prepares", "CPU, ms", "logged, kB"]


@dataclass(frozen=True)
class Cost:
    rounds: float
    prepares: float
    cpu_ms: float
    logged_kb: float


@dataclass(frozen=True)
class Application:
    # Adds this many jobs.
    produce: Callable[[int], None]
    worker: Callable[[], AbstractContextManager[object]]


def produce_in_python(module: str, call: str, count: int) -> None:
    """Uses a process of its own, since the modules keep their connections to the first cluster."""
    source = f"import {module}\nfor job in range({count}): {module}.{call}(job)"
    subprocess.check_call([sys.executable, "-c", source])


def sidekiq() -> Application:
    import app_sidekiq

    Path("job.rb").write_text(app_sidekiq.JOB)
    return Application(
        produce=lambda count: app_sidekiq.ruby(f"{count}.times {{ |job| Job.perform_async(job) }}"),
        worker=lambda: app_sidekiq.server(1, WORKER_NODE),
    )


def celery() -> Application:
    import app_celery

    return Application(
        produce=lambda count: produce_in_python("app_celery", "square.delay", count),
        worker=lambda: app_celery.pool(1, WORKER_NODE),
    )


def bullmq() -> Application:
    import app_bullmq

    return Application(
        produce=lambda count: produce_in_python("app_bullmq", "add", count),
        worker=lambda: app_bullmq.server(1, WORKER_NODE),
    )


APPLICATIONS = {"sidekiq": sidekiq, "celery": celery, "bullmq": bullmq}


def totals(cluster: servers.Cluster) -> Cost:
    """The cost of everything since the cluster's start."""
    nodes = range(len(cluster.names))

    def total(metric: str) -> float:
        return sum(cluster.metric(node, metric) for node in nodes)

    return Cost(
        rounds=total("anser_linearizable_batch_count"),
        prepares=total("anser_linearizable_prepares_total"),
        cpu_ms=cluster.cpu_ms(),
        logged_kb=total("anser_log_bytes_total") / len(nodes) / 1000,
    )


def idle_cores(cluster: servers.Cluster) -> float:
    before_ms = cluster.cpu_ms()
    time.sleep(SETTLE_S)
    return (cluster.cpu_ms() - before_ms) / (1000 * SETTLE_S)


def measure(binary: Path, name: str, jobs: int) -> Cost:
    """The cost per job in one turn."""
    import queues
    import run

    with servers.anser(binary) as cluster, tempfile.TemporaryDirectory() as root, contextlib.chdir(root):
        os.environ.update(run.variables(cluster) | run.PYTHON_VARIABLES)
        application = APPLICATIONS[name]()
        idle = idle_cores(cluster)
        before = totals(cluster)
        started = time.monotonic()
        application.produce(jobs)
        with application.worker():
            queues.wait_for_count(jobs)
            time.sleep(SETTLE_S)
            idle_ms = 1000 * idle * (time.monotonic() - started)
            after = totals(cluster)
    return Cost(
        rounds=(after.rounds - before.rounds) / jobs,
        prepares=(after.prepares - before.prepares) / jobs,
        cpu_ms=(after.cpu_ms - before.cpu_ms - idle_ms) / jobs,
        logged_kb=(after.logged_kb - before.logged_kb) / jobs,
    )


def medians(turns: list[Cost]) -> list[float]:
    return [statistics.median(column) for column in zip(*map(astuple, turns), strict=True)]


def print_row(label: str, cells: list[str]) -> None:
    print(f"{label:<20}", *(f"{cell:>11}" for cell in cells), flush=True)


def compare(name: str, binaries: list[Path], jobs: int, turns: int) -> None:
    """Prints the costs with the first binary, and with the baseline if there is a second."""
    costs = [[measure(binary, name, jobs) for binary in binaries] for _ in range(turns)]
    current, *baselines = (medians(list(of_binary)) for of_binary in zip(*costs, strict=True))
    print_row(name, [f"{value:.2f}" for value in current])
    for baseline in baselines:
        print_row("  baseline", [f"{value:.2f}" for value in baseline])
        pairs = zip(current, baseline, strict=True)
        print_row("  ratio", [f"{new / old:.2f}" if old > 0 else "-" for new, old in pairs])


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("--baseline", type=Path, help="another binary to compare with")
    parser.add_argument("--only", choices=APPLICATIONS, help="default: all")
    parser.add_argument("--jobs", type=int, default=2_000, help="per turn; default: 2,000")
    parser.add_argument("--turns", type=int, default=3, help="of each binary; default: 3")
    options = parser.parse_args()
    binaries = [binary.resolve() for binary in (options.anser, options.baseline) if binary]
    print_row("per job", COLUMNS)
    for name in [options.only] if options.only else APPLICATIONS:
        compare(name, binaries, options.jobs, options.turns)


if __name__ == "__main__":
    main()
