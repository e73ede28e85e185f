"""RQ's worker keeps running, and fails no job, while the disks of the majority are full for a while."""

import time

import full_disks
import harness
from app_rq import enqueue, queue

JOBS = range(80)
FULL_S = 30


def has_ended() -> bool:
    failed = queue.failed_job_registry.get_job_ids()
    assert not failed, f"these jobs have failed: {failed}"
    return set(harness.completed()) == set(map(str, JOBS))


def check() -> None:
    enqueue(JOBS)
    # With several queues, RQ pops a job instead of moving it.
    with harness.module("rq.cli", "worker", "--url", harness.url(0), "default", "other", node=0) as worker:
        harness.wait_for("the worker is busy", harness.completed)
        with full_disks.majority():
            time.sleep(FULL_S)
            assert worker.poll() is None, "the worker has exited"
            assert len(harness.completed()) < len(JOBS), "the worker has drained its queue"
        harness.wait_for("every job has run", has_ended)
        assert worker.poll() is None, "the worker has exited"
    assert queue.failed_job_registry.count == 0
