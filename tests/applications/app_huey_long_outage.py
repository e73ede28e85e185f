"""With the socket timeout that the manual advises, Huey loses no task or result in an outage of minutes."""

import time

from huey import RedisHuey

import harness

JOBS = range(100)
WORKERS = 4
JOB_S = 0.2
OUTAGE_S = 165

huey = RedisHuey(url=f"{harness.url(0)}?socket_timeout=180")


@huey.task()
def square(number):
    time.sleep(JOB_S)
    harness.record(number)
    return number * number


def check() -> None:
    results = [square(job) for job in JOBS]
    command = ["app_huey_long_outage.huey", "--workers", str(WORKERS)]
    with harness.module("huey.bin.huey_consumer", *command, node=0):
        harness.wait_for("the workers are busy", lambda: len(harness.completed()) >= WORKERS)
        harness.pause([1, 2], OUTAGE_S)
        harness.wait_completed(JOBS)
        harness.wait_for("all results are stored", lambda: huey.result_count() == len(JOBS))
    harness.assert_no_duplicates()
    assert [result.get() for result in results] == [job * job for job in JOBS]
