"""Huey runs its delayed tasks, retries and successors while the disks of the majority are nearly full.

It compresses its tasks, which hides their IDs.
"""

from pathlib import Path

from huey import RedisHuey

import full_disks
import harness

huey = RedisHuey(url=harness.url(), compression=True)
JOBS = range(20)


@huey.task(retries=1, retry_delay=1)
def fail_once(job: int) -> int:
    started = Path(f"started-{job}")
    if not started.exists():
        started.touch()
        raise RuntimeError("the first run fails")
    return job


@huey.task()
def finish(job: int) -> None:
    harness.record(job)


def check() -> None:
    for job in JOBS:
        huey.enqueue(fail_once.s(job, delay=30 if job % 2 else 0).then(finish))
    consumer = harness.module("huey.bin.huey_consumer", "app_huey_full_disks.huey", "--workers", "2", node=0)
    with full_disks.majority(has_room_for_moves=True), consumer:
        harness.wait_completed(JOBS)
    harness.assert_no_duplicates()
