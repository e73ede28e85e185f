"""Makes the disks of the majority count as full, by restarting their nodes with a huge reserve."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import redis

import harness

FULL_NODES = [1, 2]
NO_ROOM = '\n[limits]\ndisk_reserve = "1000000GiB"\n'


def settings(node: int) -> Path:
    return Path(os.environ["NODE_PID_FILES"].split()[node]).with_name("node.toml")


def is_refused() -> bool:
    try:
        redis.from_url(harness.url(0)).rpush("probe", "element")
    except redis.RedisError as error:
        return isinstance(error, redis.OutOfMemoryError)
    return False


@contextmanager
def majority() -> Iterator[None]:
    usual = {node: settings(node).read_text() for node in FULL_NODES}
    for node in FULL_NODES:
        settings(node).write_text(usual[node] + NO_ROOM)
        harness.kill_and_await(node)
    harness.wait_for("producers are refused", is_refused)
    yield
    for node in FULL_NODES:
        settings(node).write_text(usual[node])
        harness.kill_and_await(node)
