"""RQ: the full workload, with a fork for each job, and the results that it stores in streams."""

import gc
import importlib
import math
from contextlib import AbstractContextManager
from datetime import UTC, datetime

import redis
import rq
from rq.worker_pool import WorkerPool

import harness
import queues

queue = rq.Queue(connection=redis.from_url(harness.url()))
# Otherwise the fork of each job would import these again.
PRELOADED = ["rq.results", "rq.rate_limit", "rq.repeat", "encodings.idna"]
# Results expire, so only those of the last jobs are read.
RESULTS_READ = 100


def square(number: int) -> int:
    harness.record(number)
    return number * number


def add(job: int) -> None:
    queue.enqueue(square, job, job_id=str(job))


def add_at(job: int, due: float) -> None:
    # RQ drops the fraction of a second.
    queue.enqueue_at(datetime.fromtimestamp(math.ceil(due), UTC), square, job, job_id=str(job))


def enqueue(jobs: range) -> None:
    queues.produce(add, jobs)


def schedule(jobs: range, due: float) -> None:
    queues.produce(lambda job: add_at(job, due), jobs)


def serve(count: int) -> None:
    for name in PRELOADED:
        importlib.import_module(name)
    # A garbage collection in a fork would copy the pages of all these objects.
    gc.freeze()
    WorkerPool([queue], queue.connection, count).start(logging_level="WARNING")


def pool(count: int, node: int) -> AbstractContextManager[object]:
    return harness.python(f"import app_rq; app_rq.serve({count})", node=node)


def check() -> None:
    queues.exercise(enqueue, schedule, queues.workers(pool))
    assert queue.failed_job_registry.count == 0
    for job in harness.completed()[-RESULTS_READ:]:
        assert queue.fetch_job(job).return_value() == int(job) ** 2
