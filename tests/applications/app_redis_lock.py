"""python-redis-lock: a lock with a blocking wait protects a counter."""

from concurrent.futures import ThreadPoolExecutor

import redis
import redis_lock

import harness


def increment(node):
    client = redis.from_url(harness.url(node))
    for _ in range(20):
        with redis_lock.Lock(client, "counter"):
            client.set("counter", int(client.get("counter") or 0) + 1)


def check():
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(increment, range(3)))
    assert redis.from_url(harness.url()).get("counter") == b"60"
