"""RQ does not work, since it stores results in streams. The operator must learn why."""

import redis
import rq

import harness

UNSUPPORTED = 'anser_redis_refusals_total{reason="unsupported"}'


def check():
    job = rq.Queue(connection=redis.from_url(harness.url())).enqueue(harness.record, "job")
    with harness.module("rq.cli", "worker", "--url", harness.url(1)):
        harness.wait_completed(["job"])
        harness.wait_for("the refusal is counted", lambda: harness.metric(1, UNSUPPORTED))
    assert not job.is_finished
