"""Taskiq with a backlog. No call grows with it: a worker claims 100 abandoned entries after each new one."""

from taskiq_redis import RedisStreamBroker

import backlogs
import harness
from backlogs import JOBS, client

broker = RedisStreamBroker(harness.url(0), idle_timeout=0)
GROUP = (broker.queue_name, broker.consumer_group_name)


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
