"""Celery loses no retry or chord of the tasks that end while the disks of the majority are full."""

import time
from pathlib import Path

from celery import Celery, chord

import full_disks
import harness

app = Celery("app_celery_retries", broker=harness.url(), backend=harness.url())
# The first job succeeds at once, and the others fail first.
JOBS = range(3)
CHORD = 3
FULL_S = 10


@app.task(autoretry_for=[RuntimeError], default_retry_delay=1)
def fail_once(job: int) -> None:
    started = Path(f"started-{job}")
    if not started.exists():
        started.touch()
        harness.wait_for("the disks are full", Path("full").exists)
        if job > 0:
            raise RuntimeError("the first run fails")
    harness.record(job)


def check() -> None:
    Path(f"started-{CHORD}").touch()
    chord(fail_once.s(job) for job in JOBS)(fail_once.si(CHORD))
    options = ("worker", "--concurrency", str(len(JOBS)))
    with harness.module("celery", "-A", "app_celery_retries", *options, node=0):
        harness.wait_for("all tasks run", lambda: all(Path(f"started-{job}").exists() for job in JOBS))
        with full_disks.majority():
            Path("full").touch()
            time.sleep(FULL_S)
        harness.wait_completed([*JOBS, CHORD])
