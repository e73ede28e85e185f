"""Blocks clients in stream reads and pops, and compares the replies with which another client wakes them."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import NamedTuple

import servers
from resp import Connection, Observation, Reply

KEYS = ["b:1", "b:2"]
BLOCKS_WITHIN_S = 10
GROUPS = "XGROUP CREATE b:1 g $ MKSTREAM; XGROUP CREATE b:1 h $; XGROUP CREATE b:2 g $ MKSTREAM"
READ = "XREAD BLOCK 20000 STREAMS"
ADA = "XREADGROUP GROUP g ada COUNT 1 BLOCK 20000"
ADD = "XADD b:1 5 f v"


class Wait(NamedTuple):
    """Commands are separated by semicolons. Each blocked one has its own client."""

    before: str
    blocked: str
    waking: str
    after: str = ""


WAITS = [
    Wait("", f"{READ} b:1 $; {READ} b:1 0; XREAD BLOCK 0 STREAMS b:1 4", ADD),
    Wait("XADD b:1 1 f old", f"{READ} b:2 b:1 $ $", f"MULTI; {ADD}; XADD b:1 6 f v; EXEC"),
    Wait("", f"{READ} b:1 5", f"{ADD}; XADD b:1 6 f v"),
    Wait("XADD b:1 1 f old", f"{READ} b:1 $", f"DEL b:1; {ADD}"),
    Wait("", f"{READ} b:1 $", f"MULTI; {ADD}; XDEL b:1 5; EXEC; XADD b:1 6 f v"),
    Wait("XADD b:2 1 f v", f"{READ} b:1 $", "RENAME b:2 b:1"),
    Wait("", f"{READ} b:1 $", "EVAL return(redis.call('XADD',KEYS[1],5,'f','v')) 1 b:1"),
    Wait(GROUPS, f"{ADA} STREAMS b:2 b:1 > >", ADD, "XPENDING b:1 g; XPENDING b:2 g"),
    Wait(GROUPS, f"{ADA} NOACK STREAMS b:1 >", ADD, "XINFO GROUPS b:1"),
    Wait(GROUPS, f"{ADA} STREAMS b:1 >; XREADGROUP GROUP h bob BLOCK 0 STREAMS b:1 >; {READ} b:1 $", ADD),
    Wait(GROUPS, f"{ADA} STREAMS b:1 >; {ADA} STREAMS b:1 >", f"{ADD}; XADD b:1 6 f v", "XPENDING b:1 g"),
    Wait(GROUPS, f"{ADA} STREAMS b:1 >", "XGROUP DESTROY b:1 g"),
    Wait(GROUPS, f"{ADA} STREAMS b:1 >", "DEL b:1"),
    Wait(GROUPS, f"{ADA} STREAMS b:1 >", "SET b:1 text"),
    Wait("", "BLPOP b:1 b:2 20", "MULTI; RPUSH b:2 low; RPUSH b:1 high; EXEC", "LRANGE b:2 0 -1"),
]


def commands(text: str) -> list[list[str]]:
    return [line.split() for line in text.split(";") if line]


def wait_blocked(server: Connection, count: int) -> None:
    line = b"blocked_clients:%d" % count
    servers.wait_for(
        f"{count} clients are blocked",
        lambda: line in server.call("INFO", "clients").text.split(),
        BLOCKS_WITHIN_S,
    )


def replies(wait: Wait, writer: Connection, connect: Callable[[], Connection]) -> Reply:
    for command in [["DEL", *KEYS], *commands(wait.before)]:
        writer.require(*command)
    with ExitStack() as cleanup:
        observer = cleanup.enter_context(closing(connect()))
        wait_blocked(observer, 0)
        clients = []
        for command in commands(wait.blocked):
            clients.append(cleanup.enter_context(closing(connect())))
            clients[-1].send([command])
            wait_blocked(observer, len(clients))
        found = [writer.call(*command) for command in commands(wait.waking)]
        found += [client.read() for client in clients]
    found += [writer.call(*command) for command in [*commands(wait.after), ["DEL", *KEYS]]]
    return Reply("*", items=tuple(found))


def compare(
    anser: Connection,
    redis: Connection,
    to_anser: Callable[[], Connection],
    to_redis: Callable[[], Connection],
) -> Iterator[Observation]:
    """The functions connect the blocked clients."""
    for wait in WAITS:
        label = [*wait.blocked.split(), f"(woken by {wait.waking})"]
        yield label, replies(wait, anser, to_anser), replies(wait, redis, to_redis)
