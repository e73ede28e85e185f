"""With the socket timeout that the manual advises, Taskiq's running jobs survive an outage."""

import asyncio

import redis
from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

import harness
from app_taskiq import TASKIQ

# They end before a blocking pop would be closed, after that, and after the outage.
JOBS_S = [3, 15, 30]
SUCCESSOR_S = 0
OUTAGE_S = 25
URL = f"{harness.url(0)}?socket_timeout=180"

broker = RedisStreamBroker(URL).with_result_backend(RedisAsyncResultBackend(URL))
client = redis.from_url(URL)


@broker.task
async def work(seconds: int) -> int:
    harness.record(seconds)
    await asyncio.sleep(seconds)
    if seconds != SUCCESSOR_S:
        await work.kiq(SUCCESSOR_S)
    return seconds


def check() -> None:
    harness.resolve(broker.startup())
    tasks = [harness.resolve(work.kiq(seconds)) for seconds in JOBS_S]
    with harness.python(TASKIQ, "worker", "app_taskiq_outages:broker", "--workers", "1", node=0):
        harness.wait_completed(JOBS_S)
        harness.pause([1, 2], OUTAGE_S)
        results = [harness.resolve(task.wait_result(timeout=60)).return_value for task in tasks]
        harness.wait_for("the successors have run", lambda: len(harness.completed()) == 2 * len(JOBS_S))
        group = (broker.queue_name, broker.consumer_group_name)
        harness.wait_for("no entry is pending", lambda: client.xpending(*group)["pending"] == 0)
    assert results == JOBS_S
    assert sorted(map(int, harness.completed())) == [SUCCESSOR_S] * len(JOBS_S) + JOBS_S
