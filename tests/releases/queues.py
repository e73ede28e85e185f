"""Producers and BRPOP workers at the Redis gateways, and a ledger of every job that they handle.

Each job has its own name, and is never pushed again. So the ledger knows exactly which jobs were lost or
delivered twice. It cannot know which pop has lost a job, so it compares their numbers.
"""

import socket
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass, field

from rolling import KEYSPACES, READY_WITHIN_S, Broken, Node, wait_for

DATABASE = KEYSPACES.index("bank")
QUEUES = 6
"""Enough that every node is likely to be the proposer of some queue."""
JOB_BYTES = (100, 4_000, 100, 100_000)
"""The sizes that a producer cycles through. A key of 0.6.0 remembers no reply as large as the last."""
BACKLOG_MAX = 20
"""A producer pauses after it has found its queue longer than this."""
PROGRESS_JOBS = 40
"""The jobs that every queue must deliver in each stage of a node's replacement."""
COMMANDS_MAX = 1_000_000
"""More than any client gets to."""
PAUSE_S = 0.1
"""A client's pause after a failure, or at a long queue."""
REPLY_WITHIN_S = 60.0
REFUSALS = (b"-LOADING", b"-NOREPLICAS", b"-TRYAGAIN")
"""The errors of an outage that promise that the command had no effect."""


class Refused(Exception):
    """A command had no effect."""


class InDoubt(Exception):
    """A command ended with UNKNOWN, or its connection was closed."""


class Connection:
    """A Redis connection to one node, which is opened again after a failure."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.is_open = False

    def close(self) -> None:
        """Closes it, if it is open."""
        if self.is_open:
            self.replies.close()
            self.socket.close()
            self.is_open = False

    def open(self) -> None:
        """Connects, and selects the linearizable keyspace."""
        host, port = self.node.quic.split(":")
        try:
            self.socket = socket.create_connection((host, int(port)), timeout=REPLY_WITHIN_S)
            self.replies = self.socket.makefile("rb")
            self.is_open = True
            self.call("SELECT", str(DATABASE))
        except (ConnectionError, InDoubt, Refused) as error:
            self.close()
            raise Refused from error

    def call(self, *command: str) -> list[str]:
        """Sends a command. Returns the strings or the number of its reply, and nothing for nil."""
        if not self.is_open:
            self.open()
        arguments = "".join(f"${len(word)}\r\n{word}\r\n" for word in command)
        try:
            self.socket.sendall(f"*{len(command)}\r\n{arguments}".encode())
            return self.read_reply()
        except ConnectionError as error:
            self.close()
            raise InDoubt from error
        except TimeoutError as error:
            raise Broken(f"{self.node.name} has not answered {command[0]}") from error

    def read_line(self) -> bytes:
        """Reads one line. No job has a line break, so a string is one line too."""
        line = self.replies.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionResetError
        return line.removesuffix(b"\r\n")

    def read_reply(self) -> list[str]:
        """Reads a status, a number, or an array of strings."""
        line = self.read_line()
        if line.startswith(b"-UNKNOWN"):
            raise InDoubt
        if line.startswith(REFUSALS):
            raise Refused
        if line.startswith((b"+", b":")):
            return [line[1:].decode()]
        if not line.startswith(b"*"):
            raise Broken(f"{self.node.name} has replied {line!r}")
        strings = []
        for _ in range(int(line[1:])):
            _length = self.read_line()
            strings.append(self.read_line().decode())
        return strings


@dataclass
class Ledger:
    """What the clients of one load have seen. Its threads only append to the lists."""

    sent: dict[str, int] = field(default_factory=dict)
    """The size of every job whose push has begun, by name."""
    acknowledged: list[str] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)
    delivered: list[str] = field(default_factory=list)
    pops_in_doubt: list[str] = field(default_factory=list)
    """The worker's node, for each pop that ended with UNKNOWN or a closed connection."""

    def lost(self) -> list[str]:
        """The acknowledged jobs that no worker has received."""
        return sorted(set(self.acknowledged) - set(self.delivered))

    def check(self, losses_max: int) -> None:
        """Judges the load, after its queues were drained."""
        repeated = [name for name, count in Counter(self.delivered).items() if count > 1]
        if repeated:
            raise Broken(f"jobs were delivered twice: {repeated}")
        if refused := set(self.refused) & set(self.delivered):
            raise Broken(f"jobs were delivered although their push was refused: {sorted(refused)}")
        if len(self.lost()) > losses_max:
            sizes = {name: self.sent[name] for name in self.lost()}
            raise Broken(f"{self.summary()}, but at most {losses_max} may be lost; their sizes: {sizes}")

    def summary(self) -> str:
        """The totals, as a phrase."""
        return (
            f"{len(self.lost())} of {len(self.acknowledged)} jobs were lost, "
            f"with {len(self.pops_in_doubt)} pops in doubt"
        )


