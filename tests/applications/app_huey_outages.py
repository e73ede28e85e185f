"""With its default timeouts, Huey's scheduler loses no task that becomes due as the majority pauses."""

import time
from datetime import UTC, datetime

import app_huey
import harness

JOBS_PER_OUTAGE = 10
# Each ends after the scheduler has given up its script, and the first ones while that script still waits.
OUTAGES_S = [6.2, 7, 12]
DELAY_S = 6


def check() -> None:
    with app_huey.consumer(2, 0):
        for number, outage_s in enumerate(OUTAGES_S):
            jobs = range(number * JOBS_PER_OUTAGE, (number + 1) * JOBS_PER_OUTAGE)
            due = time.time() + DELAY_S
            for job in jobs:
                app_huey.square.schedule((job,), eta=datetime.fromtimestamp(due, UTC))
            harness.wait_for(
                "the tasks are in the schedule",
                lambda end=jobs.stop: app_huey.huey.scheduled_count() + len(harness.completed()) == end,
            )
            time.sleep(max(0, due - time.time()))
            harness.pause([1, 2], outage_s)
            harness.wait_completed(jobs)
    harness.assert_no_duplicates()
