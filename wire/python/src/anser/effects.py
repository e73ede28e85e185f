"""The I/O that an operation asks of its client. An operation is a generator, which is sent each result."""

import time
from collections.abc import AsyncIterator, Generator, Iterator
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Generic, TypeVar

import httpx

R = TypeVar("R")
# The asynchronous form of httpx does not convert the errors of TLS.
IO_ERRORS = (httpx.RequestError, OSError)
SLICE_BYTES = 64 * 1024


class SlicedBody(httpx.SyncByteStream, httpx.AsyncByteStream):
    """The time limit of a write applies to each slice, so a slow upload does not count as silence."""

    def __init__(self, body: bytes) -> None:
        self._body = body

    def __iter__(self) -> Iterator[bytes]:
        for start in range(0, len(self._body), SLICE_BYTES):
            yield self._body[start : start + SLICE_BYTES]

    async def __aiter__(self) -> AsyncIterator[bytes]:
        for piece in self:
            yield piece


@dataclass
class FirstAttempt:
    """The time that all attempts of a write carry."""

    # The estimate of how far the nodes' clock is ahead of this machine's.
    clock_offset_ms: int
    # The Unix time by that estimate, once the attempt has left.
    sent_at_ms: int | None = None
    # This machine's Unix time at which this attempt or its latest repeat has left.
    left_at_ms: int = 0

    def stamp(self) -> int:
        self.left_at_ms = time.time_ns() // 1_000_000
        if self.sent_at_ms is None:
            self.sent_at_ms = self.left_at_ms + self.clock_offset_ms
        return self.sent_at_ms


@dataclass(frozen=True)
class Send:
    """Closes the previous response. The result is the next one, or one of the `IO_ERRORS`."""

    request: httpx.Request
    # Whether the body of a successful response is left to `Receive`.
    is_stream: bool
    # Set for a write that may be repeated.
    first_attempt: FirstAttempt | None

    def trace(self, event: str, details: dict[str, Any]) -> None:
        """A hook of httpx, which dates the request once its connection is open."""
        if self.first_attempt is not None and event.endswith("send_request_headers.started"):
            sent_at_ms = self.first_attempt.stamp()
            details["request"].headers.append((b"Anser-First-Sent-At-Ms", str(sent_at_ms).encode()))

    async def trace_async(self, event: str, details: dict[str, Any]) -> None:
        self.trace(event, details)


class Queue(Enum):
    """The kinds of request that take turns among themselves."""

    ORDINARY = auto()
    # A key soon forgets a result, so a repeat must not wait behind a burst.
    REPEATS = auto()
    # Such a request can take minutes.
    HANDOVERS = auto()


@dataclass(frozen=True)
class AwaitTurn:
    """Waits until the client has room for one more request. The turn ends with the next `Send`."""

    queue: Queue


@dataclass(frozen=True)
class Receive:
    """The result is the next bytes of the response, which are empty at its end, or an error."""


@dataclass(frozen=True)
class Pause:
    seconds: float


@dataclass(frozen=True)
class Emit(Generic[R]):
    """Passes an item to the application."""

    item: R


Effect = AwaitTurn | Send | Receive | Pause
# An operation with one result, and one with many.
Steps = Generator[Effect, Any, R]
Stream = Generator[Effect | Emit[R], Any, None]


def emit_result(steps: Steps[R]) -> Stream[R]:
    result = yield from steps
    yield Emit(result)


def advance(steps: Stream[R], result: object) -> Effect | Emit[R] | None:
    """Passes on the result of the previous effect. Returns the next one, or `None` at the end."""
    try:
        return steps.send(result)
    except StopIteration:
        return None
