"""The connections of the asynchronous client.

Each request borrows a whole client of httpx. A shared one would lose a connection for good when a task is
cancelled at the wrong moment, and its cost per request grows with the number of its connections.
"""

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import httpx

from .retries import POOL_LIMITS, REQUESTS_MAX


class AsyncPool:
    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls or httpx.create_ssl_context(trust_env=False)
        self._open: set[httpx.AsyncClient] = set()
        self._idle: list[httpx.AsyncClient] = []

    @asynccontextmanager
    async def borrow(self) -> AsyncIterator[httpx.AsyncClient]:
        """An exception or a cancellation closes the client's connections."""
        http = self._idle.pop() if self._idle else self._add()
        is_reusable = False
        try:
            yield http
            is_reusable = not http.is_closed and len(self._idle) < REQUESTS_MAX
        finally:
            if is_reusable:
                self._idle.append(http)
            else:
                self._open.discard(http)
                await http.aclose()

    async def close(self) -> None:
        self._idle.clear()
        while self._open:
            await self._open.pop().aclose()

    def _add(self) -> httpx.AsyncClient:
        http = httpx.AsyncClient(verify=self._tls, limits=POOL_LIMITS, trust_env=False)
        self._open.add(http)
        return http
