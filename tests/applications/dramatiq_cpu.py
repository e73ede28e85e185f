#!/usr/bin/env python3
"""Compares the CPU time that the nodes of two binaries spend on a job of Dramatiq.

In each turn, a new cluster of three nodes gets a backlog from 32 threads at one node. Then 4 processes with 8
threads each run it, at another node. The binaries alternate, and the result is the ratio of their medians.
A turn whose queue stops early counts only its acknowledged jobs.
"""

import contextlib
import os
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import dramatiq
import redis
from dramatiq.brokers.redis import RedisBroker

import harness
import run
from run import servers

PROCESSES = 4
THREADS = 8
ENQUEUE_ATTEMPTS_MAX = 20
POLL_S = 0.2
# A turn ends if no job is acknowledged for this long.
STALL_S = 20
# The hash of the messages that are not acknowledged.
MESSAGES = "dramatiq:default.msgs"


class Cost(NamedTuple):
    """The milliseconds of CPU time per job."""

    enqueue: float
    work: float
    total: float


def enqueue(broker, job):
    message = dramatiq.Message(queue_name="default", actor_name="work", args=(job,), kwargs={}, options={})
    for _ in range(ENQUEUE_ATTEMPTS_MAX - 1):
        with contextlib.suppress(redis.ResponseError):
            return broker.enqueue(message)
    return broker.enqueue(message)


def work(cluster, client, backlog):
    """Runs the backlog. Returns the acknowledged jobs, and the nodes' CPU time at the last of them."""
    left = backlog
    spent_ms = cluster.cpu_ms()
    progressed = time.monotonic()
    options = ["--processes", str(PROCESSES), "--threads", str(THREADS)]
    with harness.module("dramatiq", "app_dramatiq", *options):
        while left and time.monotonic() < progressed + STALL_S:
            time.sleep(POLL_S)
            with contextlib.suppress(redis.ResponseError):
                if (length := client.hlen(MESSAGES)) < left:
                    left = length
                    spent_ms = cluster.cpu_ms()
                    progressed = time.monotonic()
    if left == backlog:
        sys.exit(f"no job was acknowledged:\n{Path('workers.log').read_text()}")
    return backlog - left, spent_ms


def measure(binary, jobs):
    with servers.anser(binary) as cluster, tempfile.TemporaryDirectory() as root, contextlib.chdir(root):
        os.environ.update(run.variables(cluster))
        broker = RedisBroker(url=harness.url(0))
        started = time.monotonic()
        before_ms = cluster.cpu_ms()
        with ThreadPoolExecutor(PROCESSES * THREADS) as pool:
            list(pool.map(lambda job: enqueue(broker, job), range(jobs)))
        # An attempt with an unknown outcome may have added its job too.
        backlog = broker.client.hlen(MESSAGES)
        enqueued_ms = cluster.cpu_ms()
        done, worked_ms = work(cluster, broker.client, backlog)
        enqueue_ms = (enqueued_ms - before_ms) / backlog
        work_ms = (worked_ms - enqueued_ms) / done
        print(
            f"{binary}: {done} of {backlog} jobs in {time.monotonic() - started:.0f} s;",
            f"{enqueue_ms:.2f} ms to enqueue and {work_ms:.2f} ms to run each",
            flush=True,
        )
        return Cost(enqueue_ms, work_ms, enqueue_ms + work_ms)


def main():
    parser = servers.arguments(__doc__)
    parser.add_argument("baseline", type=Path, help="the binary to compare with")
    parser.add_argument("--jobs", type=int, default=2000, help="the backlog of a turn; default: 2000")
    parser.add_argument("--turns", type=int, default=3, help="the turns of each binary; default: 3")
    options = parser.parse_args()
    tested = []
    baseline = []
    for _ in range(options.turns):
        tested.append(measure(options.anser.resolve(), options.jobs))
        baseline.append(measure(options.baseline.resolve(), options.jobs))
    print(f"{'ms per job':<10} {'tested':>8} {'baseline':>8} {'ratio':>6}")
    for phase in Cost._fields:
        ours, theirs = (
            statistics.median(getattr(cost, phase) for cost in costs) for costs in (tested, baseline)
        )
        print(f"{phase:<10} {ours:8.2f} {theirs:8.2f} {ours / theirs:6.2f}")


if __name__ == "__main__":
    main()
