#!/usr/bin/env python3
"""Compares the CPU time that three nodes spend on streams and lists, and on jobs of BullMQ and Sidekiq.

entries: Clients on all nodes share one key, and send one command at a time. An entry takes XADD, XREADGROUP
and XACK, in a new stream and in a long one. An item of a short list takes RPUSH and LPOP.

jobs: Eight producers add a backlog, one job per call. Then 25 workers run it at the other two nodes. This
needs the packages of tests/applications.

The subjects alternate on one cluster, whose idle CPU time is subtracted. The results are ratios of medians.
"""

import contextlib
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests/redis"), str(ROOT / "tests/applications")]
import servers  # noqa: E402
from resp import Command, Connection  # noqa: E402

DATABASE = servers.DATABASES["linearizable"]
VALUE = "x" * 100
FILL_BATCH = 250
IDLE_SAMPLES = 5
# Compaction has ended once the nodes use at most this share of a core more than when they were new.
SETTLED_CORES = 0.05
SETTLES_WITHIN_S = 600
STREAM_RATIO_MAX = 3
BULLMQ_RATIO_MAX = 10

# Does the work of one turn, and returns the number of entries or jobs.
Subject = Callable[[], int]


def busy_cores(cluster: servers.Cluster) -> float:
    before_ms = cluster.cpu_ms()
    time.sleep(1)
    return (cluster.cpu_ms() - before_ms) / 1000


class Meter:
    def __init__(self, cluster: servers.Cluster, turns: int) -> None:
        self.cluster = cluster
        self.turns = turns
        self.idle_cores = statistics.median(busy_cores(cluster) for _ in range(IDLE_SAMPLES))

    def settle(self) -> None:
        limit = self.idle_cores + SETTLED_CORES
        servers.wait_for("the nodes are idle", lambda: busy_cores(self.cluster) <= limit, SETTLES_WITHIN_S)

    def cost_ms(self, subject: Subject) -> float:
        """The CPU time per unit, including the background work that follows."""
        started = time.monotonic()
        before_ms = self.cluster.cpu_ms()
        count = subject()
        self.settle()
        idle_ms = 1000 * self.idle_cores * (time.monotonic() - started)
        return (self.cluster.cpu_ms() - before_ms - idle_ms) / count

    def compare(self, subjects: dict[str, Subject], ratio_max: float) -> bool:
        """Prints each subject's ratio to the first, and returns whether all meet the target."""
        self.settle()
        turns = [[self.cost_ms(subject) for subject in subjects.values()] for _ in range(self.turns)]
        baseline_ms = statistics.median(turn[0] for turn in turns)
        if baseline_ms <= 0:
            sys.exit("the turns are too short to measure: raise --entries or --jobs")
        ratios: list[float] = []
        for name, costs in zip(subjects, zip(*turns, strict=True), strict=True):
            median = statistics.median(costs)
            ratios.append(median / baseline_ms)
            print(f"{name:<20} {median:7.3f} ms ({min(costs):.3f} to {max(costs):.3f}) {ratios[-1]:6.2f}")
        is_met = max(ratios) <= ratio_max
        print(f"target of at most {ratio_max} times: {'met' if is_met else 'MISSED'}", flush=True)
        return is_met


def pass_item(connection: Connection, _name: str) -> None:
    connection.require("RPUSH", "list", VALUE)
    assert not connection.require("LPOP", "list").is_null


def pass_entry(key: str, connection: Connection, name: str) -> None:
    connection.require("XADD", key, "*", "data", VALUE)
    read = connection.require("XREADGROUP", "GROUP", "group", name, "COUNT", "1", "STREAMS", key, ">")
    assert connection.require("XACK", key, "group", read.leaves()[1].text).text == b"1"


def create_stream(connection: Connection, key: str, length: int) -> None:
    connection.require("DEL", key)
    add: Command = ["XADD", key, "*", "data", VALUE]
    for start in range(0, length, FILL_BATCH):
        for reply in connection.pipeline([add] * min(FILL_BATCH, length - start)):
            assert not reply.is_error, reply
    connection.require("XGROUP", "CREATE", key, "group", "$", "MKSTREAM")


def entry_subjects(cluster: servers.Cluster, clients: int, entries: int, length: int) -> dict[str, Subject]:
    connections = [Connection(cluster.ports[n % len(cluster.ports)], DATABASE) for n in range(clients)]
    share = max(1, entries // clients)

    def turn(step: Callable[[Connection, str], None]) -> int:
        def repeat(number: int) -> None:
            for _ in range(share):
                step(connections[number], f"client{number}")

        with ThreadPoolExecutor(clients) as threads:
            list(threads.map(repeat, range(clients)))
        return share * clients

    def new_stream() -> int:
        create_stream(connections[0], "new", 0)
        return turn(partial(pass_entry, "new"))

    create_stream(connections[0], "long", length)
    return {
        "list": lambda: turn(pass_item),
        "new stream": new_stream,
        f"stream of {length:,}": lambda: turn(partial(pass_entry, "long")),
    }


def job_subjects(cluster: servers.Cluster, count: int) -> dict[str, Subject]:
    import app_bullmq
    import app_sidekiq
    import queues
    import run

    os.environ.update(run.variables(cluster) | run.PYTHON_VARIABLES)
    Path("job.rb").write_text(app_sidekiq.JOB)

    def push_singly(jobs: range) -> None:
        shares = f"({jobs.start}...{jobs.stop}).group_by {{ |job| job % {queues.PRODUCERS} }}.values"
        push = "Thread.new { jobs.each { |job| Job.perform_async(job) } }"
        # Threads would starve on the default pool, which has fewer connections.
        pool = f"Sidekiq.redis = {{ size: {queues.PRODUCERS} }}"
        app_sidekiq.ruby(f"{pool}; {shares}.map {{ |jobs| {push} }}.each(&:join)")

    def turn(enqueue: Callable[[range], None], server: Callable[[int, int], object]) -> int:
        Path("completed").unlink(missing_ok=True)
        enqueue(range(count))
        with queues.workers(server):
            queues.wait_for_count(count)
        return count

    return {
        "Sidekiq": lambda: turn(push_singly, app_sidekiq.server),
        "BullMQ": lambda: turn(app_bullmq.enqueue, app_bullmq.server),
    }


def main() -> int:
    parser = servers.arguments(__doc__)
    parser.add_argument("--only", choices=["entries", "jobs"], help="default: both")
    parser.add_argument("--clients", type=int, default=25, help="of the list and the streams; default: 25")
    parser.add_argument("--entries", type=int, default=10_000, help="per turn; default: 10,000")
    parser.add_argument("--length", type=int, default=10**6, help="of the long stream; default: 1,000,000")
    parser.add_argument("--jobs", type=int, default=5_000, help="per turn; default: 5,000")
    parser.add_argument("--turns", type=int, default=3, help="of each subject; default: 3")
    parser.add_argument("--check", action="store_true", help="exit with 1 if a target is missed")
    options = parser.parse_args()
    binary = options.anser.resolve()
    met = []
    for part in [options.only] if options.only else ["entries", "jobs"]:
        with servers.anser(binary) as cluster, tempfile.TemporaryDirectory() as root, contextlib.chdir(root):
            meter = Meter(cluster, options.turns)
            if part == "entries":
                subjects = entry_subjects(cluster, options.clients, options.entries, options.length)
                met.append(meter.compare(subjects, STREAM_RATIO_MAX))
            else:
                met.append(meter.compare(job_subjects(cluster, options.jobs), BULLMQ_RATIO_MAX))
    return 1 if options.check and not all(met) else 0


if __name__ == "__main__":
    sys.exit(main())
