"""Celery with a backlog.

A purge deletes a whole list, and the last task of a chord reads the results of all others with one command.
Workers restore unacknowledged tasks one by one, each with a block that watches the hash of all of them.
"""

from celery import Celery, states
from celery.app.task import Context

import backlogs
import harness
from backlogs import JOBS, client

app = Celery("backlog", broker=harness.url(0), backend=harness.url(0))
QUEUE = "celery"
LONG_AGO = 1


@app.task
def work(_argument: object) -> None:
    pass


def restore(message: str) -> None:
    tags = [f"tag-{job}" for job in range(JOBS)]
    backlogs.fill_hash("unacked", dict.fromkeys(tags, f'[{message}, "", "{QUEUE}"]'))
    backlogs.fill_sorted_set("unacked_index", tags, LONG_AGO)
    with app.connection_for_write() as connection:
        qos = connection.default_channel.qos
        backlogs.step(
            "unacknowledged jobs", lambda: qos.restore_visible(num=JOBS), lambda: client.llen(QUEUE) == JOBS
        )


def finish_chord() -> None:
    backend = app.backend
    results = (backend.encode([1, f"{job:036}", states.SUCCESS, job]) for job in range(JOBS - 1))
    backlogs.fill_sorted_set(backend.get_key_for_group("group", ".j").decode(), results, LONG_AGO)
    backend.set_chord_size("group", JOBS)
    last = Context(id="last", group="group", group_index=JOBS, chord=work.s())
    backlogs.step(
        "end of a chord",
        lambda: backend.on_chord_part_return(last, states.SUCCESS, JOBS),
        lambda: client.llen(QUEUE) == 1,
    )


def check() -> None:
    work.delay(0)
    message = client.lpop(QUEUE)
    restore(message)
    backlogs.step("purge", app.control.purge, lambda: not client.exists(QUEUE))
    finish_chord()
