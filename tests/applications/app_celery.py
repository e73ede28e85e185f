"""Celery as broker and result backend: results, a chord, remote control, and a worker's restart."""

import time

from celery import Celery, chord

import harness

app = Celery("app_celery", broker=harness.url(), backend=harness.url())
DELAY_S = 20


@app.task
def square(number):
    harness.record(number)
    return number * number


@app.task
def total(numbers):
    return sum(numbers)


def worker(name, node):
    return harness.module("celery", "-A", "app_celery", "worker", "--hostname", name, node=node)


def check():
    with worker("first", node=1):
        assert square.delay(100).get(harness.WITHIN_S) == 10_000
        assert chord(square.s(number) for number in range(20))(total.s()).get(harness.WITHIN_S) == 2470
        assert app.control.ping(timeout=10, limit=1) == [{"celery@first": {"ok": "pong"}}]
        due = time.monotonic() + DELAY_S
        delayed = square.apply_async([200], countdown=DELAY_S)
        inspector = app.control.inspect(timeout=10, limit=1)
        harness.wait_for("the worker holds the task", lambda: inspector.scheduled()["celery@first"])
    assert time.monotonic() < due, "the machine is too slow for this test"
    with worker("second", node=2):
        assert delayed.get(harness.WITHIN_S) == 40_000
    harness.assert_no_duplicates()
