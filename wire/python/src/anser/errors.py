"""The errors of requests. A write that raises has either `Failed`, or an `UnknownOutcome`."""

from collections.abc import Mapping
from typing import Any

TYPE_PREFIX = "urn:anser:problem:"


class AnserError(Exception):
    """A request did not succeed. The attributes are `None` unless a response has supplied them."""

    def __init__(self, message: str, problem: Mapping[str, Any] | None = None) -> None:
        super().__init__(message)
        problem = problem or {}
        self.status: int | None = problem.get("status")
        # The cause, such as `unknown-keyspace`.
        self.type: str | None = problem.get("type", "").removeprefix(TYPE_PREFIX) or None
        # The key's current revision, after a failed condition.
        self.revision: str | None = problem.get("revision")
        # The position of the operation that has failed a whole batch.
        self.operation: int | None = problem.get("operation")
        # The node's Unix time, if it has refused the time of the request.
        self.arrived_at_ms: int | None = problem.get("arrived_at_ms")
        # Whether the key has forgotten the write's time, so that no further repeat can learn its outcome.
        self.is_forgotten: bool = problem.get("forgotten", False)


class Failed(AnserError):
    """The request had no effect, and never will."""


class Unavailable(Failed):
    """No node could serve the request. It is safe to repeat later."""


class ConditionFailed(Failed):
    """The key does not have the required revision."""


class Conflict(Failed):
    """The key has siblings, and its keyspace handle has no resolver."""


class UnknownOutcome(AnserError):
    """The write may have been applied, or may still be."""


def from_problem(problem: Mapping[str, Any], is_write: bool) -> AnserError:
    """Classifies an error that a node has reported."""
    status = problem["status"]
    message = problem.get("detail", f"HTTP status {status}")
    if status == 504 and is_write:
        return UnknownOutcome(message, problem)
    if status in (408, 503, 504):
        return Unavailable(message, problem)
    if status == 412:
        return ConditionFailed(message, problem)
    return Failed(message, problem)


def from_foreign_status(url: str, status: int, is_write: bool) -> AnserError:
    """Classifies the error of a proxy. It may have forwarded the request, even if the status is 503."""
    message = f"{url}: HTTP status {status}; check that this address leads to a node's HTTP API"
    problem = {"status": status}
    if status >= 500 and is_write:
        return UnknownOutcome(f"{message}; the write may have been applied", problem)
    if status >= 500 or status in (408, 429):
        return Unavailable(message, problem)
    return Failed(message, problem)
