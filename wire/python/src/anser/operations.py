"""The operations on a keyspace, which both forms of the client share. Durations are in seconds."""

import json
import time
from base64 import b64encode
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Generic
from urllib.parse import quote

from .batches import (
    Condition,
    Context,
    Delete,
    Get,
    Put,
    encode_context,
    encode_expiry,
    encode_operation,
    find_refusal,
    replaces_read_value,
    starts_at_once,
)
from .effects import Emit, Pause, Steps, Stream
from .errors import AnserError, ConditionFailed, Failed, from_problem
from .retries import Call, Nodes, backoff
from .values import (
    Codec,
    Document,
    Entry,
    FeedBatch,
    Resolver,
    T,
    Written,
    key_bytes,
    parse_entry,
    parse_written,
)
from .watches import follow

# A consistency level, such as `quorum`, or a number of replicas.
Level = str | int | None

UPDATE_ATTEMPTS_MAX = 64
# The node's limits on the time for a batch, a page of a range, and a page of a feed or the poll before it.
BATCH_S = 10.0
PAGE_S = 2.0
FEED_PAGE_S = 10.0
FEED_ROUND_INTERVAL_S = 1.0


@dataclass(frozen=True)
class Operations(Generic[T]):
    nodes: Nodes
    keyspace: str
    codec: Codec[T]
    resolve: Resolver[T] | None
    consistency: Level

    def get(self, key: str, *, consistency: Level = None) -> Steps[T | None]:
        """Returns the value, with its siblings merged, or `None` for a missing key."""
        entry = yield from self.read(key, consistency=consistency)
        return entry.value

    def read(self, key: str, *, consistency: Level = None) -> Steps[Entry[T]]:
        """Returns the siblings of a key, with its context, revision and expiry."""
        reply = yield from self.nodes.send(Call("GET", self._path("kv", key), self._level(consistency)))
        response = reply.response
        if response.status_code == 300:
            return self._entry({**response.json(), "key": key})
        expiry = response.headers.get("Anser-Expires-At-Ms")
        result = {
            "status": response.status_code,
            "value_base64": b64encode(response.content),
            "expires_at_ms": None if expiry is None else int(expiry),
            "context": response.headers.get("Anser-Context"),
            "revision": response.headers.get("ETag", "").removeprefix("W/").strip('"') or None,
        }
        return self._entry_of_result(key, result)

    def put(
        self,
        key: str,
        value: T,
        *,
        ttl: float | None = None,
        expires_at_ms: int | None = None,
        context: Context = ...,
        if_revision: Condition = ...,
        consistency: Level = None,
    ) -> Steps[Written]:
        """Writes a value. `if_revision` makes it a compare-and-set, where `None` requires an absent key.

        A `ttl` of `math.inf` makes the value permanent, even in a keyspace with a TTL.
        """
        expiry = encode_expiry(ttl, expires_at_ms)
        parameters = {**self._level(consistency), "ttl": expiry.get("ttl")}
        headers = _guard(context, if_revision)
        if "expires_at_ms" in expiry:
            headers["Anser-Expires-At-Ms"] = expiry["expires_at_ms"]
        call = Call(
            "PUT", self._path("kv", key), parameters, headers, self.codec.encode(value), is_write=True
        )
        reply = yield from self.nodes.send(call)
        return parse_written(reply.response.json())

    def delete(
        self, key: str, *, context: Context = ..., if_revision: Condition = ..., consistency: Level = None
    ) -> Steps[Written]:
        """Deletes a key, or only the versions in `context`. The key need not exist."""
        headers = _guard(context, if_revision)
        call = Call("DELETE", self._path("kv", key), self._level(consistency), headers, is_write=True)
        reply = yield from self.nodes.send(call)
        return parse_written(reply.response.json())

    def update(
        self,
        key: str,
        change: Callable[[T | None], T],
        *,
        ttl: float | None = None,
        consistency: Level = None,
    ) -> Steps[T]:
        """Writes and returns `change(value)`. Without `ttl`, the key keeps its expiry.

        In a linearizable keyspace it is atomic. `change` runs again after another write there, and in any
        keyspace if the value has expired meanwhile.
        """
        attempts = 0
        while True:
            attempts += 1
            entry = yield from self.read(key, consistency=consistency)
            value = change(entry.value)
            # Otherwise a function that only mutates its argument would replace the value with JSON's null.
            if value is None:
                raise TypeError("`change` must return the new value, not None; nothing was written")
            expiry = entry.expires_at_ms if ttl is None else None
            if (yield from self._has_expired(key, expiry, consistency)):
                if attempts == UPDATE_ATTEMPTS_MAX:
                    raise Failed(f"{key!r} keeps expiring during `change`; pass a `ttl`")
                continue
            try:
                yield from self.put(
                    key, value, ttl=ttl, expires_at_ms=expiry, context=entry.context, consistency=consistency
                )
                return value
            except ConditionFailed:
                if attempts == UPDATE_ATTEMPTS_MAX:
                    raise
            yield backoff(attempts)

    def batch(
        self, operations: Iterable[Get | Put[T] | Delete], *, atomic: bool = False, consistency: Level = None
    ) -> Steps[list[Entry[T] | Written | AnserError]]:
        """Returns the result or the error of each operation. An atomic batch fails as a whole instead."""
        operations = list(operations)
        encoded = [encode_operation(operation, self.codec) for operation in operations]
        call = Call(
            "POST",
            self._path("batch"),
            self._level(consistency),
            {"Content-Type": "application/json"},
            json.dumps({"atomic": atomic, "operations": encoded}).encode(),
            is_write=not all(isinstance(operation, Get) for operation in operations),
            is_repeatable=not atomic and starts_at_once(operations),
            hands_over_data=atomic and replaces_read_value(operations),
            extra_s=BATCH_S,
            find_error=find_refusal,
        )
        reply = yield from self.nodes.send(call)
        results: list[Entry[T] | Written | AnserError] = []
        for operation, result in zip(operations, reply.response.json()["results"], strict=True):
            if result["status"] in (503, 504):
                self.nodes.avoid(reply.url)
            if isinstance(operation, Get):
                is_read = result["status"] in (200, 300, 404)
                results.append(
                    self._entry_of_result(operation.key, result) if is_read else from_problem(result, False)
                )
            elif result["status"] == 200:
                results.append(parse_written(result))
            else:
                error = from_problem(result, is_write=True)
                results.append(error if isinstance(error, ConditionFailed) else reply.doubt or error)
        return results

    def range(
        self,
        group: str | None = None,
        *,
        prefix: str | None = None,
        start: str | None = None,
        end: str | None = None,
        reverse: bool = False,
        page_size: int | None = None,
        consistency: Level = None,
    ) -> Stream[Entry[T]]:
        """Yields the keys of a group in order, or without a group those of the keyspace in hash order.

        In a group, the bounds apply to the rest of a key, after `{group}`.
        """
        parameters = self._level(consistency) | {"group": group, "prefix": prefix, "from": start, "to": end}
        parameters |= {"values": "true", "reverse": "true" if reverse else None, "limit": page_size}
        while True:
            reply = yield from self.nodes.send(Call("GET", self._path("kv"), parameters, extra_s=PAGE_S))
            page = reply.response.json()
            for item in page["items"]:
                yield Emit(self._entry(item))
            if page["cursor"] is None:
                return
            parameters["cursor"] = page["cursor"]

    def watch(self, key: str, *, consistency: Level = None) -> Stream[Entry[T]]:
        """Yields the state of a key, and then its latest state after each change or failover."""
        call = Call("GET", self._path("watch", key), self._level(consistency))
        # The events have only an approximation of a key that is not UTF-8.
        return follow(self.nodes, call, lambda state: self._entry({**state, "key": key}), "message")

    def watch_range(
        self,
        group: str,
        *,
        prefix: str | None = None,
        start: str | None = None,
        end: str | None = None,
        consistency: Level = None,
    ) -> Stream[Entry[T]]:
        """Yields the keys of a group, and then each one that changes or is removed."""
        bounds = {"group": group, "prefix": prefix, "from": start, "to": end}
        call = Call("GET", self._path("watch"), self._level(consistency) | bounds)
        return follow(self.nodes, call, self._entry, "listed")

    def feed(
        self, cursor: str | None = None, *, part: str | None = None, consistency: Level = None
    ) -> Stream[FeedBatch[T]]:
        """Yields the batches of the change feed without end.

        The cursor `now` omits all writes before the first batch, which is requested by the first iteration.
        """
        while True:
            body = json.dumps({"cursor": cursor, "part": part}).encode()
            # A feed accepts only two levels, so the handle's does not apply.
            call = Call(
                "POST",
                self._path("feed"),
                {"consistency": consistency},
                body=body,
                timeout_min_s=FEED_PAGE_S,
                extra_s=FEED_PAGE_S,
            )
            reply = yield from self.nodes.send(call)
            batch = reply.response.json()
            events = batch["events"]
            changes = [self._entry(event) for event in events if "event" not in event]
            resyncs = [(event["from"], event["to"]) for event in events if event.get("event") == "resync"]
            yield Emit(
                FeedBatch(changes, resyncs, batch["cursor"], batch["caught_up"], batch["outlasts_retention"])
            )
            cursor = batch["cursor"]
            if batch["caught_up"]:
                yield Pause(FEED_ROUND_INTERVAL_S)

    def _has_expired(self, key: str, expires_at_ms: int | None, consistency: Level) -> Steps[bool]:
        """A read confirms it, since this machine's clock may be ahead of the nodes'."""
        if expires_at_ms is None or time.time() * 1000 < expires_at_ms:
            return False
        entry = yield from self.read(key, consistency=consistency)
        return entry.expires_at_ms != expires_at_ms

    def _path(self, route: str, *key: str) -> str:
        if "" in key:
            raise ValueError("a key must not be empty")
        # URL libraries remove the segments `.` and `..`.
        segments = (quote(key_bytes(name), safe="").replace(".", "%2E") for name in (self.keyspace, *key))
        return "/".join([route, *segments])

    def _level(self, consistency: Level) -> dict[str, object]:
        return {"consistency": self.consistency if consistency is None else consistency}

    def _entry(self, document: Document) -> Entry[T]:
        return parse_entry(document, self.codec, self.resolve)

    def _entry_of_result(self, key: str, result: Document) -> Entry[T]:
        """With status 200, the result itself has the fields of the only version."""
        versions = [result] if result["status"] == 200 else result.get("versions", [])
        return self._entry({**result, "key": key, "versions": versions})


def _guard(context: Context, if_revision: Condition) -> dict[str, str]:
    token = encode_context(context)
    headers = {} if token is None else {"Anser-Context": token}
    if if_revision is None:
        headers["If-None-Match"] = "*"
    elif if_revision is not ...:
        headers["If-Match"] = f'"{if_revision}"'
    return headers
