"""Huey with a backlog.

One script removes all due tasks from the schedule, and returns their only copies. The results of old and
failed tasks are one hash, which is read and deleted whole. Huey does not track running tasks.
"""

from huey import RedisHuey
from huey.api import Task

import backlogs
import harness
from backlogs import JOBS, client

huey = RedisHuey(url=harness.url(0))
LONG_AGO = 1


@huey.task()
def work(_job: int) -> None:
    pass


def check() -> None:
    tasks = (huey.serialize_task(work.s(job)) for job in range(JOBS))
    backlogs.fill_sorted_set(huey.storage.schedule_key, tasks, LONG_AGO)
    due: list[Task] = []
    backlogs.step("due jobs", lambda: due.extend(huey.read_schedule()), lambda: huey.scheduled_count() == 0)
    assert len(due) == JOBS, "the reply was lost"

    results = huey.storage.result_key
    backlogs.fill_hash(results, {f"{job:036}": "x" * 200 for job in range(JOBS)})
    backlogs.step("all_results", lambda: None, lambda: len(huey.all_results()) == JOBS)
    for chunk in backlogs.chunks(due):
        client.lpush(huey.storage.queue_key, *map(huey.serialize_task, chunk))
    backlogs.step("flush", huey.flush, lambda: not client.exists(results, huey.storage.queue_key))
