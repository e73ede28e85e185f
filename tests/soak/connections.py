"""Connections to the Redis gateway and the HTTP API. No request is repeated here: its whole step is."""

import http.client
import json
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from typing import Any, NamedTuple

from resp import TIMEOUT_S, Connection, Reply

# The indexes of the keyspaces for `SELECT`.
AVAILABLE = 0
LINEARIZABLE = 1


class Failure(Exception):
    """Ends the run: the data is wrong, or the cluster has stopped working."""


class Setback(Exception):
    """A request has failed, or its outcome is unknown."""


class Address(NamedTuple):
    """The TCP ports of a node."""

    redis: int
    monitoring: int
    api: int


@contextmanager
def setbacks() -> Iterator[None]:
    try:
        yield
    except (OSError, http.client.HTTPException) as error:
        raise Setback(repr(error)) from error


def connect(port: int) -> http.client.HTTPConnection:
    return http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)


def respond(
    connection: http.client.HTTPConnection,
    method: str,
    path: str,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
) -> http.client.HTTPResponse:
    """Returns a successful response, whose body is still unread."""
    connection.request(method, path, body, headers or {})
    response = connection.getresponse()
    if response.status != 200:
        raise Setback(f"{method} {path}: {response.status} {response.read().decode()}")
    return response


def fetch(port: int, path: str) -> str:
    with setbacks(), closing(connect(port)) as connection:
        return respond(connection, "GET", path).read().decode()


class Entry(NamedTuple):
    # Sorted, and without the equal siblings that a repeated write adds.
    values: list[str]
    context: str


class Client:
    """The connections to one node. Each opens at its first use, and stays open until `close`."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.api = connect(address.api)
        self.gateways: dict[int, Connection] = {}

    def close(self) -> None:
        self.api.close()
        while self.gateways:
            self.gateways.popitem()[1].close()

    def gateway(self, database: int) -> Connection:
        if database not in self.gateways:
            self.gateways[database] = Connection(self.address.redis, database)
        return self.gateways[database]

    def reply(self, database: int, *words: object) -> Reply:
        return self.gateway(database).call(*map(str, words))

    def redis(self, database: int, *words: object) -> list[str]:
        """Runs a command, and returns the strings and numbers of its reply."""
        reply = self.reply(database, *words)
        if any(leaf.is_error for leaf in reply.leaves()):
            raise Setback(f"{words[0]}: {reply}")
        return texts(reply)

    def http(self, method: str, path: str, body: str = "", context: str | None = None) -> Any:
        headers = {"Anser-Context": context} if context else {}
        return json.load(respond(self.api, method, f"/v1/{path}", body.encode() or None, headers))

    def get(self, key: str) -> Entry:
        document = self.http("GET", f"entry/{key}")
        return Entry(sorted(set(values_of(document))), document["context"])

    def put(self, key: str, value: object, context: str | None = None) -> None:
        self.http("PUT", f"kv/{key}", str(value), context)

    def delete(self, key: str, context: str | None = None) -> None:
        self.http("DELETE", f"kv/{key}", context=context)


class Watch:
    """The events of a key."""

    def __init__(self, address: Address, key: str) -> None:
        self.connection = connect(address.api)
        self.events = respond(self.connection, "GET", f"/v1/watch/{key}")

    def close(self) -> None:
        self.events.close()
        self.connection.close()

    def next_values(self) -> list[str] | None:
        """Reads a line. Returns the key's values if the line reports them."""
        line = self.events.readline()
        if not line:
            raise Setback("the watch has ended")
        if not line.startswith(b"data: "):
            return None
        document = json.loads(line.removeprefix(b"data: "))
        return values_of(document) if "versions" in document else None


def texts(reply: Reply) -> list[str]:
    return [leaf.text.decode() for leaf in reply.leaves()]


def values_of(document: Mapping[str, Any]) -> list[str]:
    return [version["value"] for version in document["versions"]]
