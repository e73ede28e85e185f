"""The clients of the heavy scenario. Each has a connection of its own, and sends requests at a high rate."""

import random
import threading
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from calls import PATIENT_S, Client, Request
from clients import Clients, perform
from history import Key, Operation
from network import Host
from workloads import LEAVER_TIMEOUTS_S, Keys, Worker, values

LARGEST_BYTES = 1_000_000
# Values have 10 kB on average, and half of their bytes are in the largest ones.
PADDING_BYTES = [100] * 150 + [1000] * 60 + [4000] * 80 + [100_000] * 9 + [LARGEST_BYTES]
# The mean time between the steps of one client.
STEP_PAUSE_S = 0.04
FAILURE_PAUSE_S = 0.3
OPERATIONS_PER_OWN_KEY = 100
OWN_READS_SHARE = 0.1


class Resident(Worker):
    padding_bytes = PADDING_BYTES

    def __init__(self, clients: Clients, keys: Keys, chance: random.Random, interface: str) -> None:
        super().__init__(clients, keys, chance)
        self.interface = interface
        self.client: Client | None = None
        self.has_failed = False

    def step(self) -> None:
        raise NotImplementedError

    def mean_pause_s(self) -> float:
        return STEP_PAUSE_S

    def next_pause_s(self) -> float:
        pause_s = FAILURE_PAUSE_S if self.has_failed else self.chance.expovariate(1 / self.mean_pause_s())
        self.has_failed = False
        return pause_s

    def choose_host(self) -> Host:
        return self.clients.choose_host(self.interface, self.chance)

    def is_usable(self, host: Host) -> bool:
        """A client stays with a frozen node, but not with one that is down or leaving."""
        members = self.clients.cluster.members
        return self.interface == "sdk" or any(one.host is host and one.process for one in members)

    def send(self, key: Key, action: str, interface: str = "", **fields: Any) -> Operation:
        if self.client and not self.is_usable(self.client.host):
            self.close()
        if not self.client:
            self.client = self.clients.create(self.interface, self.choose_host())
        operation = perform(self.client, Request(action, key.keyspace, key.name, key.shape, **fields))
        key.operations.append(operation)
        self.has_failed = self.has_failed or not operation.is_ok
        return operation

    def close(self) -> None:
        if self.client:
            self.client.close()
        self.client = None


class Writer(Resident):
    def step(self) -> None:
        values(self)


class SmallWriter(Resident):
    """Overwrites a key of its own. It shares no round with a large value, so it keeps the write rate high."""

    padding_bytes = [100]
    key: Key | None = None

    def step(self) -> None:
        if not self.key or len(self.key.operations) >= OPERATIONS_PER_OWN_KEY:
            self.key = self.keys.create("small_values", self.keyspace(), "value")
        if self.happens(OWN_READS_SHARE):
            self.send(self.key, "get")
        else:
            self.send(self.key, "put", value=self.value())


class Crew(NamedTuple):
    """The clients of one queue, by their interfaces, and their jobs."""

    producers: list[str]
    consumers: list[str]
    # The mean time that a consumer spends on a job.
    job_s: float
    has_leavers: bool = False
    padding_bytes: list[int] = PADDING_BYTES
    # Producers pause at this backlog, so that one reply can hold the whole queue.
    backlog_max: int = 100
    # Consumers begin once the queue has had this backlog.
    first_backlog: int = 0


@dataclass
class Queue:
    key: Key
    crew: Crew
    # The node that all its Redis clients prefer, as with Sentinel. The failure of another excuses no loss.
    home: Host | None
    # An estimate, since pushes and pops may be in doubt.
    backlog: int = 0
    largest_backlog: int = 0
    lock: threading.Lock = field(default_factory=threading.Lock)

    def note_push(self, push: Operation) -> None:
        with self.lock:
            self.backlog += not push.is_refused
            self.largest_backlog = max(self.largest_backlog, self.backlog)

    def note_pop(self, pop: Operation) -> None:
        with self.lock:
            if pop.is_ok:
                self.backlog = max(0, self.backlog - 1) if pop.result else 0


class QueueClient(Resident):
    def __init__(
        self, clients: Clients, keys: Keys, chance: random.Random, interface: str, queue: Queue
    ) -> None:
        super().__init__(clients, keys, chance, interface)
        self.queue = queue
        self.padding_bytes = queue.crew.padding_bytes

    def choose_host(self) -> Host:
        home = self.queue.home
        return home if home and self.interface == "redis" and self.is_usable(home) else super().choose_host()


class Producer(QueueClient):
    def step(self) -> None:
        if self.queue.backlog < self.queue.crew.backlog_max:
            self.queue.note_push(self.send(self.queue.key, "add", value=self.value()))


class Consumer(QueueClient):
    def mean_pause_s(self) -> float:
        return self.queue.crew.job_s

    def step(self) -> None:
        if self.queue.largest_backlog < self.queue.crew.first_backlog:
            return
        key = self.queue.key
        form = self.chance.choice(["", "blocking", "blocking"]) if self.interface == "redis" else ""
        timeout_s = self.chance.choice(LEAVER_TIMEOUTS_S) if key.has_leavers else PATIENT_S
        self.queue.note_pop(self.send(key, "pop", form=form, timeout_s=timeout_s))


class Uploader(Resident):
    """Many of these start at once at one node, and overload the cluster."""

    padding_bytes = [LARGEST_BYTES]

    def __init__(self, clients: Clients, keys: Keys, chance: random.Random, host: Host) -> None:
        super().__init__(clients, keys, chance, "http")
        self.host = host

    def choose_host(self) -> Host:
        return self.host

    def step(self) -> None:
        key = self.keys.create("surges", self.keyspace(), "value")
        self.send(key, "put", value=self.value())
        self.send(key, "get")
        # Otherwise the surges would fill the disks for good.
        self.send(key, "delete")
