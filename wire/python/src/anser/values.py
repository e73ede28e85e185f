"""Codecs, and the results of reads, writes and feeds."""

import json
from base64 import b64decode
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import reduce
from typing import Any, Generic, TypeVar

from .errors import Conflict

T = TypeVar("T")
Document = Mapping[str, Any]
Resolver = Callable[[T, T], T]


@dataclass(frozen=True)
class Codec(Generic[T]):
    """Converts between the application's values and the stored bytes."""

    encode: Callable[[T], bytes]
    decode: Callable[[bytes], T]


BYTES: Codec[bytes] = Codec(lambda value: value, lambda stored: stored)
TEXT: Codec[str] = Codec(str.encode, bytes.decode)
JSON: Codec[Any] = Codec(lambda value: json.dumps(value, allow_nan=False).encode(), json.loads)


@dataclass(frozen=True)
class Entry(Generic[T]):
    """The state of a key. Values are decoded on access, so a malformed one does not end an iteration."""

    key: str
    # The stored bytes of each sibling.
    versions: tuple[bytes, ...]
    # A write with this context supersedes these versions. Ranges, their watches and feeds have none, nor
    # have batches in a linearizable keyspace: use `revision` there.
    context: str | None
    # `None` unless the key exists in a linearizable keyspace.
    revision: str | None
    # The Unix time at which the last sibling expires.
    expires_at_ms: int | None
    # In a feed, the key's place in the ranges of resyncs.
    position: str | None
    _codec: Codec[T] = field(repr=False, compare=False)
    _resolve: Resolver[T] | None = field(repr=False, compare=False)

    @property
    def found(self) -> bool:
        return bool(self.versions)

    @property
    def siblings(self) -> list[T]:
        return [self._codec.decode(version) for version in self.versions]

    @property
    def value(self) -> T | None:
        """The merged siblings, or `None` for a missing key. Raises `Conflict` if that needs a resolver."""
        if len(self.versions) <= 1:
            return next(iter(self.siblings), None)
        if self._resolve is None:
            raise Conflict(f"{self.key!r} has {len(self.versions)} siblings; pass `resolve` to `keyspace`")
        return reduce(self._resolve, self.siblings)


@dataclass(frozen=True)
class Written:
    """The acknowledgement of a put or delete."""

    # `None` after a write with `if_revision`, or in a batch of a linearizable keyspace: use `revision` there.
    context: str | None
    revision: str | None


@dataclass(frozen=True)
class FeedBatch(Generic[T]):
    """Apply the changes, then the resyncs, and then save the cursor."""

    changes: list[Entry[T]]
    # Half-open ranges of positions. Their keys are deleted, except those among the changes.
    resyncs: list[tuple[str, str]]
    cursor: str
    caught_up: bool
    outlasts_retention: bool


def key_bytes(key: str) -> bytes:
    """Like a file name, a key holds the bytes that are not UTF-8 as surrogates."""
    return key.encode(errors="surrogateescape")


def key_of(document: Document) -> str:
    return _bytes_of(document, "key").decode(errors="surrogateescape")


def parse_entry(document: Document, codec: Codec[T], resolve: Resolver[T] | None) -> Entry[T]:
    versions = document.get("versions", [])
    # Only a range lists collections apart. Other reads return their JSON as a version.
    collections = document.get("collections", [])
    stored = [_bytes_of(version, "value") for version in versions] + list(map(JSON.encode, collections))
    expiries = [version.get("expires_at_ms") for version in versions + collections]
    return Entry(
        key=key_of(document),
        versions=tuple(stored),
        context=document.get("context"),
        revision=document.get("revision"),
        expires_at_ms=None if None in expiries else max(expiries, default=None),
        position=document.get("position"),
        _codec=codec,
        _resolve=resolve,
    )


def parse_written(document: Document) -> Written:
    return Written(document.get("context"), document.get("revision"))


def _bytes_of(document: Document, name: str) -> bytes:
    encoded = document.get(f"{name}_base64")
    return key_bytes(document[name]) if encoded is None else b64decode(encoded)
