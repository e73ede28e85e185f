"""Follows the server-sent events of a watch from node to node.

Invariant: the reports add up to the current state, also if keys were removed between two connections.
"""

import json
from collections.abc import Callable

from .effects import Emit, Pause, Receive, Stream
from .errors import Unavailable, from_problem
from .retries import Call, Nodes
from .values import Document, Entry, T

# An idle stream has a comment at least this often.
SILENCE_MAX_S = 15.0
RECONNECT_PAUSE_S = 0.25


def follow(nodes: Nodes, call: Call, parse: Callable[[Document], Entry[T]]) -> Stream[Entry[T]]:
    """Runs until it is closed, or until no node accepts the watch."""
    # The reported keys that exist.
    known: set[str] = set()
    while True:
        reply = yield from nodes.send(call)
        unconfirmed = set(known)
        pending = bytearray()
        is_serving = True
        while is_serving and isinstance(chunk := (yield Receive()), bytes) and chunk:
            for name, event in _take_events(pending, chunk):
                if name == "problem":
                    error = from_problem(event, is_write=False)
                    if not isinstance(error, Unavailable):
                        raise error
                    is_serving = False
                elif name == "listed":
                    known -= unconfirmed
                    for key in sorted(unconfirmed):
                        yield Emit(parse({"key": key}))
                elif name == "message":
                    entry = parse(event)
                    unconfirmed.discard(entry.key)
                    if entry.found:
                        known.add(entry.key)
                    else:
                        known.discard(entry.key)
                    yield Emit(entry)
        nodes.avoid(reply.url)
        yield Pause(RECONNECT_PAUSE_S)


def _take_events(pending: bytearray, chunk: bytes) -> list[tuple[str, Document]]:
    """Appends a chunk, and removes the complete events. Returns the names and data of those with data."""
    pending += chunk
    # Otherwise each chunk of a large event would search all earlier ones.
    if b"\n" not in chunk:
        return []
    *blocks, rest = pending.split(b"\n\n")
    pending[:] = rest
    events = []
    for block in blocks:
        lines = (line.partition(":") for line in block.decode().split("\n"))
        fields = {name: value.strip() for name, _, value in lines}
        if "data" in fields:
            events.append((fields.get("event", "message"), json.loads(fields["data"])))
    return events
