"""Huey with a backlog. One script removes all due tasks from the schedule, and returns their only copies."""

from huey import RedisHuey

import backlogs
import harness
from backlogs import JOBS

huey = RedisHuey(url=harness.url(0))
LONG_AGO = 1


@huey.task()
def work(_job: int) -> None:
    pass


def check() -> None:
    tasks = (huey.serialize_task(work.s(job)) for job in range(JOBS))
    backlogs.fill_sorted_set(huey.storage.schedule_key, tasks, LONG_AGO)
    due: list[object] = []
    backlogs.step("due jobs", lambda: due.extend(huey.read_schedule()), lambda: huey.scheduled_count() == 0)
    assert len(due) == JOBS, "the reply was lost"
