"""Sidekiq: its poller loses no scheduled job while every sync takes a second or more.

The poller removes a due job, and pushes it with further commands that it never repeats. Its script
may fail without effect at the longer delay, so the jobs need only run once that has ended.
"""

import contextlib
import os
import struct
import time
from pathlib import Path

import app_sidekiq
import harness

SYNC_DELAYS_MS = [1000, 2500]
PROGRESS_DELAY_MS_MAX = 1000
JOBS_PER_DELAY = 3
DELAYED_S = 400
# The timeout is that of the manual.
SETTINGS = """
Sidekiq.configure_server { |config| config.redis = {network_timeout: 180} }
Sidekiq.options[:poll_interval_average] = 1
"""


def delay_syncs(delay_ms):
    """Sets the second field of `struct controls` in the torture test's `preload.c`."""
    with open(os.environ["TORTURE_CONTROLS"], "r+b") as controls:
        controls.seek(8)
        controls.write(struct.pack("q", delay_ms))


def check():
    Path("job.rb").write_text(app_sidekiq.JOB + SETTINGS)
    with app_sidekiq.server(3, 1), app_sidekiq.server(3, 2):
        app_sidekiq.schedule(range(1), time.time() + 1)
        harness.wait_completed(range(1))
        for turn, delay_ms in enumerate(SYNC_DELAYS_MS):
            first = 1 + turn * JOBS_PER_DELAY
            jobs = range(first, first + JOBS_PER_DELAY)
            app_sidekiq.ruby(f"push({jobs.start}...{jobs.stop}, 'at' => Time.now.to_f + 3)")
            delay_syncs(delay_ms)
            tolerated = [TimeoutError] if delay_ms > PROGRESS_DELAY_MS_MAX else []
            with contextlib.suppress(*tolerated):
                harness.wait_for(
                    "the jobs are complete",
                    lambda jobs=jobs: len(set(harness.completed())) == jobs.stop,
                    DELAYED_S,
                )
            delay_syncs(0)
            harness.wait_completed(jobs)
    harness.assert_no_duplicates()
