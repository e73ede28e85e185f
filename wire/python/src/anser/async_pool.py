"""The connections of the asynchronous client.

Each request borrows a whole client of httpx. A shared one would lose a connection for good when a task is
cancelled at the wrong moment, and its cost per request grows with the number of its connections.
"""

import ssl
import time
from collections import deque
from contextlib import AsyncExitStack

import httpx

from .retries import KEEP_ALIVE_S, POOL_LIMITS, REQUESTS_MAX


class AsyncPool:
    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls or httpx.create_ssl_context(trust_env=False)
        self._open: set[httpx.AsyncClient] = set()
        # With the times at which they expire, in that order.
        self._idle: deque[tuple[httpx.AsyncClient, float]] = deque()

    def borrow(self, until: AsyncExitStack) -> httpx.AsyncClient:
        """If `until` ends with an exception or a cancellation, the client's connections are closed."""
        http = self._idle.pop()[0] if self._idle else self._add()

        async def give_back(error_type: type[BaseException] | None, *_: object) -> None:
            if error_type is None and not http.is_closed and len(self._idle) < REQUESTS_MAX:
                self._idle.append((http, time.monotonic() + KEEP_ALIVE_S))
            else:
                await self._remove(http)
            while self._idle and self._idle[0][1] < time.monotonic():
                await self._remove(self._idle.popleft()[0])

        until.push_async_exit(give_back)
        return http

    async def close(self) -> None:
        self._idle.clear()
        while self._open:
            await self._open.pop().aclose()

    def _add(self) -> httpx.AsyncClient:
        http = httpx.AsyncClient(verify=self._tls, limits=POOL_LIMITS, trust_env=False)
        self._open.add(http)
        return http

    async def _remove(self, http: httpx.AsyncClient) -> None:
        self._open.discard(http)
        await http.aclose()
