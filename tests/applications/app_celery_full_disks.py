"""Celery keeps running, and loses no task, while the disks of the majority are full for a while."""

import os
import time
from pathlib import Path

import redis

import harness
import queues
from app_celery import enqueue, pool

TASKS = range(400)
FULL_NODES = [1, 2]
FULL_S = 30
NO_ROOM = '\n[limits]\ndisk_reserve = "1000000GiB"\n'


def settings(node):
    return Path(os.environ["NODE_PID_FILES"].split()[node]).with_name("node.toml")


def is_refused():
    try:
        redis.from_url(harness.url(0)).rpush("probe", "element")
    except redis.RedisError as error:
        return isinstance(error, redis.OutOfMemoryError)
    return False


def check():
    enqueue(TASKS)
    usual = {node: settings(node).read_text() for node in FULL_NODES}
    with pool(1, node=0) as worker:
        harness.wait_for("the worker is busy", harness.completed)
        for node in FULL_NODES:
            settings(node).write_text(usual[node] + NO_ROOM)
            harness.kill_and_await(node)
        harness.wait_for("producers are refused", is_refused)
        time.sleep(FULL_S)
        assert worker.poll() is None, "the worker has exited"
        assert len(harness.completed()) < len(TASKS), "the worker has drained its queue"
        for node in FULL_NODES:
            settings(node).write_text(usual[node])
            harness.kill_and_await(node)
        queues.wait_for_count(len(TASKS))
