"""BullMQ: the full workload, its counts and its events. The package for Node.js has the same scripts."""

import asyncio
import functools
import math
import signal
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager

import bullmq

import harness
import queues

NAME = "jobs"
# Less than the socket timeout of redis-py 8.
IDLE_S_MAX = 3


@functools.cache
def queue(producer: int) -> bullmq.Queue:
    """A `Queue` sends one command at a time, so each producer has its own."""
    return bullmq.Queue(NAME, {"connection": harness.url(0)})


def add(job: int, **options: int) -> None:
    harness.resolve(queue(job % queues.PRODUCERS).add("work", {"number": job}, options))


def add_at(job: int, due: float) -> None:
    add(job, delay=math.ceil((due - time.time()) * 1000) + 2)


def enqueue(jobs: range) -> None:
    queues.produce(add, jobs)


def schedule(jobs: range, due: float) -> None:
    queues.produce(lambda job: add_at(job, due), jobs)


async def work(job: bullmq.Job, _token: str) -> None:
    harness.record(job.data["number"])


async def serve(count: int) -> None:
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    workers = [bullmq.Worker(NAME, work, {"connection": harness.url()}) for _ in range(count)]
    await stopping.wait()
    await asyncio.gather(*(worker.close() for worker in workers))


def server(count: int, node: int) -> AbstractContextManager[object]:
    return harness.python(f"import asyncio, app_bullmq; asyncio.run(app_bullmq.serve({count}))", node=node)


async def listen(announced: list[object]) -> bullmq.QueueEvents:
    events = bullmq.QueueEvents(NAME, {"connection": harness.url(0), "lastEventId": "0"})
    events.on("completed", lambda *event: announced.append(event))
    return events


@contextmanager
def workers_that_announce(workers: ExitStack) -> Iterator[None]:
    total = queues.DELAYED.stop
    announced: list[object] = []
    events = harness.resolve(listen(announced))
    with workers:
        workers.enter_context(queues.workers(server))
        yield
        harness.wait_for("each completion is announced once", lambda: len(announced) == total)
    harness.resolve(events.close())
    counts = harness.resolve(queue(0).getJobCounts())
    assert counts["completed"] == sum(counts.values()) == total, counts


def restart_before(workers: ExitStack, due: float) -> None:
    """An idle worker blocks beyond its own socket timeout, and then misses delayed jobs, also on Redis."""
    workers.close()
    time.sleep(max(0, due - IDLE_S_MAX - time.time()))
    workers.enter_context(queues.workers(server))


def check() -> None:
    workers = ExitStack()
    await_due = functools.partial(restart_before, workers)
    queues.exercise(enqueue, schedule, workers_that_announce(workers), await_due)
