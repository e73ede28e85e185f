"""Sidekiq with a backlog.

The block that buries a job trims the dead set by age and by size, and `clear` deletes a whole queue or
set. The poller moves due jobs and retries one by one. A process requeues only the jobs of its own threads.
"""

import json
import time
from pathlib import Path

import backlogs
import harness
from app_sidekiq import JOB, ruby, running_ruby
from backlogs import JOBS, client

LONG_AGO = 1
# Each process has a poller. These threads stand for them, and fill the pool of connections.
POLLERS = 5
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


def poll() -> None:
    """Waits for as long as the pollers advance. Their total time depends on the machine and its load."""
    with running_ruby(POLL) as process:
        while due := client.zcard("schedule"):
            harness.wait_for("the pollers have advanced", lambda: client.zcard("schedule") < due)
        assert process.wait(harness.WITHIN_S) == 0


def check() -> None:
    Path("job.rb").write_text(JOB)
    backlogs.fill_sorted_set("schedule", jobs(), LONG_AGO)
    backlogs.step("due jobs", poll, lambda: client.llen("queue:default") == JOBS)
    backlogs.step(
        "clear", lambda: ruby("Sidekiq::Queue.new.clear"), lambda: not client.exists("queue:default")
    )

    dead = jobs(error_message="x" * 1000)
    backlogs.fill_sorted_set("retry", dead, time.time())
    backlogs.step(
        "failed jobs",
        lambda: ruby(f"exit 1 if Sidekiq::RetrySet.new.count != {JOBS}; Sidekiq::RetrySet.new.clear"),
        lambda: not client.exists("retry"),
    )
    backlogs.fill_sorted_set("dead", dead, LONG_AGO)
    backlogs.step("old dead jobs", lambda: ruby(BURY), lambda: client.zcard("dead") == 1)
    backlogs.fill_sorted_set("dead", dead, time.time())
    backlogs.step("too many dead jobs", lambda: ruby(BURY), lambda: client.zcard("dead") == KEPT)
