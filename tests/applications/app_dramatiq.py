"""Dramatiq: enqueue and work, with a delayed message."""

import dramatiq
from dramatiq.brokers.redis import RedisBroker

import harness

broker = RedisBroker(url=harness.url())
dramatiq.set_broker(broker)


@dramatiq.actor
def work(job):
    harness.record(job)


def check():
    with harness.module("dramatiq", "app_dramatiq"):
        for number in range(200):
            work.send(number)
        work.send_with_options(args=("late",), delay=2000)
        harness.wait_completed([*range(200), "late"])
        broker.join(work.queue_name, timeout=harness.WITHIN_S * 1000)
    harness.assert_no_duplicates()
