"""The operations of a batch, and their JSON."""

from base64 import b64encode
from dataclasses import KW_ONLY, dataclass
from types import EllipsisType
from typing import Any, Generic

from .retries import duration
from .values import Codec, T, key_bytes

# The revision that a key must have. `None` requires that it is absent, and `...` requires nothing.
Condition = str | None | EllipsisType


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
    context: str | None = None
    if_revision: Condition = ...


@dataclass(frozen=True)
class Delete:
    key: str
    _: KW_ONLY
    context: str | None = None
    if_revision: Condition = ...


def encode_operation(operation: Get | Put[T] | Delete, codec: Codec[T]) -> dict[str, Any]:
    fields: dict[str, Any] = {"op": "get", "key_base64": b64encode(key_bytes(operation.key)).decode()}
    if isinstance(operation, Delete):
        fields |= {"op": "delete", "context": operation.context}
    elif isinstance(operation, Put):
        fields |= {"op": "put", "context": operation.context}
        fields["value_base64"] = b64encode(codec.encode(operation.value)).decode()
        fields["ttl"] = None if operation.ttl is None else duration(operation.ttl)
    if operation.if_revision is None:
        fields["if_absent"] = True
    elif operation.if_revision is not ...:
        fields["if_revision"] = operation.if_revision
    return {name: value for name, value in fields.items() if value is not None}
