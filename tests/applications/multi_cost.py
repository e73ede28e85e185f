#!/usr/bin/env python3
"""Compares the throughput of Celery and Sidekiq with `[redis] multi = "auto"` and with "per_key".

In each turn, a new cluster of three nodes gets a backlog of jobs at one node. Each job is enqueued by a call
of its own, from 8 threads. Then 25 workers at the two other nodes run the backlog. The time to start the
programs is not counted. The settings alternate, and each result is the ratio of their medians.
"""

import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import harness
import queues
import run
from run import servers

SETTINGS = ("auto", "per_key")
APPLICATIONS = ("celery", "sidekiq")
# The share of the backlog that runs before the clock starts, so that both programs of workers have started.
WARM_UP = 0.2
POLL_S = 0.02
RESULT = Path("throughput")
SIDEKIQ_PRODUCER = """
Sidekiq.redis = {{size: {threads}}}
started = Time.now
(0...{threads}).map do |first|
  Thread.new {{ first.step({jobs} - 1, {threads}) {{ |job| Job.perform_async(job) }} }}
end.each(&:join)
File.write("seconds", Time.now - started)
"""


class Throughput(NamedTuple):
    """Jobs per second."""

    enqueue: float
    work: float
    total: float


def wait_for_completions(count: int) -> tuple[int, float]:
    """Waits until this many jobs are complete. Returns their actual number, and the time."""
    deadline = time.monotonic() + run.WITHIN_S
    while (done := len(harness.completed())) < count:
        if time.monotonic() > deadline:
            raise TimeoutError(f"only {done} of {count} jobs are complete")
        time.sleep(POLL_S)
    return done, time.monotonic()


def turn(application: str, jobs: int) -> None:
    """Writes the two throughputs to a file. Needs its own process, since an application keeps its URL."""
    if application == "celery":
        import app_celery

        started = time.monotonic()
        app_celery.enqueue(range(jobs))
        enqueue_s = time.monotonic() - started
        workers = queues.workers(app_celery.pool)
    else:
        import app_sidekiq

        Path("job.rb").write_text(app_sidekiq.JOB)
        app_sidekiq.ruby(SIDEKIQ_PRODUCER.format(threads=queues.PRODUCERS, jobs=jobs))
        enqueue_s = float(Path("seconds").read_text())
        workers = queues.workers(app_sidekiq.server)
    with workers:
        uncounted, started = wait_for_completions(int(jobs * WARM_UP))
        done, ended = wait_for_completions(jobs)
    assert uncounted < done, "the backlog is too short"
    queues.assert_no_failures()
    RESULT.write_text(f"{jobs / enqueue_s} {(done - uncounted) / (ended - started)}")


def measure(binary: Path, application: str, setting: str, jobs: int) -> Throughput:
    os.environ["ANSER_REDIS_MULTI"] = setting
    with servers.anser(binary) as cluster, tempfile.TemporaryDirectory() as root, contextlib.chdir(root):
        command = [sys.executable, "-B", "-c", f"import multi_cost; multi_cost.turn({application!r}, {jobs})"]
        status = run.call(command, root, os.environ | run.variables(cluster))
        if status:
            raise subprocess.CalledProcessError(status, command)
        enqueue, work = map(float, RESULT.read_text().split())
    print(f"{application}, {setting}: enqueued {enqueue:.0f} and ran {work:.0f} jobs per second", flush=True)
    return Throughput(enqueue, work, total=1 / (1 / enqueue + 1 / work))


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("names", nargs="*", default=APPLICATIONS, help=f"default: {' '.join(APPLICATIONS)}")
    parser.add_argument("--jobs", type=int, default=3000, help="the backlog of a turn; default: 3000")
    parser.add_argument("--turns", type=int, default=3, help="the turns of each setting; default: 3")
    options = parser.parse_args()
    rows = ["| jobs per second | `auto` | `per_key` | ratio |", "|---|---|---|---|"]
    for name in options.names:
        results: dict[str, list[Throughput]] = {setting: [] for setting in SETTINGS}
        for _ in range(options.turns):
            for setting in SETTINGS:
                results[setting].append(measure(options.anser.resolve(), name, setting, options.jobs))
        for phase in Throughput._fields:
            auto, per_key = (
                statistics.median(getattr(result, phase) for result in results[setting])
                for setting in SETTINGS
            )
            rows.append(f"| {name.title()}: {phase} | {auto:,.0f} | {per_key:,.0f} | {auto / per_key:.2f} |")
    print(*rows, sep="\n")


if __name__ == "__main__":
    main()
