"""Dramatiq with a backlog.

A worker holds all delayed messages of its queue. One script requeues them all when the worker stops, or once
it is dead, with a lookup and a push for each. That script also removes all expired dead letters.
"""

from dramatiq import Message
from dramatiq.brokers.redis import MAINTENANCE_SCALE, RedisBroker

import backlogs
import harness
from backlogs import JOBS, client

QUEUE = "default"
LIST = f"dramatiq:{QUEUE}"
IDS = [f"{number:036}" for number in range(JOBS)]
LONG_AGO = 1
# A dead letter has its traceback.
TRACEBACK = "x" * 1000

# Each of its calls also runs the maintenance.
broker = RedisBroker(url=harness.url(0), maintenance_chance=MAINTENANCE_SCALE)


def messages(**options: str) -> dict[str, bytes]:
    message = Message(QUEUE, "work", (), {}, options)
    return {job: message.copy(options={"redis_message_id": job}).encode() for job in IDS}


def hold(worker: str) -> None:
    client.delete(LIST)
    for chunk in backlogs.chunks(IDS):
        client.sadd(f"dramatiq:__acks__.{worker}.{QUEUE}", *chunk)


def check() -> None:
    backlogs.fill_hash(f"{LIST}.msgs", messages())
    hold("dead")
    client.zadd("dramatiq:__heartbeats__", {"dead": LONG_AGO})
    backlogs.step("jobs of a dead worker", lambda: broker.do_qsize(QUEUE), lambda: client.llen(LIST) == JOBS)

    hold(broker.broker_id)
    backlogs.step("requeue", lambda: broker.do_requeue(QUEUE, *IDS), lambda: client.llen(LIST) == JOBS)

    letters = [f"{LIST}.XQ", f"{LIST}.XQ.msgs"]
    backlogs.fill_sorted_set(letters[0], IDS, LONG_AGO)
    backlogs.fill_hash(letters[1], messages(traceback=TRACEBACK))
    backlogs.step("old dead letters", lambda: broker.do_qsize(QUEUE), lambda: not client.exists(*letters))
    backlogs.step("flush", lambda: broker.flush(QUEUE), lambda: not client.exists(LIST, f"{LIST}.msgs"))
