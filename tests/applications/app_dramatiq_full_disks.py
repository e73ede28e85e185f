"""Dramatiq runs its retries, successors and callbacks while the disks of the majority are nearly full."""

from pathlib import Path

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.middleware import GroupCallbacks
from dramatiq.rate_limits.backends import RedisBackend

import full_disks
import harness

broker = RedisBroker(url=harness.url())
broker.add_middleware(GroupCallbacks(RedisBackend(url=harness.url())))
dramatiq.set_broker(broker)
JOBS = range(20)
MEMBERS = range(20, 25)
CALLBACK = 25


@dramatiq.actor(min_backoff=500, max_backoff=1000)
def fail_once(job: int) -> int:
    started = Path(f"started-{job}")
    if not started.exists():
        started.touch()
        raise RuntimeError("the first run fails")
    return job


@dramatiq.actor
def finish(job: int) -> None:
    harness.record(job)


def check() -> None:
    for job in JOBS:
        (fail_once.message(job) | finish.message()).run()
    group = dramatiq.group([finish.message(job) for job in MEMBERS])
    group.add_completion_callback(finish.message(CALLBACK))
    group.run()
    worker = harness.module(
        "dramatiq", "app_dramatiq_full_disks", "--processes", "1", "--threads", "2", node=0
    )
    with full_disks.majority(has_room_for_moves=True), worker:
        harness.wait_completed([*JOBS, *MEMBERS, CALLBACK])
    harness.assert_no_duplicates()
