"""The calls of job queues whose work grows with a backlog: due, stalled, failed and old jobs, and clean-ups.

Each `app_NAME_backlog.py` lists those of one library, and runs them with its default timeouts. Plain commands
put the jobs into their states, since running them all would take far longer.
"""

import itertools
import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TypeVar

import redis

import harness
import queues

T = TypeVar("T")

JOBS = math.ceil(20_000 * queues.SCALE)
# The jobs of one command or block that prepares a backlog.
CHUNK_JOBS = 500
WITHIN_S = 180
# A large call can outlast its client's timeout, and the client's next write then finds it still running.
IMPATIENCE = (redis.TimeoutError, redis.exceptions.TryAgainError)

client = redis.from_url(harness.url(2), socket_timeout=WITHIN_S, decode_responses=True)


def chunks(items: Iterable[T]) -> Iterator[list[T]]:
    remaining = iter(items)
    while chunk := list(itertools.islice(remaining, CHUNK_JOBS)):
        yield chunk


def fill_sorted_set(key: str, members: Iterable[str | bytes], score: float) -> None:
    for chunk in chunks(members):
        client.zadd(key, dict.fromkeys(chunk, score))


def fill_hash(key: str, fields: Mapping[str, str | bytes]) -> None:
    for chunk in chunks(fields.items()):
        client.hset(key, mapping=dict(chunk))


def step(what: str, action: Callable[[], object], is_done: Callable[[], bool], jobs: int = JOBS) -> None:
    """Runs a library's call, waits for its effect, and prints the time of both."""

    def has_effect() -> bool:
        try:
            return is_done()
        except IMPATIENCE:
            return False

    print(f"  {what}, {jobs} jobs: ", end="", flush=True)
    started = time.monotonic()
    remark = ""
    try:
        action()
    except IMPATIENCE as error:
        remark = f", after the client got {type(error).__name__}"
    harness.wait_for("the call has taken effect", has_effect, WITHIN_S)
    print(f"{time.monotonic() - started:.1f} s{remark}", flush=True)
