"""The ledger's records: what clients asked and were told, and which faults were in effect."""

import enum
import math
import time
from dataclasses import dataclass, field
from typing import Any

STARTED = time.monotonic()


def now() -> float:
    """The seconds since the start of the run. All recorded times use this clock, which no fault shifts."""
    return time.monotonic() - STARTED


def say(text: str) -> None:
    print(f"{now():8.1f} s  {text}\n", end="", flush=True)


class Failure(Exception):
    """The product has broken a promise. The message has the evidence."""


@dataclass(frozen=True)
class Keyspace:
    name: str
    # The index for Redis' `SELECT`.
    database: int
    # The options of `anser keyspace create`.
    options: str = ""
    is_linearizable: bool = False
    # Whether every read returns the writes that were acknowledged before it. Other keyspaces promise that
    # only once their replicas have converged (node/docs/reference/consistency.md#stale-reads).
    has_fresh_reads: bool = False


SLOPPY = Keyspace("default", 0)
LINEARIZABLE = Keyspace("db1", 1, "--mode linearizable", is_linearizable=True, has_fresh_reads=True)
STRICT = Keyspace("db2", 2, "--quorum strict", has_fresh_reads=True)
LOCAL = Keyspace("db3", 3, "--read local_quorum --write local_quorum")


class Outcome(enum.Enum):
    OK = "ok"
    REFUSED = "refused"
    UNKNOWN = "unknown"


class Source(enum.Enum):
    """Where the result of a read comes from."""

    REQUEST = "request"
    # A request after the cluster has healed and the writers have stopped.
    SETTLED = "settled"
    # A report of a watch. It starts when its watch was opened.
    WATCH = "watch"
    # A read of a restored backup. It starts and ends with the backup.
    BACKUP = "backup"


@dataclass(eq=False)
class Operation:
    action: str
    started: float
    ended: float
    outcome: Outcome = Outcome.OK
    # The unique value or element that it writes or removes.
    value: str = ""
    # The reply, or the text of the error.
    result: Any = None
    ttl_ms: int = 0
    accounts: tuple[str, ...] = ()
    amount: int = 0
    source: Source = Source.REQUEST
    client: str = ""
    interface: str = ""
    # The client's host and site. A Redis or HTTP client runs on the host of its node.
    host: str = ""
    site: str = ""

    @property
    def is_ok(self) -> bool:
        return self.outcome is Outcome.OK

    @property
    def is_refused(self) -> bool:
        return self.outcome is Outcome.REFUSED

    def precedes(self, other: "Operation") -> bool:
        """Whether it was acknowledged before the other one began. An unknown write precedes nothing."""
        return self.is_ok and self.ended < other.started

    def may_affect(self, read: "Operation") -> bool:
        return not self.is_refused and self.started <= read.ended

    def __str__(self) -> str:
        words = [self.action, self.value]
        if self.ttl_ms:
            words.append(f"ttl={self.ttl_ms}ms")
        if self.amount:
            words.append(f"{self.amount} from {self.accounts[0]} to {self.accounts[1]}")
        if self.source is not Source.REQUEST:
            words.append(f"({self.source.value})")
        reply = "" if self.result is None else f" {self.result}"
        request = " ".join(filter(None, words))
        return f"{self.started:.3f} to {self.ended:.3f} {self.client}: {request}: {self.outcome.value}{reply}"


@dataclass(eq=False)
class Key:
    """A key and its history. For a bank, this is the history of all its accounts."""

    name: str
    keyspace: Keyspace
    # Selects the checker.
    kind: str
    workload: str = ""
    # The data type of a counter or collection.
    shape: str = ""
    accounts: tuple[str, ...] = ()
    operations: list[Operation] = field(default_factory=list)

    def having(self, *actions: str) -> list[Operation]:
        return [operation for operation in self.operations if operation.action in actions]

    def acknowledged(self, *actions: str) -> list[Operation]:
        return [operation for operation in self.having(*actions) if operation.is_ok]

    def is_fresh(self, read: Operation) -> bool:
        """Whether a read must reflect every write that preceded it."""
        return self.keyspace.has_fresh_reads or read.source is Source.SETTLED

    def __str__(self) -> str:
        operations = sorted(self.operations, key=lambda operation: operation.started)
        heading = f"history of {self.keyspace.name}/{self.name} {self.keyspace.options}".rstrip()
        return "\n  ".join([f"{heading}:", *map(str, operations)])


class Rule(enum.Enum):
    LOST = "an acknowledged write is missing"
    OVERWRITTEN = "an overwritten or deleted value has returned"
    REFUSED = "a refused write has taken effect"
    INVENTED = "a read has returned what nobody wrote"
    DUPLICATED = "a write has taken effect twice"
    REORDERED = "writes are out of order"
    NOT_LINEARIZABLE = "the history is not linearizable"
    NOT_ATOMIC = "a part of an atomic step is visible"
    NOT_EXPIRED = "a key has outlived its expiry time"
    EXPIRED_EARLY = "a key has expired early"
    DIVERGED = "the nodes do not agree"


@dataclass
class Violation:
    rule: Rule
    key: Key
    # The read that shows it, and the writes that the read contradicts.
    read: Operation
    writes: tuple[Operation, ...] = ()

    def __str__(self) -> str:
        lines = [f"{self.key.workload}: {self.rule.value}", f"read:  {self.read}"]
        return "\n  ".join(lines + [f"write: {write}" for write in self.writes])


@dataclass
class Event:
    """An entry of the schedule: a fault, or a change of the members."""

    name: str
    details: str
    started: float
    ended: float = math.inf

    def overlaps(self, operation: Operation, after_s: float = 0) -> bool:
        return self.started <= operation.ended and operation.started <= self.ended + after_s

    def __str__(self) -> str:
        return f"{self.started:.1f} to {self.ended:.1f} {self.name}: {self.details}"
