"""Failover and retries.

Invariant: once an attempt of a write has an unknown outcome, no later error reports the write as failed,
except a failed condition. A repeat carries the time of that attempt, so that a linearizable key evaluates at
most one of them.
"""

import math
import random
import time
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from urllib.parse import urlencode

import httpx

from .effects import AwaitTurn, FirstAttempt, Pause, Queue, Send, SlicedBody, Steps
from .errors import (
    TYPE_PREFIX,
    AnserError,
    ConditionFailed,
    Failed,
    Unavailable,
    UnknownOutcome,
    from_foreign_status,
    from_problem,
)
from .profiles import Cluster

TIMEOUT_DEFAULT_S = 2.0
RETRY_FOR_DEFAULT_S = 15.0
# The wait for a reply that may hold the only copy of a value, unless the application has set a timeout.
HANDOVER_WAIT_S = 300.0
# Further requests of a `Queue` wait for their turn. Each needs a connection, and hundreds of handshakes at
# once would all time out.
REQUESTS_MAX = 64
# A waiting request fails unsent once no node has answered other requests for this long, and for `retry_for`.
QUEUE_OUTAGE_MIN_S = 15.0
CONNECT_WITHIN_S = 2.0
# A node that has not replied this long after its own time limit counts as stalled.
REPLY_MARGIN_S = 2.0
UPLOAD_S_PER_BYTE = 0.25 / 2**20
AVOID_FAILED_NODE_S = 30.0
# A node may wait for a feed's replica long after that has returned. So many such waits do not count.
EXCUSED_WAITS_MAX = 3
# So many refusals of a write's time do not count as failures. They correct the estimate of the nodes' clock.
CLOCK_CORRECTIONS_MAX = 3
PAUSE_FIRST_S = 0.02
PAUSE_DOUBLINGS_MAX = 6
# Idle connections expire long before the node closes them.
KEEP_ALIVE_S = 5.0
# Each watch holds a connection.
POOL_LIMITS = httpx.Limits(
    max_connections=1024, max_keepalive_connections=None, keepalive_expiry=KEEP_ALIVE_S
)
NOT_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)


@dataclass(frozen=True)
class Call:
    """A request, for any node."""

    method: str
    path: str
    parameters: Mapping[str, object] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes = b""
    is_write: bool = False
    # Whether an idempotency key protects the repeat of the write.
    is_repeatable: bool = True
    # Whether the reply may hold the only copy of a value that the write removes.
    hands_over_data: bool = False
    is_stream: bool = False
    # How long the route may be silent beyond the time limit of one read or write.
    extra_s: float = 0
    # The node's default, if that is longer than the client's.
    timeout_min_s: float = 0
    # Finds a failure of the whole request in the body of a successful response.
    find_error: Callable[[bytes], AnserError | None] = lambda _body: None


@dataclass(frozen=True)
class Reply:
    response: httpx.Response
    url: str
    # The error of an earlier attempt, which may have been applied.
    doubt: UnknownOutcome | None


