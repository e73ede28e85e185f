"""Clients of the Service anser-redis. None of them repeats a request.

They choose an endpoint as kube-proxy does, from a list that lags behind the API server. An open connection
stays with its pod, even if that is no longer listed.
"""

import http.client
import select
import socket
import ssl
import time
from collections import deque

from release import Release

# kube-proxy applies changes at most once a second, and takes some time to do so.
ENDPOINT_LAG_S = 3.0
TIMEOUT_S = 20.0
REDIS_PORT = 6379
HTTP_PORT = 7480


class Refused(Exception):
    """A request got no positive answer."""


class LaggingEndpoints:
    def __init__(self, release: Release) -> None:
        self.release = release
        self.history = deque([(time.monotonic(), release.endpoints())])

    def observe(self) -> None:
        endpoints = self.release.endpoints()
        self.history.append((time.monotonic(), endpoints))
        while self.history[1][0] < time.monotonic() - ENDPOINT_LAG_S:
            self.history.popleft()

    def current(self) -> dict[str, str]:
        return self.history[0][1]


def tls_context(release: Release, has_certificate: bool = True) -> ssl.SSLContext:
    directory = release.client_directory()
    context = ssl.create_default_context(cafile=directory / "ca.pem")
    if has_certificate:
        context.load_cert_chain(directory / "client.pem", directory / "client.key")
    return context


def connect(tls: ssl.SSLContext, pod: str, address: str, port: int) -> ssl.SSLSocket:
    stream = socket.create_connection((address, port), TIMEOUT_S)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
    return tls.wrap_socket(stream, server_hostname=f"{pod}.anser")


def is_closed(stream: ssl.SSLSocket) -> bool:
    """Whether the server has closed a connection after its last reply. Pools check this before each use."""
    return bool(select.select([stream], [], [], 0)[0])


def http_put(stream: ssl.SSLSocket, key: str, value: str) -> None:
    host = stream.getpeername()[0]
    head = f"PUT /v1/kv/default/{key} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {len(value)}"
    stream.sendall(f"{head}\r\n\r\n{value}".encode())
    with http.client.HTTPResponse(stream) as response:
        response.begin()
        body = response.read()
    if response.will_close:
        stream.close()
    if response.status != 200:
        raise Refused(f"status {response.status}: {body!r}")


def redis_set(stream: ssl.SSLSocket, key: str, value: str) -> None:
    stream.sendall(f"SET {key} {value}\r\n".encode())
    with stream.makefile("rb") as replies:
        if (reply := replies.readline()) != b"+OK\r\n":
            raise Refused(repr(reply))
