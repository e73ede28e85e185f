"""Dramatiq recovers the messages of a killed worker. Its maintenance runs `KEYS` in a script."""

import signal
import threading
import time
from pathlib import Path

import dramatiq

import harness
import queues
from app_dramatiq import broker, enqueue, process, work

JOBS = range(8)
HEARTBEATS = "dramatiq:__heartbeats__"
# One call in a thousand runs the maintenance.
CALLS_MAX = 20_000


def hang() -> None:
    """Runs a worker that takes all jobs and completes none. It then writes its ID to a file."""
    taken = threading.Barrier(len(JOBS), lambda: Path("holder").write_text(broker.broker_id))

    def hold(_job: int) -> None:
        taken.wait()
        threading.Event().wait()

    work.fn = hold
    dramatiq.Worker(broker, worker_threads=len(JOBS)).start()
    signal.pause()


def is_forgotten(worker: str) -> bool:
    broker.do_qsize(work.queue_name)
    return broker.client.zscore(HEARTBEATS, worker) is None


def check() -> None:
    enqueue(JOBS)
    holder = Path("holder")
    with harness.python("import app_dramatiq_failures as app; app.hang()") as doomed:
        harness.wait_for("the worker holds all jobs", lambda: holder.exists() and holder.read_text())
        doomed.kill()
    worker = holder.read_text()
    assert not is_forgotten(worker) and not harness.completed()
    with process(len(JOBS), node=2):
        time.sleep(broker.heartbeat_timeout / 1000)
        assert any(is_forgotten(worker) for _ in range(CALLS_MAX)), "the dead worker is still listed"
        harness.wait_completed(JOBS)
        broker.join(work.queue_name, timeout=harness.WITHIN_S * 1000)
    harness.assert_no_duplicates()
    queues.assert_no_failures()
