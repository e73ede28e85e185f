"""The operations of a batch, and their JSON."""

import json
import math
from base64 import b64encode
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from types import EllipsisType
from typing import Any, Generic

from .errors import AnserError, from_problem
from .retries import duration
from .values import Codec, T, key_bytes

# The revision that a key must have. `None` requires that it is absent, and `...` requires nothing.
Condition = str | None | EllipsisType
# The versions that a write supersedes, or `...` for all. `None` is an error.
Context = str | None | EllipsisType
# A node starts the operations on this many keys of a batch at once.
CONCURRENT_KEYS_MAX = 256


@dataclass(frozen=True)
class Get:
    key: str
    _: KW_ONLY
    if_revision: Condition = ...


@dataclass(frozen=True)
class Put(Generic[T]):
    key: str
    value: T
    _: KW_ONLY
    ttl: float | None = None
    expires_at_ms: int | None = None
    context: Context = ...
    if_revision: Condition = ...


@dataclass(frozen=True)
class Delete:
    key: str
    _: KW_ONLY
    context: Context = ...
    if_revision: Condition = ...


def encode_operation(operation: Get | Put[T] | Delete, codec: Codec[T]) -> dict[str, Any]:
    fields: dict[str, Any] = {"op": "get", "key_base64": b64encode(key_bytes(operation.key)).decode()}
    if isinstance(operation, Delete):
        fields |= {"op": "delete", "context": encode_context(operation.context)}
    elif isinstance(operation, Put):
        fields |= {"op": "put", "context": encode_context(operation.context)}
        fields["value_base64"] = b64encode(codec.encode(operation.value)).decode()
        fields |= encode_expiry(operation.ttl, operation.expires_at_ms)
    if operation.if_revision is None:
        fields["if_absent"] = True
    elif operation.if_revision is not ...:
        fields["if_revision"] = operation.if_revision
    return {name: value for name, value in fields.items() if value is not None}


def encode_context(context: Context) -> str | None:
    """Refuses the `None` of a result without a context, which would make the write a blind one."""
    if context is None:
        raise TypeError(
            "`context` is None, as in the entries of ranges and feeds, and some results in a linearizable "
            "keyspace; use `if_revision`, `update` or the context of `read`, or omit it to overwrite the key"
        )
    return None if context is ... else context


def encode_expiry(ttl: float | None, expires_at_ms: int | None) -> dict[str, str]:
    """Returns at most one of the fields `ttl` and `expires_at_ms`."""
    if ttl is None:
        return {} if expires_at_ms is None else {"expires_at_ms": str(expires_at_ms)}
    if expires_at_ms is not None:
        raise ValueError("pass only one of `ttl` and `expires_at_ms`")
    return {"expires_at_ms": "never"} if ttl == math.inf else {"ttl": duration(ttl)}


def starts_at_once(operations: Sequence[Get | Put[T] | Delete]) -> bool:
    """Whether no operation waits for another. One that waits may repeat a write too late to be recognized."""
    keys = {operation.key for operation in operations}
    return len(keys) == len(operations) <= CONCURRENT_KEYS_MAX


def replaces_read_value(operations: Sequence[Get | Put[T] | Delete]) -> bool:
    """Whether an operation writes a key that an earlier one has read."""
    read = set()
    for operation in operations:
        if isinstance(operation, Get):
            read.add(operation.key)
        elif operation.key in read:
            return True
    return False


def find_refusal(body: bytes) -> AnserError | None:
    """Returns an error if the node could serve no operation, so that the batch goes to another node."""
    results = json.loads(body)["results"]
    if results and all(result["status"] == 503 for result in results):
        return from_problem(results[0], is_write=False)
    return None
