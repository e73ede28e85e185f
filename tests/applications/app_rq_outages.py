"""RQ's workers keep running, and run every job once, while the other two nodes pause together."""

import contextlib

import harness
import queues
from app_rq import enqueue, queue

JOBS = range(200)
WORKERS = 4
# A blocked worker is disconnected after 8 s. A worker is remembered for 150 s after that.
OUTAGES_S = [6, 20, 6, 180]
IDLE_OUTAGE_S = 20
JOBS_BETWEEN_OUTAGES = 30
BURST_JOBS = range(-50, 0)
BURST_OUTAGE_S = 20


def pause_majority(seconds, workers):
    harness.pause([1, 2], seconds)
    harness.wait_for("the node serves again", lambda: harness.serves(0))
    assert all(worker.poll() is None for worker in workers), "a worker has exited"


def check_burst_mode() -> None:
    """It must run first, since the nodes then know no worker at this address."""
    enqueue(BURST_JOBS)
    # With several queues it pops, and with one it moves.
    command = ["worker", "--burst", "--url", harness.url(0), "default", "empty"]
    with harness.module("rq.cli", *command, node=0) as worker:
        harness.wait_for("the worker is busy", harness.completed)
        pause_majority(BURST_OUTAGE_S, [worker])
        harness.wait_completed(BURST_JOBS)


def check() -> None:
    check_burst_mode()
    enqueue(JOBS)
    # Not a pool, which would replace a worker that exits.
    with contextlib.ExitStack() as stack:
        command = ["worker", "--with-scheduler", "--url", harness.url(0)]
        workers = [stack.enter_context(harness.module("rq.cli", *command, node=0)) for _ in range(WORKERS)]
        for seconds in OUTAGES_S:
            count = len(harness.completed()) + JOBS_BETWEEN_OUTAGES
            harness.wait_for("the workers are busy", lambda count=count: len(harness.completed()) >= count)
            pause_majority(seconds, workers)
        queues.wait_for_count(len(BURST_JOBS) + len(JOBS))
        # Idle workers survive too.
        pause_majority(IDLE_OUTAGE_S, workers)
        last_jobs = range(JOBS.stop, JOBS.stop + JOBS_BETWEEN_OUTAGES)
        enqueue(last_jobs)
        harness.wait_completed(last_jobs)
        assert all(worker.poll() is None for worker in workers), "a worker has exited"
    harness.assert_no_duplicates()
    assert queue.failed_job_registry.count == 0