def job_of(name: str, size: int) -> str:
    """The content of a job."""
    return f"{name} ".ljust(size, "x")


@dataclass
class QueueLoad:
    """The clients of some queues, each in its own thread."""

    queues: list[str]
    ledger: Ledger = field(default_factory=Ledger)
    clients: list[Future[None]] = field(default_factory=list)
    producers_stop: threading.Event = field(default_factory=threading.Event)
    workers_drain: threading.Event = field(default_factory=threading.Event)
    workers_stop: threading.Event = field(default_factory=threading.Event)

    def produce(self, connection: Connection, queue: str) -> None:
        """Pushes jobs until it is stopped."""
        for number in range(COMMANDS_MAX):
            if self.producers_stop.is_set():
                return connection.close()
            name = f"{queue}/{connection.node.name}/{number}"
            size = JOB_BYTES[number % len(JOB_BYTES)]
            self.ledger.sent[name] = size
            try:
                [length] = connection.call("LPUSH", queue, job_of(name, size))
                self.ledger.acknowledged.append(name)
                if int(length) <= BACKLOG_MAX:
                    continue
            except Refused:
                self.ledger.refused.append(name)
            except InDoubt:
                # The job may be delivered once, or never.
                pass
            self.producers_stop.wait(PAUSE_S)
        raise Broken(f"a producer was not stopped in {COMMANDS_MAX} commands")

    def work(self, connection: Connection, queue: str) -> None:
        """Pops jobs until the queue is drained."""
        for _ in range(COMMANDS_MAX):
            # Only a pop that begins after the last push proves that no job is left.
            is_draining = self.workers_drain.is_set()
            try:
                popped = connection.call("BRPOP", queue, "1")
                if popped:
                    self.receive(popped[1])
                elif is_draining:
                    return connection.close()
            except Refused:
                self.workers_stop.wait(PAUSE_S)
            except InDoubt:
                self.ledger.pops_in_doubt.append(connection.node.name)
            if self.workers_stop.is_set():
                return connection.close()
        raise Broken(f"a worker was not stopped in {COMMANDS_MAX} commands")

    def receive(self, job: str) -> None:
        """Records a delivery."""
        name = job.partition(" ")[0]
        if name not in self.ledger.sent or job != job_of(name, self.ledger.sent[name]):
            raise Broken(f"no producer has pushed this job of {len(job)} bytes: {job[:100]}")
        self.ledger.delivered.append(name)

    def raise_failures(self) -> None:
        """Raises the error of a client that has failed."""
        for client in self.clients:
            if client.done():
                client.result()

    def wait_for_progress(self) -> None:
        """Waits until every queue has delivered further jobs."""
        start = len(self.ledger.delivered)

        def has_progressed() -> bool:
            self.raise_failures()
            counts = Counter(name.partition("/")[0] for name in self.ledger.delivered[start:])
            return all(counts[queue] >= PROGRESS_JOBS for queue in self.queues)

        wait_for("every queue delivers jobs", READY_WITHIN_S, has_progressed)


@contextmanager
def running(prefix: str, producer_nodes: list[Node], worker_nodes: list[Node]) -> Iterator[QueueLoad]:
    """Runs a producer and a worker for each new queue at each of their nodes. Ends by draining the queues."""
    load = QueueLoad([f"{prefix}-{number}" for number in range(QUEUES)])
    with ThreadPoolExecutor(QUEUES * (len(producer_nodes) + len(worker_nodes))) as pool:
        producers = []
        for queue in load.queues:
            producers += [pool.submit(load.produce, Connection(node), queue) for node in producer_nodes]
            load.clients += [pool.submit(load.work, Connection(node), queue) for node in worker_nodes]
        load.clients += producers
        try:
            yield load
            load.producers_stop.set()
            wait(producers)
            load.workers_drain.set()
            if wait(load.clients, timeout=READY_WITHIN_S).not_done:
                raise Broken(f"the queues were not drained in {READY_WITHIN_S:.0f} s")
        finally:
            load.producers_stop.set()
            load.workers_stop.set()
    load.raise_failures()
