"""Taskiq with a backlog.

The scheduler reads the IDs of all due jobs with one command, and removes each from that list. A producer with
a maximum length trims all old jobs at once. A worker claims 100 abandoned entries after each new one. Failed
jobs leave only results, which expire one by one.
"""

from datetime import UTC, datetime

from taskiq import BrokerMessage, ScheduledTask
from taskiq.serializers import PickleSerializer
from taskiq_redis import ListRedisScheduleSource, RedisStreamBroker

import backlogs
import harness
from backlogs import JOBS, client

broker = RedisStreamBroker(harness.url(0), idle_timeout=0)
GROUP = (broker.queue_name, broker.consumer_group_name)
LONG_AGO = datetime(2001, 1, 1, tzinfo=UTC)
DUE_IDS = f"schedule:time:{LONG_AGO:%Y-%m-%dT%H:%M}"


def read_due_jobs() -> None:
    def encode(job: str) -> bytes:
        task = ScheduledTask(task_name="work", labels={}, args=[], kwargs={}, schedule_id=job, time=LONG_AGO)
        return PickleSerializer().dumpb(task.model_dump(mode="json"))

    for chunk in backlogs.chunks(f"{job:032}" for job in range(JOBS)):
        with client.pipeline(transaction=False) as pipeline:
            for job in chunk:
                pipeline.set(f"schedule:data:{job}", encode(job))
            pipeline.rpush(DUE_IDS, *chunk)
            pipeline.execute()
    source = ListRedisScheduleSource(harness.url(0))

    def read() -> None:
        due = harness.resolve(source.get_schedules())
        assert len(due) == JOBS
        harness.resolve(source.post_send(due[-1]))

    backlogs.step("due jobs", read, lambda: client.llen(DUE_IDS) == JOBS - 1)


def trim_old_jobs() -> None:
    producer = RedisStreamBroker(harness.url(0), maxlen=1, approximate=False)
    message = BrokerMessage(task_id="new", task_name="work", message=b"new", labels={})
    backlogs.step(
        "old jobs",
        lambda: harness.resolve(producer.kick(message)),
        lambda: client.xlen(broker.queue_name) == 1,
    )


def abandon_entries() -> None:
    for chunk in backlogs.chunks(range(JOBS)):
        with client.pipeline(transaction=False) as pipeline:
            for job in chunk:
                pipeline.xadd(broker.queue_name, {"data": job})
            pipeline.execute()
    while client.xreadgroup(broker.consumer_group_name, "dead", {broker.queue_name: ">"}):
        pass


def check() -> None:
    harness.resolve(broker.startup())
    abandon_entries()
    messages = broker.listen()

    async def receive(count: int) -> None:
        for _ in range(count):
            message = await anext(messages)
            await message.ack()

    def claim_all() -> None:
        while pending := client.xpending(*GROUP)["pending"]:
            client.xadd(broker.queue_name, {"data": "new"})
            harness.resolve(receive(1 + min(pending, broker.unacknowledged_batch_size)))

    backlogs.step("abandoned jobs", claim_all, lambda: client.xpending(*GROUP)["pending"] == 0)
    trim_old_jobs()
    read_due_jobs()
