"""Sidekiq with a backlog.

The block that buries a job trims the dead set by age and by size, and `clear` deletes a whole queue. The
poller moves due jobs one by one.
"""

import json
import time
from pathlib import Path

import backlogs
from app_sidekiq import JOB, ruby
from backlogs import JOBS, client

LONG_AGO = 1
# Each process has a poller. These threads stand for them, and fill the pool of connections.
POLLERS = 5
POLL_S_MAX = 600
POLL = f"""
require "sidekiq/scheduled"
Array.new({POLLERS}) {{ Thread.new {{ Sidekiq::Scheduled::Enq.new.enqueue_jobs }} }}.each(&:join)
"""
KEPT = JOBS // 10 + 1
BURY = f"""
Sidekiq.options[:dead_max_jobs] = {KEPT + 1}
Sidekiq::DeadSet.new.kill("{{}}", notify_failure: false)
"""


def jobs(**fields: str) -> list[str]:
    common = {"class": "Job", "queue": "default", **fields}
    return [json.dumps({"jid": f"{job:024}", "args": [job], **common}) for job in range(JOBS)]


def check() -> None:
    Path("job.rb").write_text(JOB)
    backlogs.fill_sorted_set("schedule", jobs(), LONG_AGO)
    backlogs.step("due jobs", lambda: ruby(POLL, POLL_S_MAX), lambda: client.llen("queue:default") == JOBS)
    backlogs.step(
        "clear", lambda: ruby("Sidekiq::Queue.new.clear"), lambda: not client.exists("queue:default")
    )

    dead = jobs(error_message="x" * 1000)
    backlogs.fill_sorted_set("dead", dead, LONG_AGO)
    backlogs.step("old dead jobs", lambda: ruby(BURY), lambda: client.zcard("dead") == 1)
    backlogs.fill_sorted_set("dead", dead, time.time())
    backlogs.step("too many dead jobs", lambda: ruby(BURY), lambda: client.zcard("dead") == KEPT)
