"""The ledger's records: what clients asked and were told, and which faults were in effect."""

import enum
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

STARTED = time.monotonic()
OPERATIONS_SHOWN = 300
UNKNOWN_OUTCOMES_SHOWN = 30
WRITES_SHOWN = 20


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


class Doubt(enum.Enum):
    """Why an outcome is unknown."""

    LEFT = "the client has left"
    CLOSED = "the node has closed the connection"
    # The node, or the SDK before its timeout, has said so.
    REPORTED = "reported"
    # The block has run, so its verdict is known.
    PARTIAL = "a part of the block has failed"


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
    # How a Redis client has sent it: alone, `blocking`, in a `block` or in a `script`.
    form: str = ""
    doubt: Doubt | None = None
    # See `answers.py`.
    is_owed_answer: bool = False
    # The times at which the client's own node was down. The list grows, since some are noticed only later.
    downtimes: Sequence["Event"] = ()

    @property
    def is_ok(self) -> bool:
        return self.outcome is Outcome.OK

    @property
    def is_refused(self) -> bool:
        return self.outcome is Outcome.REFUSED

    @property
    def is_in_doubt(self) -> bool:
        """Whether its outcome is unknown, and may be. It can then take effect at any later time, or never."""
        if self.outcome is not Outcome.UNKNOWN:
            return False
        if not self.is_owed_answer or self.doubt in (Doubt.LEFT, Doubt.PARTIAL):
            return True
        return any(downtime.overlaps(self) for downtime in self.downtimes)

    @property
    def is_void(self) -> bool:
        """Whether it must have no effect: it was refused, or is unknown without a cause at its own client."""
        return not self.is_ok and not self.is_in_doubt

    def precedes(self, other: "Operation") -> bool:
        """Whether it was acknowledged before the other one began. An unknown write precedes nothing."""
        return self.is_ok and self.ended < other.started

    def may_affect(self, read: "Operation") -> bool:
        return not self.is_void and self.started <= read.ended

    def __str__(self) -> str:
        words = [self.action, self.value, f"({self.form})" if self.form else ""]
        if self.ttl_ms:
            words.append(f"ttl={self.ttl_ms}ms")
        if self.amount:
            words.append(f"{self.amount} from {self.accounts[0]} to {self.accounts[1]}")
        if self.source is not Source.REQUEST:
            words.append(f"({self.source.value})")
        reply = "" if self.result is None else f" {self.result}"
        request = " ".join(filter(None, words))
        outcome = self.outcome.value
        if self.is_void and not self.is_refused:
            outcome += ", although the client waited and its node lived:"
        return f"{self.started:.3f} to {self.ended:.3f} {self.client}: {request}: {outcome}{reply}"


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
    # Whether some of its clients leave before their answer. Each can hide a loss, so most keys have none.
    has_leavers: bool = False

    def having(self, *actions: str) -> list[Operation]:
        return [operation for operation in self.operations if operation.action in actions]

    def acknowledged(self, *actions: str) -> list[Operation]:
        return [operation for operation in self.having(*actions) if operation.is_ok]

    def is_fresh(self, read: Operation) -> bool:
        """Whether a read must reflect every write that preceded it."""
        return self.keyspace.has_fresh_reads or read.source is Source.SETTLED

    def __str__(self) -> str:
        return self.listing("history", self.operations)

    def excerpt(self) -> str:
        """The history, or some unknown outcomes of a long one. Those without a cause are preferred."""
        if len(self.operations) <= OPERATIONS_SHOWN:
            return str(self)
        unknown = [operation for operation in self.operations if operation.outcome is Outcome.UNKNOWN]
        shown = sorted(unknown, key=lambda operation: operation.is_in_doubt)[:UNKNOWN_OUTCOMES_SHOWN]
        title = f"{len(shown)} of {len(unknown)} unknown outcomes in the {len(self.operations)} operations"
        return self.listing(title, shown)

    def listing(self, title: str, operations: list[Operation]) -> str:
        operations = sorted(operations, key=lambda operation: operation.started)
        heading = f"{title} of {self.keyspace.name}/{self.name} {self.keyspace.options}".rstrip()
        return "\n  ".join([f"{heading}:", *map(str, operations)])


class Rule(enum.Enum):
    LOST = "an acknowledged write is missing"
    VANISHED = "a job has vanished, and no client that left or lost its node can have taken it"
    OVERWRITTEN = "an overwritten or deleted value has returned"
    REFUSED = "a write has taken effect, although it was refused, or was owed an answer and got none"
    INVENTED = "a read has returned what nobody wrote"
    DUPLICATED = "a write has taken effect twice"
    REORDERED = "writes are out of order"
    NOT_LINEARIZABLE = "the history is not linearizable"
    NOT_ATOMIC = "a part of an atomic step is visible"
    NOT_EXPIRED = "a key has outlived its expiry time"
    EXPIRED_EARLY = "a key has expired early"
    DIVERGED = "the nodes do not agree"
    UNANSWERED = "a client that waited at a living node was told that the outcome is unknown"
    NO_SPACE = "a request that needs no disk space was refused for the lack of it"


@dataclass
class Violation:
    rule: Rule
    key: Key
    # The read that shows it, and the writes that the read contradicts.
    read: Operation
    writes: tuple[Operation, ...] = ()

    def __str__(self) -> str:
        lines = [f"{self.key.workload}: {self.rule.value}", f"read:  {self.read}"]
        lines += [f"write: {write}" for write in self.writes[:WRITES_SHOWN]]
        if len(self.writes) > WRITES_SHOWN:
            lines.append(f"and {len(self.writes) - WRITES_SHOWN} further writes")
        return "\n  ".join(lines)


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
