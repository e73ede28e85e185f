"""Celery as broker and result backend: a chord, remote control, a worker's restart, and the full workload."""

import time
from contextlib import contextmanager
from datetime import UTC, datetime

from celery import Celery, chord

import harness
import queues

app = Celery("app_celery", broker=harness.url(), backend=harness.url())
DELAY_S = 20


@app.task
def square(number):
    harness.record(number)
    return number * number


@app.task
def total(numbers):
    return sum(numbers)


def worker(name, node, *options):
    return harness.module("celery", "-A", "app_celery", "worker", "--hostname", name, *options, node=node)


def pool(count, node):
    return worker(f"pool{count}", node, "--concurrency", str(count))


def enqueue(jobs):
    queues.produce(lambda job: square.delay(job).id, jobs)


def schedule(jobs, due):
    queues.produce(lambda job: square.apply_async([job], eta=datetime.fromtimestamp(due, UTC)).id, jobs)


@contextmanager
def workers_that_finish(held):
    with queues.workers(pool):
        yield
        assert held.get(harness.WITHIN_S) == 3


def check():
    with worker("first", node=1):
        assert chord(total.s([number, 1]) for number in range(20))(total.s()).get(harness.WITHIN_S) == 210
        assert app.control.ping(timeout=10, limit=1) == [{"celery@first": {"ok": "pong"}}]
        due = time.monotonic() + DELAY_S
        held = total.apply_async([[1, 2]], countdown=DELAY_S)
        inspector = app.control.inspect(timeout=10, limit=1)
        harness.wait_for("the worker holds the task", lambda: inspector.scheduled()["celery@first"])
    assert time.monotonic() < due, "the machine is too slow for this test"
    queues.exercise(enqueue, schedule, workers_that_finish(held))
