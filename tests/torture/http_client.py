"""A client of the HTTP API, and of a node's health checks."""

import json
import socket
from collections.abc import Iterator
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from typing import Any, NamedTuple

from calls import FIELD, Client, Refused, Request, Unknown, connect, is_readable, no_reply
from network import Host

API_PORT = 7480
HEALTH_PORT = 7401
TIMEOUT = "4s"
# These statuses leave the outcome of a write open.
UNKNOWN_STATUSES = (500, 504)


class Response(NamedTuple):
    status: int
    text: str
    etag: str = ""


def open_connection(host: Host, port: int) -> HTTPConnection:
    connection = HTTPConnection("127.0.0.1", port)
    connection.auto_open = False
    connection.sock = connect(host, port)
    return connection


def exchange(
    connection: HTTPConnection, method: str, path: str, body: str | None, headers: dict[str, str]
) -> Response:
    try:
        connection.request(method, path, body and body.encode(), headers)
        response = connection.getresponse()
        text = response.read().decode(errors="replace")
        return Response(response.status, text, response.getheader("ETag", ""))
    except (OSError, HTTPException) as error:
        connection.close()
        raise no_reply(error) from error


def health_page(host: Host, path: str) -> Response:
    """A page of the node's health port. The status is 0 if the node does not answer."""
    try:
        connection = open_connection(host, HEALTH_PORT)
        response = exchange(connection, "GET", path, None, {})
        connection.close()
        return response
    except (Refused, Unknown) as error:
        return Response(0, str(error))


class HttpClient(Client):
    interface = "http"
    actions = frozenset("get put delete swap count elements transfer audit".split())

    def __init__(self, host: Host, number: int) -> None:
        super().__init__(host, number)
        self.connection: HTTPConnection | None = None
        self.stream: socket.socket | None = None
        # The parameters of each request for one key.
        self.query = f"timeout={TIMEOUT}"

    def perform(self, request: Request) -> Any:
        path = f"/v1/kv/{request.keyspace.name}/{request.key}?{self.query}"
        match request.action:
            case "get":
                return values(self.read(path))
            case "put":
                self.send("PUT", path + (f"&ttl={request.ttl_ms}ms" if request.ttl_ms else ""), request.value)
            case "delete":
                self.send("DELETE", path)
            case "swap":
                previous = self.read(path)
                condition = {"If-Match": previous.etag} if values(previous) else {"If-None-Match": "*"}
                self.send("PUT", path, request.value, condition)
                return values(previous)
            case "count":
                found = values(self.read(path))
                if found and request.shape == "map":
                    return int(dict(json.loads(found[0])["items"])[FIELD])
                return int(found[0]) if found else 0
            case "elements":
                items = [item for text in values(self.read(path)) for item in json.loads(text)["items"]]
                return [item[0] if isinstance(item, list) else item for item in items]
            case "transfer":
                self.transfer(request)
            case "audit":
                return [int(account.get("value", 0)) for account in self.read_accounts(request)]
            case "repair":
                # Not a request of the workloads: a read of all replicas, which repairs the stale ones.
                self.read(f"{path}&consistency=all")
        return None

    def read_accounts(self, request: Request) -> list[dict[str, Any]]:
        try:
            return self.atomic_batch(request, [{"op": "get", "key": key} for key in request.accounts])
        except Unknown as error:
            raise Refused(str(error)) from error

    def transfer(self, request: Request) -> None:
        changes = [-request.amount, request.amount]
        puts = []
        for key, account, change in zip(request.accounts, self.read_accounts(request), changes, strict=True):
            condition = {"if_revision": account["revision"]} if "value" in account else {"if_absent": True}
            puts.append(
                {"op": "put", "key": key, "value": str(int(account.get("value", 0)) + change)} | condition
            )
        self.atomic_batch(request, puts)

    def atomic_batch(self, request: Request, operations: list[dict[str, Any]]) -> list[dict[str, Any]]:
        body = json.dumps({"atomic": True, "operations": operations})
        path = f"/v1/batch/{request.keyspace.name}?timeout={TIMEOUT}"
        response = self.send("POST", path, body, {"Content-Type": "application/json"})
        results: list[dict[str, Any]] = json.loads(response.text)["results"]
        return results

    def read(self, path: str) -> Response:
        try:
            return self.send("GET", path)
        except Unknown as error:
            raise Refused(str(error)) from error

    def send(
        self, method: str, path: str, body: str | None = None, headers: dict[str, str] | None = None
    ) -> Response:
        # An idle connection is readable only if the node has closed it.
        if not self.connection or not self.connection.sock or is_readable(self.connection.sock.fileno()):
            self.close()
            self.connection = open_connection(self.host, API_PORT)
        response = exchange(self.connection, method, path, body, headers or {})
        if response.status == 200 or (method == "GET" and response.status in (300, 404)):
            return response
        report = json.loads(response.text or "{}")
        problem = f"{response.status} {report.get('type')}: {report.get('detail')}"
        raise Unknown(problem) if response.status in UNKNOWN_STATUSES else Refused(problem)

    def watch(self, request: Request) -> Iterator[list[str]]:
        """Yields the reports of a watch, until its stream ends or `interrupt` is called."""
        self.connection = open_connection(self.host, API_PORT)
        self.stream = self.connection.sock
        self.stream.settimeout(None)
        with suppress(OSError, HTTPException):
            self.connection.request("GET", f"/v1/watch/{request.keyspace.name}/{request.key}")
            for line in self.connection.getresponse():
                is_data = line.startswith(b"data: ") and line.endswith(b"\n")
                if is_data and "versions" in (report := json.loads(line.removeprefix(b"data: "))):
                    yield [version["value"] for version in report["versions"]]

    def interrupt(self) -> None:
        if self.stream:
            with suppress(OSError):
                self.stream.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None


def values(response: Response) -> list[str]:
    """The values of all siblings."""
    if response.status == 300:
        return [version["value"] for version in json.loads(response.text)["versions"]]
    return [response.text] if response.status == 200 else []
