"""Celery loses no task while the nodes that it does not connect to pause together."""

import harness
from app_celery import enqueue, pool

TASKS = range(3000)
OUTAGES = 6
OUTAGE_S = 8
TASKS_BETWEEN_OUTAGES = 100


def check():
    enqueue(TASKS)
    with pool(8, node=0) as worker:
        for _ in range(OUTAGES):
            count = len(harness.completed()) + TASKS_BETWEEN_OUTAGES
            harness.wait_for("the worker is busy", lambda count=count: len(harness.completed()) >= count)
            harness.pause([1, 2], OUTAGE_S)
            assert worker.poll() is None, "the worker has exited"
        harness.wait_completed(TASKS)
