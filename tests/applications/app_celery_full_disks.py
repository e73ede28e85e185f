"""Celery keeps running, and loses no task, while the disks of the majority are full for a while."""

import time

import full_disks
import harness
import queues
from app_celery import enqueue, pool

TASKS = range(400)
FULL_S = 30


def check():
    enqueue(TASKS)
    with pool(1, node=0) as worker:
        harness.wait_for("the worker is busy", harness.completed)
        with full_disks.majority():
            time.sleep(FULL_S)
            assert worker.poll() is None, "the worker has exited"
            assert len(harness.completed()) < len(TASKS), "the worker has drained its queue"
        queues.wait_for_count(len(TASKS))
