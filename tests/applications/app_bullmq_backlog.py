"""BullMQ with a backlog.

One script handles all jobs in `drain`, in `clean` without a limit, in the removal of finished jobs beyond a
count, and in the check for stalled jobs. It names six keys for each job that it removes, of which one exists.
The promotion of due jobs, the removal by age, `retryJobs` and `obliterate` take steps of 1,000 jobs.
"""

import time
from collections.abc import Callable

import bullmq

import backlogs
import harness
from backlogs import JOBS, client

QUEUE = "backlog"
OPTIONS = {"connection": harness.url(0)}
# The jobs that one script promotes, or removes by age.
STEP_JOBS = 1000
# A worker's default.
STALLED_INTERVAL_MS = 30_000
HOUR_MS = 3_600_000


def key(name: str) -> str:
    return f"bull:{QUEUE}:{name}"


def waiting() -> list[str]:
    return client.lrange(key("wait"), 0, -1)


def is_removed(jobs: list[str], state: str) -> bool:
    return not client.exists(key(state), key(jobs[0]), key(jobs[-1]))


def move_waiting_jobs(state: str) -> list[str]:
    """Makes the waiting jobs look as if they had finished an hour ago."""
    jobs = waiting()
    backlogs.fill_sorted_set(key(state), jobs, time.time() * 1000 - HOUR_MS)
    client.delete(key("wait"))
    return jobs


async def connect() -> bullmq.Queue:
    return bullmq.Queue(QUEUE, OPTIONS)


def add(queue: bullmq.Queue, **options: int) -> None:
    def add_all() -> None:
        for chunk in backlogs.chunks(range(JOBS)):
            jobs = [{"name": "work", "data": {"number": job}, "opts": options} for job in chunk]
            harness.resolve(queue.addBulk(jobs))

    backlogs.step("addBulk", add_all, lambda: client.llen(key("wait")) + client.zcard(key("delayed")) == JOBS)


def promote_due_jobs(queue: bullmq.Queue) -> None:
    def fetch() -> None:
        while client.exists(key("delayed")):
            harness.resolve(queue.backend.moveToActive("token", {"lockDuration": 1}))

    backlogs.step("due jobs", fetch, lambda: client.llen(key("wait")) + client.llen(key("active")) == JOBS)


def recover_stalled_jobs(queue: bullmq.Queue) -> None:
    client.lpush(key("active"), *client.rpop(key("wait"), JOBS))

    def run_check() -> None:
        """The deletion takes the place of a worker's wait for the end of the interval."""
        client.delete(key("stalled-check"))
        harness.resolve(queue.backend.moveStalledJobsToWait(1, STALLED_INTERVAL_MS))

    backlogs.step("marking of active jobs", run_check, lambda: client.scard(key("stalled")) == JOBS)
    backlogs.step("stalled jobs", run_check, lambda: client.llen(key("wait")) == JOBS)


async def work(_job: bullmq.Job, _token: str) -> None:
    pass


async def start_worker() -> bullmq.Worker:
    return bullmq.Worker(QUEUE, work, {"connection": harness.url(1)})


def remove_old_jobs(queue: bullmq.Queue) -> None:
    """A worker removes them in the script that completes its next job."""

    def complete(kept: dict[str, int]) -> Callable[[], object]:
        return lambda: harness.resolve(queue.add("work", {}, {"removeOnComplete": kept}))

    def count() -> int:
        return client.zcard(key("completed"))

    jobs = move_waiting_jobs("completed")
    worker = harness.resolve(start_worker())
    aged = min(STEP_JOBS, JOBS // 2)
    by_age = complete({"age": 60, "limit": aged})
    backlogs.step("removal by age", by_age, lambda: count() == JOBS - aged + 1, aged)
    backlogs.step("removal by count", complete({"count": 1}), lambda: count() == 1, JOBS - aged)
    harness.resolve(worker.close())
    assert not client.exists(key(jobs[0]), key(jobs[-1]), key("active"))


def check() -> None:
    queue = harness.resolve(connect())
    add(queue, delay=1)
    promote_due_jobs(queue)
    recover_stalled_jobs(queue)
    move_waiting_jobs("failed")
    retry = queue.retryJobs({"state": "failed"})
    backlogs.step("retryJobs", lambda: harness.resolve(retry), lambda: client.llen(key("wait")) == JOBS)
    remove_old_jobs(queue)

    add(queue)
    drained = waiting()
    backlogs.step("drain", lambda: harness.resolve(queue.drain()), lambda: is_removed(drained, "wait"))

    add(queue)
    failed = move_waiting_jobs("failed")
    clean = queue.clean(0, 0, "failed")
    backlogs.step("clean", lambda: harness.resolve(clean), lambda: is_removed(failed, "failed"))

    add(queue)
    last = waiting()
    backlogs.step("obliterate", lambda: harness.resolve(queue.obliterate()), lambda: is_removed(last, "meta"))
