"""The I/O that an operation asks of its client. An operation is a generator, which is sent each result."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

import httpx

R = TypeVar("R")


@dataclass(frozen=True)
class Send:
    """Closes the previous response. The result is the next one, or an `httpx.RequestError`."""

    request: httpx.Request
    # Whether the body of a successful response is left to `Receive`.
    is_stream: bool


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
