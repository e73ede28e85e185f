"""The synchronous client, which carries out the effects of the operations."""

import threading
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from functools import wraps
from typing import Generic, ParamSpec, Self

import httpx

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
from .retries import POOL_LIMITS, REQUESTS_MAX, RETRY_FOR_DEFAULT_S, Nodes
from .values import Codec, Resolver, T

P = ParamSpec("P")


class Keyspace(Generic[T]):
    """A keyspace whose values have the type `T`. `Operations` describes the methods."""

    def __init__(self, client: "Client", operations: Operations[T]) -> None:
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


class Client:
    """A pool of connections to a cluster, which threads can share.

    `timeout` limits a node's work on one read or write, and `retry_for` the retries. Both are in seconds.
    Without `timeout`, the limit is 2 s, but an atomic batch that gets a key and then writes it waits for up
    to five minutes, since its result may hold the only copy of the value.
    """

    def __init__(
        self, cluster: Cluster, *, timeout: float | None = None, retry_for: float = RETRY_FOR_DEFAULT_S
    ) -> None:
        self._nodes = Nodes(cluster, timeout, retry_for)
        self._tls = cluster.tls or httpx.create_ssl_context(trust_env=False)
        self._open_pool()

    def keyspace(
        self, name: str, codec: Codec[T], *, resolve: Resolver[T] | None = None, consistency: Level = None
    ) -> Keyspace[T]:
        """Returns a handle, without a request. `resolve` merges two siblings."""
        return Keyspace(self, Operations(self._nodes, name, codec, resolve, consistency))

    def close(self) -> None:
        self._nodes.is_closed = True
        self._http.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _open_pool(self) -> None:
        self._http = httpx.Client(verify=self._tls, limits=POOL_LIMITS, trust_env=False)
        self._turns = {queue: threading.Semaphore(REQUESTS_MAX) for queue in Queue}

    def _call(self, operation: Callable[P, Steps[R]]) -> Callable[P, R]:
        @wraps(operation)
        def call(*arguments: P.args, **options: P.kwargs) -> R:
            [result] = self._run(emit_result(operation(*arguments, **options)))
            return result

        return call

    def _stream(self, operation: Callable[P, Stream[R]]) -> Callable[P, Generator[R, None, None]]:
        @wraps(operation)
        def stream(*arguments: P.args, **options: P.kwargs) -> Generator[R, None, None]:
            return self._run(operation(*arguments, **options))

        return stream

    def _run(self, steps: Stream[R]) -> Generator[R, None, None]:
        chunks: Iterator[bytes]
        result: object = None
        with ExitStack() as responses, ExitStack() as turn:
            while effect := advance(steps, result):
                result = None
                if isinstance(effect, Emit):
                    yield effect.item
                    continue
                try:
                    try:
                        match effect:
                            case AwaitTurn(queue):
                                turn.enter_context(self._turns[queue])
                            case Send(request, is_stream):
                                request.extensions["trace"] = effect.trace
                                responses.close()
                                result = response = self._http.send(request, stream=True)
                                responses.callback(response.close)
                                if not (is_stream and response.is_success):
                                    response.read()
                                chunks = response.iter_bytes()
                            case Receive():
                                result = next(chunks, b"")
                            case Pause(seconds):
                                time.sleep(seconds)
                    except IO_ERRORS as error:
                        result = error
                    if isinstance(effect, Send):
                        turn.close()
                except BaseException:
                    # A signal's exception can leave any lock of the pool held, so it must not be used again.
                    responses.pop_all()
                    turn.pop_all()
                    if not self._nodes.is_closed:
                        self._open_pool()
                    raise
