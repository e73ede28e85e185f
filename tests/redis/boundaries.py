"""Blocks and scripts on both sides of the gateway's real limits.

Each case writes before it meets its limit. Anser must either reply and write as Redis does, or refuse the
case and change nothing. A case states which of the two it expects.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from resp import Command, Connection, Reply

MIB = 1 << 20
KEY, OTHER = "limit:key", "limit:other"
# With these, a list has about 15 MiB and about 17 MiB.
LARGE_ITEM = b"x" * (MIB // 4)
BELOW_COMMAND_LIMIT, ABOVE_COMMAND_LIMIT = 60, 68
PAGE_ITEMS = 8


class Case(NamedTuple):
    name: str
    # One script, or the commands of a block.
    commands: Sequence[Command]
    is_refused: bool
    before: Sequence[Command] = ()


def script(source: str, *keys: str) -> Command:
    return ["EVAL", source, str(len(keys)), *keys]


def as_script(commands: Sequence[Command], key: str) -> Command:
    """A script that returns the replies and errors of the commands."""
    source = """local replies, at = {}, 1
        while ARGV[at] do
            local last = at + tonumber(ARGV[at])
            replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, last))
            at = last + 1
        end
        return replies"""
    arguments = [word for command in commands for word in (str(len(command)), *command)]
    return [*script(source, key), *arguments]


def forms(
    name: str, commands: Sequence[Command], is_refused: bool, before: Sequence[Command] = ()
) -> list[Case]:
    """The commands on `KEY` as a block, as a script that catches errors, and as that script in a block."""
    call = as_script(commands, KEY)
    return [
        Case(f"{name}, as a block", [["MULTI"], *commands, ["EXEC"]], is_refused, before),
        Case(f"{name}, as a script", [call], is_refused, before),
        Case(f"{name}, as a script in a block", in_block(call), is_refused, before),
    ]


def in_block(call: Command) -> list[Command]:
    return [["MULTI"], ["SET", OTHER, "written"], call, ["EXEC"]]


def command_cases(is_linearizable: bool) -> Iterator[Case]:
    write = ["SET", KEY, "written"]
    for length, is_refused in ((16 * MIB, False), (16 * MIB + 1, True)):
        grow = ["SETRANGE", KEY, str(length - 1), "x"]
        yield from forms(f"a string of {length} bytes", [write, grow, ["SET", KEY, "short"]], is_refused)
    for length, is_refused in ((16 << 10, False), ((16 << 10) + 1, True)):
        # A script would need a transaction for the second key.
        if is_linearizable or is_refused:
            yield from forms(f"a key of {length} bytes", [write, ["EXISTS", "k" * length]], is_refused)
    for length, is_refused in ((MIB, False), (MIB + 1, True)):
        yield from forms(
            f"a message of {length} bytes", [write, ["PUBLISH", "news", "x" * length]], is_refused
        )
    for count, is_refused in ((256, False), (257, True)):
        union = ["SUNION", *[KEY] * count]
        yield from forms(f"a union of {count} keys", [["SADD", KEY, "a"], union], is_refused)
    yield from forms("1,000 writes", [["RPUSH", KEY, str(item)] for item in range(1000)], False)
    yield from forms("an error of Redis", [write, ["LPOP", KEY], ["APPEND", KEY, "again"]], False)
    yield from forms("a string too long for Redis", [write, ["SETRANGE", KEY, str(512 * MIB), "x"]], False)
    yield from forms("a missing command", [write, ["GEOADD", OTHER, "1", "1", "a"]], True)
    push: Command = ["RPUSH", KEY, LARGE_ITEM]
    if is_linearizable:
        for count, is_refused in ((BELOW_COMMAND_LIMIT, False), (ABOVE_COMMAND_LIMIT, True)):
            drain = [["LRANGE", KEY, "0", "-1"], ["DEL", KEY]]
            yield from forms(f"a drain of {count} large items", drain, is_refused, [push] * count)
    else:
        yield from forms("a stream", [write, ["DEL", KEY], ["XADD", KEY, "1", "f", "v"], write], True)
        for count, is_refused in ((3, False), (4, True)):
            yield from forms(f"{count} large items", [["DEL", KEY], *[push] * count], is_refused, [write])


def script_cases(is_linearizable: bool) -> Iterator[Case]:
    for name, rest, is_refused in [
        ("an error", "error('late')", False),
        ("an unknown command", "redis.call('NOSUCH')", False),
        ("an unknown library", "nosuch.f()", False),
        ("a missing library", "pcall(function() return coroutine.running() end)", True),
        ("a command on all keys", "redis.pcall('DBSIZE')", True),
        ("a listing", "return redis.pcall('KEYS', KEYS[1])", not is_linearizable),
        ("7,000 results", "return select('#', unpack({}, 1, 7000))", False),
        ("7,001 results", "pcall(unpack, {}, 1, 7001)", True),
        ("8,000 results", "return (pcall(unpack, {}, 1, 8000))", False),
        ("a result of 64 tables", "local t = {} for i = 2, 64 do t = {t} end return t", False),
        ("a result of 65 tables", "local t = {} for i = 2, 65 do t = {t} end return t", True),
        ("160 MiB of memory", "pcall(string.rep, 'x', 160 * 2 ^ 20)", True),
        ("60 million instructions", "pcall(function() for i = 1, 6e7 do end end)", True),
        ("5 MiB of messages", "for i = 1, 5 do redis.pcall('PUBLISH', 'news', ('x'):rep(2 ^ 20)) end", True),
        ("a text of 70 KiB", " " * (70 << 10), True),
        ("an undeclared key", f"return redis.call('APPEND', '{OTHER}', '!')", not is_linearizable),
    ]:
        call = script(f"redis.call('SET', KEYS[1], 'written') {rest}", KEY)
        yield Case(f"a script with {name}", [call], is_refused)
        yield Case(f"a script with {name}, in a block", in_block(call), is_refused)
    yield Case("an unused empty key", [script("return redis.call('INCR', KEYS[2])", "", KEY)], False)
    for name, command, count, is_refused in (
        ("reads", "'EXISTS', 'limit:' .. i", 4097, not is_linearizable),
        ("writes", "'SET', 'limit:' .. i, 1", 32769, True),
    ):
        call = script(f"redis.call('INCR', KEYS[1]) for i = 2, {count} do redis.call({command}) end", KEY)
        yield Case(f"a script that {name} {count} keys", [call], is_refused)


def block_cases(is_linearizable: bool) -> Iterator[Case]:
    """A block runs per key beyond a limit of transactions, but not beyond a limit of one key."""
    for count in (4096, 4097):
        exists: Command = ["EXISTS", *[f"limit:{number}" for number in range(1, count)]]
        yield Case(f"a block on {count} keys", in_block(exists), False)
    for length in (7 * MIB, 9 * MIB):
        writes: list[Command] = [["SET", key, b"x" * length] for key in (KEY, OTHER)]
        yield Case(f"a block with two strings of {length} bytes", [["MULTI"], *writes, ["EXEC"]], False)
    if is_linearizable:
        yield Case("a block with a string too long", in_block(["SETRANGE", KEY, str(16 * MIB), "x"]), True)


def cases(is_linearizable: bool) -> list[Case]:
    return [*command_cases(is_linearizable), *block_cases(is_linearizable), *script_cases(is_linearizable)]


def contents(server: Connection) -> list[Reply]:
    """The values of the keys that cases write, in pieces that no limit refuses."""
    replies = []
    for key in (KEY, OTHER):
        kind = server.call("TYPE", key).text
        if kind == b"list":
            for start in range(0, int(server.call("LLEN", key).text), PAGE_ITEMS):
                replies.append(server.call("LRANGE", key, str(start), str(start + PAGE_ITEMS - 1)))
        else:
            replies.append(server.call("SMEMBERS" if kind == b"set" else "GET", key))
    return replies


def prepare(server: Connection, case: Case) -> None:
    for command in [["DEL", KEY, OTHER], *case.before]:
        reply = server.call(*command)
        if reply.is_error:
            raise RuntimeError(f"cannot prepare {case.name}: {reply}")


def check(case: Case, anser: Connection, redis: Connection) -> str | None:
    """Runs a case on both servers, and describes any wrong result."""
    prepare(anser, case)
    prepare(redis, case)
    unchanged = contents(redis)
    ours, theirs = anser.pipeline(case.commands)[-1], redis.pipeline(case.commands)[-1]
    if not case.is_refused:
        if ours != theirs:
            return f"Anser: {ours!r:.200}; Redis: {theirs!r:.200}"
        return None if contents(anser) == contents(redis) else "the values differ"
    if theirs.is_error:
        return f"Redis refuses it too: {theirs!r:.200}"
    if not ours.is_error or not ours.text.startswith((b"ERR ", b"EXECABORT ")):
        return f"Anser does not refuse it: {ours!r:.200}"
    return None if contents(anser) == unchanged else f"the refusal has had an effect: {ours!r:.200}"
