"""Dramatiq: the full workload."""

import math
import time
from contextlib import contextmanager

import dramatiq
from dramatiq.brokers.redis import RedisBroker

import harness
import queues

broker = RedisBroker(url=harness.url())
dramatiq.set_broker(broker)


@dramatiq.actor
def work(job):
    harness.record(job)


def process(count, node):
    return harness.module("dramatiq", "app_dramatiq", "--processes", "1", "--threads", str(count), node=node)


def enqueue(jobs):
    queues.produce(work.send, jobs)


def schedule(jobs, due):
    def send(job):
        work.send_with_options(args=(job,), delay=math.ceil((due - time.time()) * 1000) + 1)

    queues.produce(send, jobs)


@contextmanager
def workers_that_acknowledge():
    with queues.workers(process):
        yield
        broker.join(work.queue_name, timeout=harness.WITHIN_S * 1000)


def check():
    queues.exercise(enqueue, schedule, workers_that_acknowledge())
