"""Huey: the full workload, with its results."""

from datetime import UTC, datetime

from huey import RedisHuey

import harness
import queues

huey = RedisHuey(url=harness.url())


@huey.task()
def square(number):
    harness.record(number)
    return number * number


def consumer(count, node):
    return harness.module("huey.bin.huey_consumer", "app_huey.huey", "--workers", str(count), node=node)


def check():
    results = []

    def enqueue(jobs):
        results.extend(queues.produce(square, jobs))

    def schedule(jobs, due):
        eta = datetime.fromtimestamp(due, UTC)
        results.extend(queues.produce(lambda job: square.schedule((job,), eta=eta), jobs))

    queues.exercise(enqueue, schedule, queues.workers(consumer))
    squares = queues.produce(lambda result: result.get(preserve=True), results)
    assert squares == [number * number for number in range(len(results))]
