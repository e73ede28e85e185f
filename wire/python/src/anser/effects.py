"""The I/O that an operation asks of its client. An operation is a generator, which is sent each result."""

import time
from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

import httpx

R = TypeVar("R")
# The asynchronous form of httpx does not convert the errors of TLS.
IO_ERRORS = (httpx.RequestError, OSError)


@dataclass(frozen=True)
class Send:
    """Closes the previous response. The result is the next one, or one of the `IO_ERRORS`."""

    request: httpx.Request
    # Whether the body of a successful response is left to `Receive`.
    is_stream: bool
    # The latest `time.monotonic()` at which the request may leave.
    send_by: float

    def check_deadline(self, event: str, _details: object) -> None:
        """A `trace` hook of httpx, whose own limits cover neither a DNS lookup nor the sum of the steps."""
        if event.endswith("send_request_headers.started") and time.monotonic() > self.send_by:
            raise httpx.ConnectTimeout("connecting took too long")

    async def check_deadline_async(self, event: str, details: object) -> None:
        self.check_deadline(event, details)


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


Effect = Send | Receive | Pause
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
