"""What all kinds of client share: requests, their outcomes, and values that check themselves."""

import hashlib
import select
import socket
from dataclasses import dataclass
from typing import Any

from history import Doubt, Keyspace
from network import Host

# Longer than the timeouts of the nodes and the SDK. Only a request that is owed an answer outlasts those.
REPLY_TIMEOUT_S = 8
# The timeout of a patient client. It is longer than any episode.
PATIENT_S = 3600
# The field of a map that serves as a counter.
FIELD = "field"


@dataclass
class Request:
    action: str
    keyspace: Keyspace
    key: str
    # The data type, or for a script or block the variant.
    shape: str = ""
    value: str = ""
    ttl_ms: int = 0
    accounts: tuple[str, ...] = ()
    amount: int = 0
    # How a Redis client sends it: alone, `blocking`, in a `block` or in a `script`.
    form: str = ""
    # The client leaves after this time. Only Redis requests and the SDK's pops use it.
    timeout_s: float = REPLY_TIMEOUT_S


class Refused(Exception):
    """The request has had no effect, and never will."""


class Unknown(Exception):
    """The request may take effect, even later."""

    def __init__(self, text: str, doubt: Doubt = Doubt.REPORTED) -> None:
        super().__init__(text)
        self.doubt = doubt


def no_reply(error: Exception) -> Unknown:
    return Unknown(f"no reply: {error!r}", Doubt.LEFT if isinstance(error, TimeoutError) else Doubt.CLOSED)


class Client:
    """One connection or SDK client. It connects on demand, and never repeats a request."""

    interface = ""
    actions: frozenset[str] = frozenset()

    def __init__(self, host: Host, number: int) -> None:
        self.host = host
        self.name = f"{self.interface}-{number}@{host.name}"

    def perform(self, request: Request) -> Any:
        raise NotImplementedError

    def close(self) -> None:
        raise NotImplementedError


def connect(host: Host, port: int) -> socket.socket:
    """Connects to a port of the host's loopback interface, as an application on that machine does."""
    try:
        with host.entered():
            connection = socket.create_connection(("127.0.0.1", port), REPLY_TIMEOUT_S)
    except OSError as error:
        raise Refused(f"cannot connect: {error}") from error
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def is_readable(file: int, within_s: float = 0) -> bool:
    poll = select.poll()
    poll.register(file, select.POLLIN)
    return bool(poll.poll(within_s * 1000))


def expand(label: str) -> str:
    """The stored value for a label such as `v17+4096`, which has that many bytes of padding."""
    _, _, size = label.partition("+")
    if not size.isdigit():
        return label
    return f"{label}:{hashlib.shake_128(label.encode()).hexdigest(int(size) // 2)}"


def label_of(value: str) -> str:
    """The label of a stored value. A damaged value gets one that nobody has written."""
    label = value.partition(":")[0]
    return label if expand(label) == value else f"damaged {value[:40]!r}"
