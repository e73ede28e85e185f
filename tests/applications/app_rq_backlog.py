"""RQ with a backlog.

One script handles all jobs in `Queue.empty`, with a pop and three keys for each. One block fails all
abandoned jobs, and one command removes all expired IDs of a registry. The scheduler takes steps of 1,000
jobs.
"""

import logging

import redis
import rq
from rq.registry import clean_registries
from rq.scheduler import RQScheduler

import backlogs
import harness
from backlogs import JOBS, client

queue = rq.Queue(connection=redis.from_url(harness.url(0)))
IDS = [f"job-{number}" for number in range(JOBS)]
LONG_AGO = 1


def enqueue() -> None:
    for chunk in backlogs.chunks(IDS):
        queue.enqueue_many([rq.Queue.prepare_data(print, job_id=job) for job in chunk])


def enqueue_due_jobs() -> None:
    registry = queue.scheduled_job_registry
    backlogs.fill_sorted_set(registry.key, IDS, LONG_AGO)
    client.delete(queue.key)
    scheduler = RQScheduler([queue], queue.connection)
    scheduler.acquire_locks()

    def schedule() -> None:
        while client.exists(registry.key):
            scheduler.enqueue_scheduled_jobs()

    backlogs.step("due jobs", schedule, lambda: queue.count == JOBS)


def clean() -> None:
    finished = queue.finished_job_registry.key
    failed = queue.failed_job_registry.key
    for registry in (finished, failed):
        backlogs.fill_sorted_set(registry, IDS, LONG_AGO)
    backlogs.step(
        "expired jobs", lambda: clean_registries(queue), lambda: not client.exists(finished, failed)
    )

    for chunk in backlogs.chunks(IDS):
        with client.pipeline(transaction=False) as pipeline:
            for job in chunk:
                pipeline.hset(rq.job.Job.key_for(job), "status", "started")
            pipeline.execute()
    backlogs.fill_sorted_set(queue.started_job_registry.key, (f"{job}:run" for job in IDS), LONG_AGO)
    backlogs.step("abandoned jobs", lambda: clean_registries(queue), lambda: client.zcard(failed) == JOBS)


def check() -> None:
    logging.disable(logging.WARNING)
    backlogs.step("enqueue_many", enqueue, lambda: queue.count == JOBS)
    enqueue_due_jobs()
    clean()
    ends = [rq.job.Job.key_for(job) for job in (IDS[0], IDS[-1])]
    backlogs.step("empty", queue.empty, lambda: not client.exists(queue.key, *ends))
