"""Taskiq runs every job while all nodes are killed in turn. Its workers claim the abandoned entries."""

import redis
from taskiq.exceptions import SendTaskError

import harness
import queues
from app_taskiq import GROUP, add, add_at, broker, client, pool, running_scheduler, wake

ABANDONED_AFTER_MS = 10_000


def outstanding() -> set[int]:
    """Ages the abandoned entries, instead of waiting for Taskiq's timeout of ten minutes."""
    count = broker.unacknowledged_batch_size
    if entries := client.xpending_range(*GROUP, "-", "+", count, idle=ABANDONED_AFTER_MS):
        ids = [entry["message_id"] for entry in entries]
        client.xclaim(*GROUP, "dead", ABANDONED_AFTER_MS, ids, idle=broker.idle_timeout, justid=True)
        harness.resolve(wake.kiq())
    return queues.missing()


def check() -> None:
    harness.resolve(broker.startup())
    with queues.workers(pool):
        with running_scheduler():
            queues.produce_during_kills(add, add_at, redis.RedisError, SendTaskError)
        # Only a new scheduler repeats a job that could not be sent.
        with running_scheduler():
            queues.wait_recovered(outstanding)
