"""RQ runs every job while all nodes are killed in turn, except for the pops in flight.

RQ never repeats a job whose worker lost its connection between the pop and the start. Such a job must still
be listed, and each worker of a killed node may cause only one.
"""

import redis
from rq.scheduler import RQScheduler

import queues
from app_rq import add, add_at, pool, queue


def popped() -> set[int]:
    listings = (queue.intermediate_queue, queue.started_job_registry, queue.failed_job_registry)
    return {int(job) for listing in listings for job in listing.get_job_ids()}


def check() -> None:
    scheduler = RQScheduler([queue], queue.connection)

    def outstanding() -> set[int]:
        # A scheduler ends with its connection, and the workers would take ten minutes to replace it.
        if scheduler.acquire_locks():
            scheduler.enqueue_scheduled_jobs()
        return queues.missing() - popped()

    with queues.workers(pool):
        queues.produce_during_kills(add, add_at, redis.RedisError)
        queues.wait_recovered(outstanding)
    stranded = queues.missing()
    print(f"{len(stranded)} pops were in flight")
    assert stranded <= popped()
    assert len(stranded) <= sum(queues.WORKERS_BY_NODE.get(node, 0) for node in queues.VICTIMS)
