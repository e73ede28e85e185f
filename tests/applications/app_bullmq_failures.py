"""BullMQ runs every job while all nodes are killed in turn. It recovers stalled jobs by itself."""

import redis

import queues
from app_bullmq import add, add_at, server


def check() -> None:
    with queues.workers(server):
        queues.produce_during_kills(add, add_at, redis.RedisError)
        queues.wait_recovered()
