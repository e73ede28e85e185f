"""Makes the disks of the majority count as full, by restarting their nodes with a huge reserve."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import redis

import harness

FULL_NODES = [1, 2]
NO_ROOM_GIB = 1_000_000


def settings(node: int) -> Path:
    return Path(os.environ["NODE_PID_FILES"].split()[node]).with_name("node.toml")


def is_refused() -> bool:
    try:
        redis.from_url(harness.url(0)).rpush("probe", "element")
    except redis.RedisError as error:
        return isinstance(error, redis.OutOfMemoryError)
    return False


@contextmanager
def majority(has_room_for_moves: bool = False) -> Iterator[None]:
    # A reserve just above the free space makes the disks only nearly full.
    free_gib = shutil.disk_usage(settings(0)).free >> 30
    reserve_gib = free_gib * 5 // 4 + 1 if has_room_for_moves else NO_ROOM_GIB
    usual = {node: settings(node).read_text() for node in FULL_NODES}
    for node in FULL_NODES:
        settings(node).write_text(f'{usual[node]}\n[limits]\ndisk_reserve = "{reserve_gib}GiB"\n')
        harness.kill_and_await(node)
    harness.wait_for("producers are refused", is_refused)
    yield
    for node in FULL_NODES:
        settings(node).write_text(usual[node])
        harness.kill_and_await(node)
