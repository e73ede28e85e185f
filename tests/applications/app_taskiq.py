"""Taskiq: the full workload through a consumer group. Its scheduler sends the delayed jobs."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime

import redis
from taskiq import TaskiqScheduler
from taskiq_redis import ListRedisScheduleSource, RedisStreamBroker

import harness
import queues

broker = RedisStreamBroker(harness.url())
source = ListRedisScheduleSource(harness.url())
scheduler = TaskiqScheduler(broker, [source])
client = redis.from_url(harness.url())
GROUP = (broker.queue_name, broker.consumer_group_name)
# Loads the libraries before the workers fork. Each imports this module itself, to get its own consumer name.
TASKIQ = "import harness, taskiq_redis, taskiq.__main__; taskiq.__main__.main()"


@broker.task
async def work(job: int) -> None:
    harness.record(job)


@broker.task
async def wake() -> None:
    """A worker claims abandoned entries only after it has received a new one."""


def add(job: int) -> None:
    harness.resolve(work.kiq(job))


def add_at(job: int, due: float) -> None:
    harness.resolve(work.schedule_by_time(source, datetime.fromtimestamp(due, UTC), job))


def enqueue(jobs: range) -> None:
    queues.produce(add, jobs)


def schedule(jobs: range, due: float) -> None:
    queues.produce(lambda job: add_at(job, due), jobs)


def pool(count: int, node: int) -> AbstractContextManager[object]:
    options = ["--workers", str(count), "--log-level", "WARNING"]
    return harness.python(TASKIQ, "worker", "app_taskiq:broker", *options, node=node)


def running_scheduler() -> AbstractContextManager[object]:
    return harness.python(TASKIQ, "scheduler", "app_taskiq:scheduler", "--log-level", "WARNING", node=0)


@contextmanager
def workers_that_acknowledge() -> Iterator[None]:
    with queues.workers(pool), running_scheduler():
        yield
        harness.wait_for("no entry is pending", lambda: client.xpending(*GROUP)["pending"] == 0)


def check() -> None:
    harness.resolve(broker.startup())
    queues.exercise(enqueue, schedule, workers_that_acknowledge())
