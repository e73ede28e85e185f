"""RQ's worker keeps running, and fails no job, while the disks of the majority are full for a while.

It drains its queue if they have room for moves.
"""

import time
from pathlib import Path

from rq import Retry

import full_disks
import harness
from app_rq import enqueue, queue

JOBS = range(60)
LATER_JOBS = range(60, 70)
FULL_S = 30


def fail_once(job: int) -> None:
    started = Path(f"started-{job}")
    if not started.exists():
        started.touch()
        raise RuntimeError("the first run fails")
    harness.record(job)


def have_run(count: int) -> bool:
    failed = queue.failed_job_registry.get_job_ids()
    assert not failed, f"these jobs have failed: {failed}"
    return len(set(harness.completed())) == count


def check() -> None:
    enqueue(JOBS)
    # With several queues, RQ pops a job instead of moving it.
    command = ["rq.cli", "worker", "--url", harness.url(0), "default", "other"]
    with harness.module(*command, node=0) as worker:
        harness.wait_for("the worker is busy", harness.completed)
        with full_disks.majority():
            time.sleep(FULL_S)
            assert worker.poll() is None, "the worker has exited"
            assert len(harness.completed()) < len(JOBS), "the worker has drained its queue"
        harness.wait_for("every job has run", lambda: have_run(len(JOBS)))
        assert worker.poll() is None, "the worker has exited"

    for job in LATER_JOBS:
        queue.enqueue(fail_once, job, retry=Retry(1, interval=job % 3))
    with full_disks.majority(has_room_for_moves=True), harness.module(*command, "--with-scheduler", node=0):
        harness.wait_for("a new worker has drained the queue", lambda: have_run(LATER_JOBS.stop))
