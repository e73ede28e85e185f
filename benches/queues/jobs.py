#!/usr/bin/env python3
"""Measures what one job of Sidekiq, Celery and BullMQ costs three nodes, if no other job shares its requests.

One producer adds a backlog at the first node, one job per call. Then one worker runs it at the second node.
The results include the start of both programs, and the cleanup that follows the last job:

  time      the time from the first call until the last job is complete, divided by the number of jobs
  rounds    the batches that the proposers have decided
  prepares  the further rounds in which a proposer has taken over a key, such as a new one
  CPU       the CPU time of all nodes, without that of an idle cluster
  logged    the bytes that each node has appended to its commit log

With `--redis-server`, one Redis runs the same jobs: without persistence, and with `appendfsync always`.

Each turn has new servers, and the stores alternate. The results are medians. This needs the packages of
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
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests/redis"), str(ROOT / "tests/applications")]
import servers  # noqa: E402

WORKER_NODE = 1
# Longer than any request that a node defers.
SETTLE_S = 2
REDIS_OPTIONS = {"Redis": [], "Redis, synced": ["--appendonly", "yes", "--appendfsync", "always"]}
COLUMNS = ["time, ms", "rounds", "prepares", "CPU, ms", "logged, kB"]


@dataclass(frozen=True)
class Cost:
    time_ms: float = 0
    rounds: float = 0
    prepares: float = 0
    cpu_ms: float = 0
    logged_kb: float = 0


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


def idle_cores(cpu_ms: Callable[[], float]) -> float:
    before_ms = cpu_ms()
    time.sleep(SETTLE_S)
    return (cpu_ms() - before_ms) / (1000 * SETTLE_S)


def measure(name: str, jobs: int, variables: dict[str, str], spent: Callable[[], Cost]) -> Cost:
    """The cost per job in one turn. `spent` returns the totals of the store that `variables` describe."""
    import queues
    import run

    with tempfile.TemporaryDirectory() as root, contextlib.chdir(root):
        os.environ.update(variables | run.PYTHON_VARIABLES)
        application = APPLICATIONS[name]()
        idle = idle_cores(lambda: spent().cpu_ms)
        before = spent()
        started = time.monotonic()
        application.produce(jobs)
        with application.worker():
            queues.wait_for_count(jobs)
            elapsed_s = time.monotonic() - started
            time.sleep(SETTLE_S)
            idle_ms = 1000 * idle * (time.monotonic() - started)
            after = spent()
    return Cost(
        time_ms=1000 * elapsed_s / jobs,
        rounds=(after.rounds - before.rounds) / jobs,
        prepares=(after.prepares - before.prepares) / jobs,
        cpu_ms=(after.cpu_ms - before.cpu_ms - idle_ms) / jobs,
        logged_kb=(after.logged_kb - before.logged_kb) / jobs,
    )


def measure_anser(binary: Path, name: str, jobs: int) -> Cost:
    import run

    with servers.anser(binary) as cluster:
        return measure(name, jobs, run.variables(cluster), lambda: totals(cluster))


def measure_redis(binary: str, options: list[str], name: str, jobs: int) -> Cost:
    import redis

    with servers.redis_server(binary, *options) as port:
        url = f"redis://127.0.0.1:{port}/0"
        client = redis.from_url(url)

        def spent() -> Cost:
            info = client.info()
            cpu_s = info["used_cpu_sys"] + info["used_cpu_user"]
            return Cost(cpu_ms=1000 * cpu_s, logged_kb=info.get("aof_current_size", 0) / 1000)

        return measure(name, jobs, {"NODE_URLS": " ".join([url] * 3)}, spent)


def medians(turns: list[Cost]) -> list[float]:
    return [statistics.median(column) for column in zip(*map(astuple, turns), strict=True)]


def print_row(label: str, cells: list[str]) -> None:
    print(f"{label:<20}", *(f"{cell:>11}" for cell in cells), flush=True)


def compare(name: str, stores: dict[str, Callable[[str, int], Cost]], jobs: int, turns: int) -> None:
    """Prints the costs with the first store, and compares them with those of each other."""
    costs = [[measure_store(name, jobs) for measure_store in stores.values()] for _ in range(turns)]
    current, *others = (medians(list(of_store)) for of_store in zip(*costs, strict=True))
    print_row(name, [f"{value:.2f}" for value in current])
    for label, other in zip(list(stores)[1:], others, strict=True):
        print_row(f"  {label}", [f"{value:.2f}" for value in other])
        pairs = zip(current, other, strict=True)
        print_row("  ratio", [f"{new / old:.2f}" if old > 0 else "-" for new, old in pairs])


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("--baseline", type=Path, help="another binary to compare with")
    parser.add_argument("--redis-server", help="the binary of a Redis to compare with")
    parser.add_argument("--only", choices=APPLICATIONS, help="default: all")
    parser.add_argument("--jobs", type=int, default=2_000, help="per turn; default: 2,000")
    parser.add_argument("--turns", type=int, default=3, help="of each store; default: 3")
    options = parser.parse_args()
    stores: dict[str, Callable[[str, int], Cost]] = {"Anser": partial(measure_anser, options.anser.resolve())}
    if options.baseline:
        stores["baseline"] = partial(measure_anser, options.baseline.resolve())
    if options.redis_server:
        for label, redis_options in REDIS_OPTIONS.items():
            stores[label] = partial(measure_redis, options.redis_server, redis_options)
    print_row("per job", COLUMNS)
    for name in [options.only] if options.only else APPLICATIONS:
        compare(name, stores, options.jobs, options.turns)


if __name__ == "__main__":
    main()
