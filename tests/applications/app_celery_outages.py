"""Celery keeps running, and loses no task, while the nodes that it does not connect to pause together."""

import harness
import queues
from app_celery import enqueue, pool

TASKS = range(1000)
# A blocked worker is disconnected after 8 s, and gives up a pop in doubt after at most 51 s.
OUTAGES_S = [8, 20, 8, 60, 60]
TASKS_BETWEEN_OUTAGES = 100
# It outlasts the wait of a worker's commands.
IDLE_OUTAGE_S = 180


def check():
    enqueue(TASKS)
    with pool(8, node=0) as worker:
        for seconds in OUTAGES_S:
            count = len(harness.completed()) + TASKS_BETWEEN_OUTAGES
            harness.wait_for("the worker is busy", lambda count=count: len(harness.completed()) >= count)
            harness.pause([1, 2], seconds)
            assert worker.poll() is None, "the worker has exited"
        queues.wait_for_count(len(TASKS))
        harness.pause([1, 2], IDLE_OUTAGE_S)
        harness.restart_without_majority(0, [1, 2], max(OUTAGES_S))
        last_tasks = range(TASKS.stop, TASKS.stop + TASKS_BETWEEN_OUTAGES)
        enqueue(last_tasks)
        harness.wait_completed(last_tasks)
