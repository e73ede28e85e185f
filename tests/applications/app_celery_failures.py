"""Celery loses none of 10,000 tasks while the nodes that it does not connect to are killed in turn."""

import time
from concurrent.futures import ThreadPoolExecutor

import harness
import queues
from app_celery import app, pool, square

TASKS = len(queues.BACKLOG)
WITHIN_S = 900
KILL_PAUSE_S = 3


def check():
    kills = 0
    done = 0
    started = progressed = time.monotonic()
    with queues.workers(lambda count, _: pool(count, node=0)), ThreadPoolExecutor() as producer:
        ids = producer.submit(lambda: queues.produce(lambda job: square.delay(job).id, queues.BACKLOG))
        while done < TASKS and time.monotonic() < min(started + WITHIN_S, progressed + queues.STALL_S):
            harness.kill_and_await(1 + kills % 2)
            kills += 1
            time.sleep(KILL_PAUSE_S)
            if len(set(harness.completed())) > done:
                done = len(set(harness.completed()))
                progressed = time.monotonic()
    print(f"{done} of {TASKS} tasks completed, {len(harness.completed()) - done} twice, during {kills} kills")
    results = [app.backend.get_result(task_id) for task_id in ids.result()]
    assert done == TASKS
    assert results == [number * number for number in range(TASKS)]
