"""A RESP connection that keeps every distinction of the protocol, so that replies can be compared exactly."""

import socket
from collections.abc import Sequence
from typing import NamedTuple

TIMEOUT_S = 30
Command = Sequence[str | bytes]


class Reply(NamedTuple):
    """A reply: its type byte, and its text or its elements. A null has the type `$-`, `*-` or `_`."""

    kind: str
    text: bytes = b""
    items: tuple["Reply", ...] = ()

    def __repr__(self) -> str:
        return self.kind + (repr(list(self.items)) if self.items else repr(self.text)[1:])

    @property
    def is_error(self) -> bool:
        return self.kind == "-"

    @property
    def is_null(self) -> bool:
        return self.kind in ("$-", "*-", "_")

    def leaves(self) -> list["Reply"]:
        """The strings and numbers, without the nesting."""
        if self.kind in ("*", "~", "%"):
            return [leaf for item in self.items for leaf in item.leaves()]
        return [] if self.is_null else [self]


# A command, and the replies of Anser and Redis, which must be equal.
Observation = tuple[list[str], Reply, Reply]


class Connection:
    """A connection to a server on this machine."""

    def __init__(self, port: int, database: int | None = 0, protocol: int = 2) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")
        handshake = [["HELLO", str(protocol)]]
        # A Sentinel has no databases.
        if database is not None:
            handshake.append(["SELECT", str(database)])
        for reply in self.pipeline(handshake):
            if reply.is_error:
                raise ConnectionError(reply)

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def call(self, *command: str | bytes) -> Reply:
        return self.pipeline([command])[0]

    def require(self, *command: str | bytes) -> Reply:
        """Runs a command that must succeed."""
        reply = self.call(*command)
        if reply.is_error:
            raise RuntimeError(f"{command!r:.200} has failed: {reply}")
        return reply

    def pipeline(self, commands: Sequence[Command]) -> list[Reply]:
        self.send(commands)
        return [self.read() for _ in commands]

    def send(self, commands: Sequence[Command]) -> None:
        parts = []
        for command in commands:
            parts.append(b"*%d\r\n" % len(command))
            for argument in command:
                data = argument if isinstance(argument, bytes) else argument.encode()
                parts.append(b"$%d\r\n%s\r\n" % (len(data), data))
        self.socket.sendall(b"".join(parts))

    def read(self) -> Reply:
        line = self.reader.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server closed the connection")
        kind, text = chr(line[0]), line[1:-2]
        if kind not in "$=*~%>":
            return Reply(kind, text)
        length = int(text)
        if length < 0:
            return Reply(kind + "-")
        if kind in "$=":
            data = self.reader.read(length + 2)
            if len(data) < length + 2:
                raise ConnectionError("the server closed the connection")
            return Reply(kind, data[:-2])
        return Reply(kind, items=tuple(self.read() for _ in range(length * (2 if kind == "%" else 1))))
