"""Sends batches of Redis commands to the nodes in turn."""

from resp import Connection

from failure import Failure
from rows import DATABASES, GatewayRow

REPLY_WITHIN_S = 120


class GatewayLoad:
    """The operations of one row, on one connection to each node."""

    def __init__(self, row: GatewayRow, ports: list[int]) -> None:
        self.row = row
        self.batch_operations = row.batch_operations
        self.connections = [Connection(port, DATABASES[row.mode]) for port in ports]
        for connection in self.connections:
            connection.socket.settimeout(REPLY_WITHIN_S)

    def send(self, batch: int) -> None:
        """Sends the batch with this number as one pipeline, and checks its replies."""
        first = batch * self.batch_operations
        requests = []
        for number in range(first, first + self.batch_operations):
            requests += self.row.operation(number)
        connection = self.connections[batch % len(self.connections)]
        replies = connection.pipeline([request.command for request in requests])
        for request, reply in zip(requests, replies, strict=True):
            if not repr(reply).startswith(request.reply):
                remedy = "if that is a timeout, run again on a less busy machine"
                raise Failure(f"{request.command[0]!r} returned {reply!r}; {remedy}")

    def close(self) -> None:
        for connection in self.connections:
            connection.close()
