"""RQ's workers keep running through Sentinel while no node has a quorum, and run every job once."""

import contextlib

import redis
import rq

import failover
import harness
from app_rq import enqueue, queue

JOBS = range(200)
WORKERS = 4
OUTAGES_S = [6, 20, 20, 180]
JOBS_BETWEEN_OUTAGES = 30


def work():
    addresses = [("127.0.0.1", port) for port in failover.sentinels()]
    sentinel = redis.Sentinel(addresses, sentinel_kwargs={"socket_timeout": 1})
    rq.Worker(["default"], connection=sentinel.master_for(failover.MASTER, db=failover.database())).work()


def check():
    enqueue(JOBS)
    with contextlib.ExitStack() as stack:
        source = "import app_rq_outages_sentinel as app; app.work()"
        workers = [stack.enter_context(harness.python(source, node=0)) for _ in range(WORKERS)]
        for seconds in OUTAGES_S:
            count = len(harness.completed()) + JOBS_BETWEEN_OUTAGES
            harness.wait_for("the workers are busy", lambda count=count: len(harness.completed()) >= count)
            harness.pause([1, 2], seconds)
            harness.wait_for("the node serves again", lambda: harness.serves(0))
            assert all(worker.poll() is None for worker in workers), "a worker has exited"
        harness.wait_completed(JOBS)
        assert all(worker.poll() is None for worker in workers), "a worker has exited"
    harness.assert_no_duplicates()
    assert queue.failed_job_registry.count == 0
