"""Celery keeps running through Sentinel, and loses no task, while no node has a quorum."""

from celery import Celery

import failover
import harness

URL = ";".join(f"sentinel://127.0.0.1:{port}/{failover.database()}" for port in failover.sentinels())
TASKS = range(800)
OUTAGES_S = [8, 20, 8, 20, 20, 60]
TASKS_BETWEEN_OUTAGES = 100
# It outlasts the wait of a worker's commands.
IDLE_OUTAGE_S = 170
REDELIVERY_S_MAX = 300

app = Celery("app_celery_outages_sentinel", broker=URL)
app.conf.broker_transport_options = {
    "master_name": failover.MASTER,
    "sentinel_kwargs": {"socket_timeout": 1},
    # A worker without a master cannot return its prefetched tasks, so they are delivered after this time.
    "visibility_timeout": 30,
    "unacked_restore_interval": 1,
    "unacked_mutex_expire": 10,
}


@app.task
def work(task):
    harness.record(task)


def check():
    for task in TASKS:
        work.delay(task)
    command = ["-A", "app_celery_outages_sentinel", "worker", "--concurrency", "4"]
    with harness.module("celery", *command, node=0) as worker:
        for seconds in OUTAGES_S:
            count = len(harness.completed()) + TASKS_BETWEEN_OUTAGES
            harness.wait_for("the worker is busy", lambda count=count: len(harness.completed()) >= count)
            harness.pause([1, 2], seconds)
            assert worker.poll() is None, "the worker has exited"
        harness.wait_completed(TASKS, within_s=REDELIVERY_S_MAX)
        harness.pause([1, 2], IDLE_OUTAGE_S)
        harness.wait_for("the node serves again", lambda: harness.serves(0))
        work.delay(TASKS.stop)
        harness.wait_completed([TASKS.stop])
