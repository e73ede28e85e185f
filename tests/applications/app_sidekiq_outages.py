"""Sidekiq: its poller loses no due job while the nodes that it does not connect to pause together."""

import time
from pathlib import Path

import app_sidekiq
import harness
from app_sidekiq_slow_disks import SETTINGS

JOBS = range(4000)
OUTAGES = 8
OUTAGE_S = 8
JOBS_BETWEEN_OUTAGES = 200
WITHIN_S = 600


def check():
    Path("job.rb").write_text(app_sidekiq.JOB + SETTINGS)
    app_sidekiq.schedule(JOBS, time.time() + 1)
    with app_sidekiq.server(5, 0), app_sidekiq.server(5, 0):
        for _ in range(OUTAGES):
            count = min(len(harness.completed()) + JOBS_BETWEEN_OUTAGES, len(JOBS))
            harness.wait_for("the pollers are busy", lambda count=count: len(harness.completed()) >= count)
            harness.pause([1, 2], OUTAGE_S)
        harness.wait_for(
            "all jobs are complete", lambda: len(set(harness.completed())) == len(JOBS), WITHIN_S
        )
    harness.assert_no_duplicates()
