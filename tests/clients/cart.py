"""Six writers and three followers of one cart, for `run.py`. The writers stop when stdin is closed.

Each line of the output is a kind of report and its items. Half of the writers are asynchronous.
"""

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Iterable
from itertools import count

import anser

WRITERS = 6
PAUSE_S = 0.3
GROUP = sys.argv[1]
KEY = f"{{{GROUP}}}cart"
ITEMS = anser.Codec[set[str]](
    lambda items: json.dumps(list(items)).encode(), lambda text: set(json.loads(text))
)
URLS = list(anser.read_profile().urls)


def report(kind: str, items: Iterable[str] | None) -> None:
    print(json.dumps([kind, list(items or ())]), flush=True)


async def write(writer: int, stop: asyncio.Task[str]) -> None:
    first = writer % len(URLS)
    cluster = anser.Cluster(URLS[first:] + URLS[:first])
    async with anser.AsyncClient(cluster) as db:
        with anser.Client(cluster) as blocking_db:
            carts = db.keyspace("carts", ITEMS, resolve=set.union)
            blocking_carts = blocking_db.keyspace("carts", ITEMS, resolve=set.union)
            for number in count():
                if stop.done():
                    return
                item = f"{writer}-{number}"

                def add(cart: set[str] | None, item: str = item) -> set[str]:
                    return (cart or set()) | {item}

                try:
                    if writer % 2:
                        await carts.update(KEY, add)
                    else:
                        await asyncio.to_thread(blocking_carts.update, KEY, add)
                    report("added", [item])
                except anser.Unavailable:
                    report("failed", [item])
                except anser.UnknownOutcome:
                    pass
                await asyncio.sleep(PAUSE_S)


async def follow(kind: str, entries: AsyncIterator[anser.Entry[set[str]]]) -> None:
    async for entry in entries:
        if entry.key == KEY:
            report(kind, entry.value)


async def main() -> None:
    stop = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    async with anser.AsyncClient(anser.Cluster(URLS), retry_for=180) as db, asyncio.TaskGroup() as tasks:
        carts = db.keyspace("carts", ITEMS, resolve=set.union, consistency="quorum")
        tasks.create_task(follow("watch", carts.watch(KEY)))
        tasks.create_task(follow("range", carts.watch_range(GROUP)))
        tasks.create_task(follow("feed", (entry async for batch in carts.feed() for entry in batch.changes)))
        await asyncio.gather(*(write(writer, stop) for writer in range(WRITERS)))
        report("stopped", [])


asyncio.run(main())
