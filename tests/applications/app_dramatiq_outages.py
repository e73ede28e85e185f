"""With its broker's default timeouts, Dramatiq loses no retry, successor or callback in an outage.

It also runs a delayed job that its worker has held during a short outage. A second worker enqueues at a node
that gets none of its other calls, as can happen behind a load balancer.
"""

import time
from pathlib import Path

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.middleware import GroupCallbacks
from dramatiq.rate_limits.backends import RedisBackend

import harness

broker = RedisBroker(url=harness.url())
if harness.url() != harness.url(0):
    enqueuer = RedisBroker(url=harness.url(0))
    enqueuer.broker_id = broker.broker_id
    broker.do_enqueue = enqueuer.do_enqueue
# With the default timeout, any store that stalls would lose a group's callback.
broker.add_middleware(GroupCallbacks(RedisBackend(url=f"{harness.url()}?socket_timeout=180")))
dramatiq.set_broker(broker)
JOBS_PER_OUTAGE = 4
MAJORITY = [1, 2]
# Each ends after the worker has given up its enqueues, and the shorter ones while its acknowledgements wait.
OUTAGES_S = [6, 7.5, 9, 14]
DELAYED_JOB = 100
GROUP_MEMBER = 200
GROUP_CALLBACK = 201
# It ends between the timeouts of a fetch and of the requeue that follows.
SHORT_OUTAGE_S = 7.5


@dramatiq.actor(min_backoff=500, max_backoff=1000)
def end_in_outage(job: int) -> int:
    started = Path(f"started-{job}")
    if not started.exists():
        started.touch()
        harness.wait_for("the majority pauses", Path(f"outage-{job // JOBS_PER_OUTAGE}").exists)
        if job % 2:
            raise RuntimeError("the first run fails")
    return job


@dramatiq.actor
def finish(job: int) -> None:
    harness.record(job)


def delay_job(job: int, delay_s: float) -> None:
    finish.send_with_options(args=(job,), delay=round(delay_s * 1000))
    harness.wait_for("the worker holds it", lambda: not broker.client.exists("dramatiq:default.DQ"))


def end_jobs_in_outage(number: int, outage_s: float) -> None:
    jobs = range(number * JOBS_PER_OUTAGE, (number + 1) * JOBS_PER_OUTAGE)
    for job in jobs:
        (end_in_outage.message(job) | finish.message()).run()
    harness.wait_for("all jobs run", lambda: all(Path(f"started-{job}").exists() for job in jobs))
    with harness.paused(MAJORITY):
        Path(f"outage-{number}").touch()
        time.sleep(outage_s)
    harness.wait_completed(jobs)


def end_group_in_outage() -> None:
    group = dramatiq.group([end_in_outage.message(GROUP_MEMBER)])
    group.add_completion_callback(finish.message(GROUP_CALLBACK))
    group.run()
    harness.wait_for("the member runs", Path(f"started-{GROUP_MEMBER}").exists)
    with harness.paused(MAJORITY):
        Path(f"outage-{GROUP_MEMBER // JOBS_PER_OUTAGE}").touch()
        time.sleep(max(OUTAGES_S))
    harness.wait_completed([GROUP_CALLBACK])


def check() -> None:
    options = ("--processes", "1", "--threads", str(JOBS_PER_OUTAGE))
    with harness.module("dramatiq", "app_dramatiq_outages", *options, node=0):
        for number, outage_s in enumerate(OUTAGES_S):
            end_jobs_in_outage(number, outage_s)
        end_group_in_outage()
        delay_job(DELAYED_JOB, 2 * SHORT_OUTAGE_S)
        harness.pause(MAJORITY, SHORT_OUTAGE_S)
        harness.wait_completed([DELAYED_JOB])
    with harness.module("dramatiq", "app_dramatiq_outages", *options, node=1):
        end_jobs_in_outage(len(OUTAGES_S), SHORT_OUTAGE_S)
