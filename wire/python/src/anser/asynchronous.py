"""The asynchronous client, which carries out the effects of the operations."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine
from contextlib import AsyncExitStack
from functools import wraps
from typing import Any, Generic, ParamSpec, Self

from .async_pool import AsyncPool
from .effects import (
    IO_ERRORS,
    AwaitTurn,
    Emit,
    Pause,
    Queue,
    R,
    Receive,
    Send,
    Steps,
    Stream,
    advance,
    emit_result,
)
from .operations import Level, Operations
from .profiles import Cluster
from .retries import REQUESTS_MAX, RETRY_FOR_DEFAULT_S, Nodes
from .values import Codec, Resolver, T

P = ParamSpec("P")


class AsyncKeyspace(Generic[T]):
    """A keyspace whose values have the type `T`. `Operations` describes the methods."""

    def __init__(self, client: "AsyncClient", operations: Operations[T]) -> None:
        self.get = client._call(operations.get)
        self.read = client._call(operations.read)
        self.put = client._call(operations.put)
        self.delete = client._call(operations.delete)
        self.update = client._call(operations.update)
        self.batch = client._call(operations.batch)
        self.range = client._stream(operations.range)
        self.watch = client._stream(operations.watch)
        self.watch_range = client._stream(operations.watch_range)
        self.feed = client._stream(operations.feed)


class AsyncClient:
    """A pool of connections to a cluster, which the tasks of one event loop can share.

    `timeout` limits a node's work on one read or write, and `retry_for` the retries. Both are in seconds.
    Without `timeout`, the limit is 2 s, but an atomic batch that gets a key and then writes it waits for up
    to five minutes, since its result may hold the only copy of the value.
    """

    def __init__(
        self, cluster: Cluster, *, timeout: float | None = None, retry_for: float = RETRY_FOR_DEFAULT_S
    ) -> None:
        self._nodes = Nodes(cluster, timeout, retry_for)
        self._pool = AsyncPool(cluster.tls)
        self._turns = {queue: asyncio.Semaphore(REQUESTS_MAX) for queue in Queue}

    def keyspace(
        self, name: str, codec: Codec[T], *, resolve: Resolver[T] | None = None, consistency: Level = None
    ) -> AsyncKeyspace[T]:
        """Returns a handle, without a request. `resolve` merges two siblings."""
        return AsyncKeyspace(self, Operations(self._nodes, name, codec, resolve, consistency))

    async def close(self) -> None:
        self._nodes.is_closed = True
        await self._pool.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _call(self, operation: Callable[P, Steps[R]]) -> Callable[P, Coroutine[Any, Any, R]]:
        @wraps(operation)
        async def call(*arguments: P.args, **options: P.kwargs) -> R:
            [result] = [item async for item in self._run(emit_result(operation(*arguments, **options)))]
            return result

        return call

    def _stream(self, operation: Callable[P, Stream[R]]) -> Callable[P, AsyncGenerator[R, None]]:
        @wraps(operation)
        def stream(*arguments: P.args, **options: P.kwargs) -> AsyncGenerator[R, None]:
            return self._run(operation(*arguments, **options))

        return stream

    async def _run(self, steps: Stream[R]) -> AsyncGenerator[R, None]:
        chunks: AsyncIterator[bytes]
        result: object = None
        async with AsyncExitStack() as responses, AsyncExitStack() as turn:
            while effect := advance(steps, result):
                result = None
                try:
                    match effect:
                        case AwaitTurn(queue):
                            await turn.enter_async_context(self._turns[queue])
                        case Send(request, is_stream):
                            request.extensions["trace"] = effect.trace_async
                            await responses.aclose()
                            http = self._pool.borrow(until=responses)
                            result = response = await http.send(request, stream=True)
                            responses.push_async_callback(response.aclose)
                            if not (is_stream and response.is_success):
                                await response.aread()
                                await responses.aclose()
                            chunks = response.aiter_bytes()
                        case Receive():
                            result = await anext(chunks, b"")
                        case Pause(seconds):
                            await asyncio.sleep(seconds)
                        case Emit(item):
                            yield item
                except IO_ERRORS as error:
                    result = error
                    await responses.aclose()
                if isinstance(effect, Send):
                    await turn.aclose()
