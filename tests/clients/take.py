"""Workers that each store a value and take it with an atomic batch, for `run.py`, until stdin is closed.

Each line of the output is a kind of report and its items. Half of the workers are asynchronous.
"""

import asyncio
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import anser

WORKERS = 8
PAUSE_S = 0.1
NAME = sys.argv[1]
# One node, and no retries, so that each call is one request.
CLUSTER = anser.Cluster(list(anser.read_profile().urls)[:1])


def report(kind: str, *items: str) -> None:
    print(json.dumps([kind, items]), flush=True)


async def work(worker: int, stop: asyncio.Task[str]) -> None:
    async with anser.AsyncClient(CLUSTER, retry_for=0) as db:
        with anser.Client(CLUSTER, retry_for=0) as blocking_db:
            bank = db.keyspace("bank", anser.JSON)
            blocking_bank = blocking_db.keyspace("bank", anser.JSON)
            for number in count():
                if stop.done():
                    return
                key = f"{NAME}-{worker}-{number}"
                take: list[anser.Get | anser.Delete] = [anser.Get(key), anser.Delete(key)]
                try:
                    await bank.put(key, number)
                except (anser.Unavailable, anser.UnknownOutcome):
                    await asyncio.sleep(PAUSE_S)
                    continue
                started = time.monotonic()
                try:
                    if worker % 2:
                        entry, _ = await bank.batch(take, atomic=True)
                    else:
                        entry, _ = await asyncio.to_thread(blocking_bank.batch, take, atomic=True)
                    assert isinstance(entry, anser.Entry) and entry.value == number, entry
                    report("taken", str(time.monotonic() - started))
                except anser.Unavailable:
                    pass
                except anser.UnknownOutcome as error:
                    report("unknown", f"{key}: {error}")


async def main() -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(WORKERS + 1))
    stop = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    await asyncio.gather(*(work(worker, stop) for worker in range(WORKERS)))
    report("stopped")


asyncio.run(main())