class Nodes:
    """Sends calls to the first node that has not failed recently."""

    def __init__(self, cluster: Cluster, timeout_s: float | None, retry_for_s: float) -> None:
        self._failed_at = {url.rstrip("/").removesuffix("/v1"): -math.inf for url in cluster.urls}
        # When each node has last left a request without an answer.
        self._silent_at = dict(self._failed_at)
        self._headers = cluster.headers()
        self._timeout_s = TIMEOUT_DEFAULT_S if timeout_s is None else timeout_s
        self._has_own_timeout = timeout_s is not None
        self._retry_for_s = retry_for_s
        self._clock_offset_ms = 0
        # When an attempt has last had a final answer.
        self._served_at = -math.inf
        self.is_closed = False

    def avoid(self, url: str) -> None:
        self._failed_at[url] = time.monotonic()

    def is_exhausted(self, failures: int, since: float) -> bool:
        """Whether to give up. Every node gets one attempt, however long the others have taken."""
        return failures >= len(self._failed_at) and time.monotonic() >= since + self._retry_for_s

    def send(self, call: Call) -> Steps[Reply]:
        """Returns a successful response, or that of a missing key."""
        headers = {**self._headers, **call.headers}
        may_repeat = call.is_write and call.is_repeatable
        if may_repeat:
            headers["Idempotency-Key"] = str(uuid.uuid4())
        first_started = time.monotonic()
        first_attempt = None
        doubt = None
        untried = list(self._failed_at)
        failures = 0
        excused_waits = 0
        clock_corrections = 0
        while True:
            # A stream may stay idle, so it needs no turn.
            if not call.is_stream:
                first_started += yield from self._await_turn(call, doubt)
            started = time.monotonic()
            if self.is_closed:
                raise doubt or Failed("the client is closed")
            url = min(untried, key=self._recent_failure)
            if may_repeat and doubt is None:
                first_attempt = FirstAttempt(self._clock_offset_ms)
            outcome = yield self._attempt(url, call, headers, first_attempt)
            error = _error_of(outcome, url, call)
            if isinstance(outcome, Exception):
                self._silent_at[url] = time.monotonic()
            elif not isinstance(error, Unavailable | UnknownOutcome):
                self._served_at = time.monotonic()
            if error is None:
                return Reply(outcome, url, doubt)
            if isinstance(error, ConditionFailed) or error.is_forgotten:
                raise error
            if not isinstance(error, Unavailable | UnknownOutcome):
                raise doubt or error
            if first_attempt and error.arrived_at_ms is not None:
                self._clock_offset_ms = error.arrived_at_ms - first_attempt.left_at_ms
                clock_corrections += 1
                if doubt is None and clock_corrections <= CLOCK_CORRECTIONS_MAX:
                    continue
            untried.remove(url)
            self.avoid(url)
            if isinstance(error, UnknownOutcome) and doubt is None:
                if not call.is_repeatable:
                    raise error
                doubt = error
            failures += 1
            waited_s = time.monotonic() - started
            if 0 < call.timeout_min_s / 2 <= waited_s and excused_waits < EXCUSED_WAITS_MAX:
                excused_waits += 1
                first_started += min(waited_s, call.timeout_min_s)
            if self.is_exhausted(failures, first_started):
                raise doubt or error
            if not untried:
                yield backoff(failures // len(self._failed_at))
                untried = list(self._failed_at)

    def _await_turn(self, call: Call, doubt: UnknownOutcome | None) -> Steps[float]:
        """Returns the part of the wait in which other requests were served. It does not count as retrying."""
        queued_at = time.monotonic()
        if self._is_patient(call):
            yield AwaitTurn(Queue.HANDOVERS)
        else:
            yield AwaitTurn(Queue.ORDINARY if doubt is None else Queue.REPEATS)
        outage_start = max(queued_at, self._served_at)
        outage_s = time.monotonic() - outage_start
        # A refusal does not count, since it may concern only some keys.
        are_all_silent = min(self._silent_at.values()) > outage_start
        if are_all_silent and outage_s >= max(self._retry_for_s, QUEUE_OUTAGE_MIN_S):
            raise doubt or Unavailable(f"no node has served the earlier requests for {outage_s:.0f} s")
        return outage_start - queued_at

    def _is_patient(self, call: Call) -> bool:
        return call.hands_over_data and not self._has_own_timeout

    def _recent_failure(self, url: str) -> float:
        """When a node has last failed, or -inf if that is long ago."""
        failed_at = self._failed_at[url]
        return failed_at if time.monotonic() < failed_at + AVOID_FAILED_NODE_S else -math.inf

    def _attempt(self, url: str, call: Call, headers: Mapping[str, str], first: FirstAttempt | None) -> Send:
        timeout_s = max(self._timeout_s, call.timeout_min_s) + len(call.body) * UPLOAD_S_PER_BYTE
        parameters = {name: value for name, value in call.parameters.items() if value is not None}
        limits = httpx.Timeout(timeout_s + call.extra_s + REPLY_MARGIN_S, connect=CONNECT_WITHIN_S)
        if self._is_patient(call):
            # Without `timeout`, the node asks for the outcome for as long as the connection is open.
            limits.read = HANDOVER_WAIT_S
        else:
            parameters["timeout"] = duration(timeout_s)
        if first is not None:
            parameters["attempt"] = "first" if first.sent_at_ms is None else "repeat"
        query = urlencode(parameters, errors="surrogateescape")
        request = httpx.Request(
            call.method,
            f"{url}/v1/{call.path}?{query}",
            headers=headers,
            content=call.body,
            extensions={"timeout": limits.as_dict()},
        )
        request.stream = SlicedBody(call.body)
        return Send(request, call.is_stream, first)


def backoff(failures: int) -> Pause:
    return Pause(PAUSE_FIRST_S * 2 ** min(failures, PAUSE_DOUBLINGS_MAX) * random.uniform(0.5, 1))


def duration(seconds: float) -> str:
    return f"{math.ceil(seconds * 1000)}ms"


def _error_of(outcome: httpx.Response | Exception, url: str, call: Call) -> AnserError | None:
    if isinstance(outcome, Exception):
        if call.is_write and not isinstance(outcome, NOT_SENT):
            return UnknownOutcome(f"{url}: {outcome!r}; the write may have been applied")
        return Unavailable(f"{url}: {outcome!r}; check the node, its `[listen] api` and the certificates")
    if outcome.status_code in (200, 300):
        return None if call.is_stream else call.find_error(outcome.content)
    try:
        problem = outcome.json()
        is_from_node = problem["type"].startswith(TYPE_PREFIX)
    except (ValueError, LookupError, TypeError, AttributeError):
        is_from_node = False
    if not is_from_node:
        return from_foreign_status(url, outcome.status_code, call.is_write)
    error = from_problem(problem, call.is_write)
    return None if error.type == "key-not-found" else error
