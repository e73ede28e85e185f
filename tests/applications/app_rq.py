"""RQ does not work, since it stores results in streams. The operator must learn why."""

import urllib.parse
import urllib.request

import redis
import rq

import harness

UNSUPPORTED = b'anser_redis_refusals_total{reason="unsupported"} '


def refusals():
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    port = urllib.parse.urlsplit(harness.url(1)).port + 1
    with opener.open(f"http://127.0.0.1:{port}/metrics", timeout=30) as page:
        return sum(int(line.removeprefix(UNSUPPORTED)) for line in page if line.startswith(UNSUPPORTED))


def check():
    job = rq.Queue(connection=redis.from_url(harness.url())).enqueue(harness.record, "job")
    with harness.module("rq.cli", "worker", "--url", harness.url(1)):
        harness.wait_completed(["job"])
        harness.wait_for("the refusal is counted", refusals)
    assert not job.is_finished
