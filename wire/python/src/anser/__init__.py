"""A client of Anser's HTTP API, in a synchronous and an asynchronous form.

`operations`, `watches` and `retries` hold the logic, and perform no I/O: they yield `effects`, which
`blocking` and `asynchronous` carry out. Counters and collections are deliberately absent, since Redis
clients have them.
"""

from .asynchronous import AsyncClient, AsyncKeyspace
from .batches import Delete, Get, Put
from .blocking import Client, Keyspace
from .errors import AnserError, ConditionFailed, Conflict, Failed, Unavailable, UnknownOutcome
from .profiles import Cluster, read_profile
from .values import BYTES, JSON, TEXT, Codec, Entry, FeedBatch, Written

__all__ = [
    "BYTES",
    "JSON",
    "TEXT",
    "AnserError",
    "AsyncClient",
    "AsyncKeyspace",
    "Client",
    "Cluster",
    "Codec",
    "ConditionFailed",
    "Conflict",
    "Delete",
    "Entry",
    "Failed",
    "FeedBatch",
    "Get",
    "Keyspace",
    "Put",
    "Unavailable",
    "UnknownOutcome",
    "Written",
    "read_profile",
]
