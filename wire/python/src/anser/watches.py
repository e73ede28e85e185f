"""Follows the server-sent events of a watch from node to node.

Invariant: the reports add up to the current state, also if keys were removed between two connections.
"""

import json
import time
from collections.abc import Callable
from dataclasses import replace

from .effects import Emit, Pause, Receive, Stream
from .errors import Unavailable, from_problem
from .retries import Call, Nodes
from .values import Document, Entry, T

# An idle stream has a comment at least this often.
SILENCE_MAX_S = 15.0
RECONNECT_PAUSE_S = 0.25


def follow(
    nodes: Nodes, call: Call, parse: Callable[[Document], Entry[T]], completing_event: str
) -> Stream[Entry[T]]:
    """Runs until it is closed, or until no node serves the watch.

    A connection has served once it has sent the `completing_event`, which completes the current state.
    """
    # The reported keys that exist.
    known: set[str] = set()
    failures = 0
    failing_since = 0.0
    while True:
        reply = yield from nodes.send(replace(call, is_stream=True, extra_s=SILENCE_MAX_S))
        unconfirmed = set(known)
        pending = bytearray()
        has_served = False
        error = None
        while error is None and isinstance(chunk := (yield Receive()), bytes) and chunk:
            for name, event in _take_events(pending, chunk):
                has_served |= name == completing_event
                if name == "problem":
                    error = from_problem(event, is_write=False)
                    if not isinstance(error, Unavailable):
                        raise error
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
        failures = 0 if has_served else failures + 1
        if failures == 1:
            failing_since = time.monotonic()
        if nodes.is_exhausted(failures, failing_since):
            raise error or Unavailable(
                f"{reply.url}: the watch keeps ending early; check the node and any proxy"
            )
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
