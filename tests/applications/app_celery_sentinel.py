"""Celery with Sentinel as its broker and result backend, when the worker's own node is killed."""

import time

from celery import Celery

import failover
import harness

URL = ";".join(f"sentinel://127.0.0.1:{port}/{failover.database()}" for port in failover.sentinels())
app = Celery("app_celery_sentinel", broker=URL, backend=URL)
app.conf.broker_transport_options = {"master_name": failover.MASTER}
app.conf.result_backend_transport_options = {"master_name": failover.MASTER}


@app.task
def work(job):
    if job >= failover.JOBS:
        with open("first_later_job", "a") as file:
            file.write(f"{time.monotonic()}\n")
    harness.record(job)
    return job


def enqueue(jobs):
    for job in jobs:
        work.apply_async([job], ignore_result=True)


def check():
    with harness.module("celery", "-A", "app_celery_sentinel", "worker", node=1):
        failover.check("Celery", 1, enqueue)
        assert work.delay(7).get(harness.WITHIN_S) == 7
