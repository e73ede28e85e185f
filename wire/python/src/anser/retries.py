"""Failover and retries.

Invariant: once an attempt of a write has an unknown outcome, no later error reports the write as failed.
"""

import math
import random
import time
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import urlencode

import httpx

from .effects import Pause, Send, Steps
from .errors import AnserError, Unavailable, UnknownOutcome, from_problem
from .profiles import Cluster

TIMEOUT_DEFAULT_S = 2.0
RETRY_FOR_DEFAULT_S = 15.0
# A node recognizes the repeat of a linearizable write for 10 s. The rest is for the repeat's way there.
REPEAT_WITHIN_S = 8.0
CONNECT_WITHIN_S = 2.0
# A node that has not replied this long after its own time limit counts as stalled.
REPLY_MARGIN_S = 2.0
UPLOAD_S_PER_BYTE = 0.25 / 2**20
AVOID_FAILED_NODE_S = 30.0
PAUSE_FIRST_S = 0.02
PAUSE_DOUBLINGS_MAX = 6
# Each watch holds a connection. Idle ones expire long before the node closes them.
POOL_LIMITS = httpx.Limits(max_connections=1024, max_keepalive_connections=64, keepalive_expiry=5)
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
    # Whether the route accepts an idempotency key.
    is_repeatable: bool = True
    is_stream: bool = False
    # How long the route may be silent beyond the time limit of one read or write.
    extra_s: float = 0
    # The node's default, if that is longer than the client's.
    timeout_min_s: float = 0


@dataclass(frozen=True)
class Reply:
    response: httpx.Response
    url: str
    # The error of an earlier attempt, which may have been applied.
    doubt: UnknownOutcome | None


class Nodes:
    """Sends calls to the first node that has not failed recently."""

    def __init__(self, cluster: Cluster, timeout_s: float, retry_for_s: float) -> None:
        self._failed_at = {url.rstrip("/").removesuffix("/v1"): -math.inf for url in cluster.urls}
        self._headers = cluster.headers()
        self._timeout_s = timeout_s
        self._retry_for_s = retry_for_s

    def avoid(self, url: str) -> None:
        self._failed_at[url] = time.monotonic()

    def send(self, call: Call) -> Steps[Reply]:
        """Returns a successful response, or that of a missing key."""
        headers = {**self._headers, **call.headers}
        if call.is_write and call.is_repeatable:
            headers["Idempotency-Key"] = str(uuid.uuid4())
        retry_until = time.monotonic() + self._retry_for_s
        repeat_until = math.inf
        doubt = None
        attempts = 0
        while True:
            attempts += 1
            started = time.monotonic()
            url = self._choose()
            outcome = yield Send(self._request(url, call, headers), call.is_stream)
            error = _error_of(outcome, url, call.is_write)
            if error is None:
                return Reply(outcome, url, doubt)
            if not isinstance(error, Unavailable | UnknownOutcome):
                break
            self.avoid(url)
            if isinstance(error, UnknownOutcome) and doubt is None:
                doubt = error
                repeat_until = started + REPEAT_WITHIN_S if call.is_repeatable else -math.inf
            # Every node gets one attempt, however long the others have taken.
            rounds, tried = divmod(attempts, len(self._failed_at))
            if rounds > 0 and time.monotonic() >= retry_until:
                break
            if tried == 0:
                yield backoff(rounds)
            if time.monotonic() >= repeat_until:
                break
        raise doubt or error

    def _choose(self) -> str:
        forgotten = time.monotonic() - AVOID_FAILED_NODE_S
        return min(self._failed_at, key=lambda url: max(self._failed_at[url], forgotten))

    def _request(self, url: str, call: Call, headers: Mapping[str, str]) -> httpx.Request:
        timeout_s = max(self._timeout_s, call.timeout_min_s) + len(call.body) * UPLOAD_S_PER_BYTE
        parameters = {name: value for name, value in call.parameters.items() if value is not None}
        query = urlencode({**parameters, "timeout": duration(timeout_s)}, errors="surrogateescape")
        limits = httpx.Timeout(timeout_s + call.extra_s + REPLY_MARGIN_S, connect=CONNECT_WITHIN_S)
        return httpx.Request(
            call.method,
            f"{url}/v1/{call.path}?{query}",
            headers=headers,
            content=call.body,
            extensions={"timeout": limits.as_dict()},
        )


def backoff(failures: int) -> Pause:
    return Pause(PAUSE_FIRST_S * 2 ** min(failures, PAUSE_DOUBLINGS_MAX) * random.uniform(0.5, 1))


def duration(seconds: float) -> str:
    return f"{math.ceil(seconds * 1000)}ms"


def _error_of(outcome: httpx.Response | httpx.RequestError, url: str, is_write: bool) -> AnserError | None:
    if isinstance(outcome, httpx.RequestError):
        may_be_applied = is_write and not isinstance(outcome, NOT_SENT)
        return (UnknownOutcome if may_be_applied else Unavailable)(f"{url}: {outcome!r}")
    if outcome.status_code in (200, 300):
        return None
    is_problem = outcome.headers.get("Content-Type", "").startswith("application/problem+json")
    error = from_problem(outcome.json() if is_problem else {"status": outcome.status_code}, is_write)
    return None if error.type == "key-not-found" else error
