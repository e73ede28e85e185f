"""The measured operations, and their keys and values."""

from collections.abc import Callable
from typing import Literal, NamedTuple

from resp import Command

VALUE = "v" * 100
BATCH_OPERATIONS = 63
# Fewer, since a transaction costs many times as much as a write.
TRANSACTION_BATCH_OPERATIONS = 7
# The keys are used in cycles of this many batches. It is coprime to the number of nodes, so each key
# reaches each node, and the counts do not depend on which node a random ring prefers for it.
CYCLE_BATCHES = 10
KEYS = CYCLE_BATCHES * BATCH_OPERATIONS
# Odd, so that multiplying by it scatters the keys without collisions.
KEY_STRIDE = 0x9E3779B97F4B
KEY_SPACE = 1 << 48
# The Redis database of each kind of keyspace. `timestamp` is an available one with that order of SET.
DATABASES = {"available": 0, "linearizable": 2, "timestamp": 3}


class Request(NamedTuple):
    """A Redis command, and the start of its reply as `repr` prints it."""

    command: Command
    reply: str


class GatewayRow(NamedTuple):
    """An operation of a Redis client."""

    mode: Literal["available", "linearizable", "timestamp"]
    # Returns the requests of the operation with a given number.
    operation: Callable[[int], list[Request]]
    batch_operations: int = BATCH_OPERATIONS


class SdkRow(NamedTuple):
    """An operation of the SDK, in the available keyspace."""

    operation: Literal["get", "put"]


def key(family: str, number: int) -> str:
    """Returns a key of 16 bytes, for a family of three letters."""
    return f"{family}:{number * KEY_STRIDE % KEY_SPACE:012x}"


def old_key(number: int) -> str:
    """Returns a key that has a value."""
    return key("old", number % KEYS)


def get(number: int) -> list[Request]:
    return [Request(["GET", old_key(number)], f"$'{VALUE}'")]


def overwrite(number: int) -> list[Request]:
    return [Request(["SET", old_key(number), VALUE], "+'OK'")]


def create(number: int) -> list[Request]:
    return [Request(["SET", key("new", number), VALUE], "+'OK'")]


def increment(number: int) -> list[Request]:
    return [Request(["INCR", key("sum", number % KEYS)], ":")]


def transaction(number: int) -> list[Request]:
    """Overwrites two keys."""
    writes = [*overwrite(2 * number), *overwrite(2 * number + 1)]
    queued = [Request(write.command, "+'QUEUED'") for write in writes]
    return [Request(["MULTI"], "+'OK'"), *queued, Request(["EXEC"], "*[+'OK', +'OK']")]


# These write every key that a row reads or overwrites.
PREPARATIONS = [
    GatewayRow("available", overwrite),
    GatewayRow("available", increment),
    GatewayRow("linearizable", overwrite),
    GatewayRow("timestamp", overwrite),
]

ROWS: dict[str, GatewayRow | SdkRow] = {
    "redis-get": GatewayRow("available", get),
    "redis-set": GatewayRow("available", overwrite),
    "redis-set-timestamp": GatewayRow("timestamp", overwrite),
    "redis-incr": GatewayRow("available", increment),
    "sdk-get": SdkRow("get"),
    "sdk-put": SdkRow("put"),
    "linearizable-get": GatewayRow("linearizable", get),
    "linearizable-overwrite": GatewayRow("linearizable", overwrite),
    "linearizable-transaction": GatewayRow("linearizable", transaction, TRANSACTION_BATCH_OPERATIONS),
    # The last row, since its keys would slow down the lookups of later ones.
    "linearizable-new-key": GatewayRow("linearizable", create),
}
