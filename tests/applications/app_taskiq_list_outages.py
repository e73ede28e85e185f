"""A worker of Taskiq's list broker survives an outage. That broker could not recover its running jobs."""

import asyncio

from taskiq_redis import ListQueueBroker, RedisAsyncResultBackend

import harness
from app_taskiq import TASKIQ

# They end before a blocking pop with a time limit would be closed, after that, and after the outage.
JOBS_S = [3, 15, 30]
LATER_JOB_S = 0
OUTAGE_S = 25
URL = f"{harness.url(0)}?socket_timeout=180"

broker = ListQueueBroker(URL).with_result_backend(RedisAsyncResultBackend(URL))


@broker.task
async def work(seconds: int) -> int:
    harness.record(seconds)
    await asyncio.sleep(seconds)
    return seconds


def check() -> None:
    harness.resolve(broker.startup())
    tasks = [harness.resolve(work.kiq(seconds)) for seconds in JOBS_S]
    with harness.python(TASKIQ, "worker", "app_taskiq_list_outages:broker", "--workers", "1", node=0):
        harness.wait_completed(JOBS_S)
        harness.pause([1, 2], OUTAGE_S)
        tasks.append(harness.resolve(work.kiq(LATER_JOB_S)))
        results = [harness.resolve(task.wait_result(timeout=60)).return_value for task in tasks]
    assert results == [*JOBS_S, LATER_JOB_S]
