"""The workload that every job queue must pass: a backlog, and then delayed jobs that are due at once."""

import math
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import harness

SCALE = float(os.environ.get("JOBS_SCALE", 1))
BACKLOG = range(math.ceil(10_000 * SCALE))
DELAYED = range(BACKLOG.stop, BACKLOG.stop + math.ceil(1_000 * SCALE))
# 25 workers, in two programs.
WORKERS_BY_NODE = {1: 13, 2: 12}
PRODUCERS = 8
POLL_S = 0.2
# A queue has failed if it completes no job for this long. Some libraries recover or poll once a minute.
STALL_S = 150
# The time to schedule the delayed jobs, beyond that which as many jobs of the backlog took.
LEAD_S = 3
# Scheduling may be this many times slower than enqueueing, since the workers compete for the keys.
LEAD_FACTOR = 6
# The nodes that `produce_during_kills` kills, and the delay of its delayed jobs.
VICTIMS = [0, 1, 2] * 2
DELAY_S = 5
RECOVERY_INTERVAL_S = 2


def produce(send, jobs):
    """Calls `send` for each job, from several threads."""
    with ThreadPoolExecutor(PRODUCERS) as pool:
        return list(pool.map(send, jobs))


@contextmanager
def workers(start):
    """Runs all workers. `start(count, node)` is a context in which some of them run."""
    first, second = (start(count, node) for node, count in WORKERS_BY_NODE.items())
    with first, second:
        yield


def wait_for_count(count):
    """Waits until this many distinct jobs are complete, as long as their number grows."""
    done = 0
    while done < count:
        what = f"more than {done} of {count} jobs are complete"
        harness.wait_for(what, lambda done=done: len(set(harness.completed())) > done, STALL_S)
        done = len(set(harness.completed()))
        if done < count:
            time.sleep(POLL_S)


def exercise(enqueue, schedule, running_workers, await_due=None):
    """Checks that each job runs once, no delayed job runs early, and no command fails or is refused.

    `enqueue(jobs)` adds numbered jobs, and `schedule(jobs, due)` adds them for a Unix time. Each job must
    record its number. The workers run in the context `running_workers`. `await_due(due)` is called once all
    jobs are scheduled.
    """
    started = time.time()
    enqueue(BACKLOG)
    enqueued = time.time()
    with running_workers:
        wait_for_count(len(BACKLOG))
        drained = time.time()
        backlog_s = max(LEAD_FACTOR * (enqueued - started), drained - started)
        due = drained + LEAD_S + backlog_s * len(DELAYED) / len(BACKLOG)
        schedule(DELAYED, due)
        scheduled = time.time()
        assert scheduled < due, "the jobs were due before all were scheduled"
        if await_due:
            await_due(due)
        while len(harness.completed()) == len(BACKLOG) and time.time() < due:
            time.sleep(POLL_S)
        assert time.time() >= due, "a job ran early or twice"
        wait_for_count(len(BACKLOG) + len(DELAYED))
        print(
            f"{len(BACKLOG)} jobs enqueued in {enqueued - started:.1f} s",
            f"and run in {drained - enqueued:.1f} s;",
            f"{len(DELAYED)} delayed jobs scheduled in {scheduled - drained:.1f} s",
            f"and run in {time.time() - due:.1f} s",
        )
    assert sorted(map(int, harness.completed())) == [*BACKLOG, *DELAYED], "a job ran twice"
    assert_no_failures()


def produce_during_kills(
    add: Callable[[int], object], add_at: Callable[[int, float], object], *errors: type[Exception]
) -> None:
    """Adds all jobs, while the nodes of the producers and the running workers are killed in turn.

    A call that raises one of `errors` is repeated, so every job is enqueued at least once.
    """

    def is_added(job: int) -> bool:
        with suppress(*errors):
            if job in BACKLOG:
                add(job)
            else:
                add_at(job, time.time() + DELAY_S)
            return True
        return False

    def insist(job: int) -> None:
        harness.wait_for(f"job {job} is enqueued", lambda: is_added(job))

    # Each kill has its own share of the jobs, so that it interrupts work on a machine of any speed.
    for turn, victim in enumerate(VICTIMS):
        jobs = [*DELAYED, *BACKLOG][turn :: len(VICTIMS)]
        done = len(set(harness.completed()))
        with ThreadPoolExecutor(1) as producer:
            produced = producer.submit(produce, insist, jobs)
            wait_for_count(done + len(jobs) // 4)
            harness.kill_and_await(victim)
            produced.result()


def missing() -> set[int]:
    return {*BACKLOG, *DELAYED} - set(map(int, harness.completed()))


def wait_recovered(outstanding: Callable[[], set[int]] = missing) -> None:
    """Waits until no job is outstanding after the kills, as long as their number falls."""
    fewest = math.inf
    progressed = time.monotonic()
    while jobs := outstanding():
        if len(jobs) < fewest:
            fewest = len(jobs)
            progressed = time.monotonic()
        assert time.monotonic() < progressed + STALL_S, f"{len(jobs)} jobs never ran, such as {min(jobs)}"
        time.sleep(RECOVERY_INTERVAL_S)
    runs = harness.completed()
    print(f"{len(set(runs))} jobs ran {len(runs)} times, during {len(VICTIMS)} kills")


def assert_no_failures():
    """Asks the nodes, since libraries swallow errors. Refusals include temporary failures."""

    def total(name):
        return sum(harness.metric(node, f"anser_redis_{name}") for node in range(3))

    assert total("refusals_total") == total('refusals_total{reason="probe"}'), "a command was refused"
    assert total('errors_total{code="UNKNOWN"}') == 0, "a write had an unknown outcome"
    assert total('connections_closed_total{reason="unavailable"}') == 0, "a blocking command got no result"
    assert total("multi_fallbacks_total") == 0, "a block was atomic only per key"
