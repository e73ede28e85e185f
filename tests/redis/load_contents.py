"""Fills the sources of `anser load`, and compares their keys with the copies."""

from collections.abc import Iterable
from itertools import islice

from resp import Command, Connection, Reply

EXPIRY_TOLERANCE_MS = 2000


def fill(source: Connection, commands: Iterable[Command]) -> None:
    unsent = iter(commands)
    while batch := list(islice(unsent, 1000)):
        assert not any(reply.is_error for reply in source.pipeline(batch))


def properties(reply: Reply, *names: str) -> list[Reply]:
    found = dict(zip((item.text.decode() for item in reply.items[::2]), reply.items[1::2], strict=True))
    return [found[name] for name in names]


def stream_contents(server: Connection, key: bytes) -> list[object]:
    """All that Redis 6.2 reports of a stream, except for idle times."""
    parts: list[object] = [properties(server.call("XINFO", "STREAM", key), "length", "last-generated-id")]
    start = b"-"
    while page := server.call("XRANGE", key, start, "+", "COUNT", "1000").items:
        parts.append(page)
        start = b"(" + page[-1].items[0].text
    for group in server.call("XINFO", "GROUPS", key).items:
        name, position = properties(group, "name", "last-delivered-id")
        parts += [name, position]
        for consumer in server.call("XINFO", "CONSUMERS", key, name.text).items:
            parts.append(properties(consumer, "name", "pending"))
        for pending in server.call("XPENDING", key, name.text, "-", "+", "10000").items:
            entry, owner, _idle, deliveries = pending.items
            parts.append([entry, owner, deliveries])
    return parts


def contents(server: Connection, key: bytes) -> object:
    """A key's type and value, read without the code under test."""
    kind = server.call("TYPE", key).text
    if kind == b"stream":
        return kind, stream_contents(server, key)
    if kind == b"list":
        length = int(server.call("LLEN", key).text)
        step = 1000 if length > 1000 else 4
        starts = range(0, length, step)
        return kind, [server.call("LRANGE", key, str(start), str(start + step - 1)) for start in starts]
    scan = {b"hash": "HSCAN", b"set": "SSCAN", b"zset": "ZSCAN"}.get(kind)
    if not scan:
        return kind, server.call("GET", key)
    strings: list[bytes] = []
    cursor = None
    while cursor != b"0":
        following, page = server.call(scan, key, cursor or "0", "COUNT", "1000").items
        cursor = following.text
        strings += [item.text for item in page.items]
    if kind == b"set":
        return kind, set(strings)
    pairs = zip(strings[::2], strings[1::2], strict=True)
    return kind, {name: float(text) if kind == b"zset" else text for name, text in pairs}


def compare(source: Connection, copy: Connection, keys: Iterable[bytes]) -> None:
    for key in keys:
        assert contents(source, key) == contents(copy, key), key
        expiry = source.call("PEXPIRETIME", key)
        if expiry.is_error:
            difference = int(source.call("PTTL", key).text) - int(copy.call("PTTL", key).text)
            assert abs(difference) < EXPIRY_TOLERANCE_MS, key
        else:
            assert expiry == copy.call("PEXPIRETIME", key), key
