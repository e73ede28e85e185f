"""The workloads. Each is a function that takes one step: a request, or a few in a row.

All workers and interfaces share a few current keys. A key is retired after some steps, so that its history
stays short, and no later write hides a loss.
"""

import itertools
import random
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any

from answers import is_owed_answer
from calls import PATIENT_S, REPLY_TIMEOUT_S, Request
from check_bank import BASE, TRANSFERS_MAX
from check_values import NUMBER_SPACING
from clients import Clients, choose_interface
from history import LINEARIZABLE, SLOPPY, Key, Keyspace, Operation
from waiters import Waiters

STEPS_PER_KEY = 20
BURST = (2, 6)
NUMBER_WRITES_MAX = 4
SHAPES = ["set", "list", "map", "sorted_set"]
# The forms of a pop for each type of queue. A `string` holds one job, for `GETDEL`.
POP_FORMS = {
    "list": ["", "", "blocking", "blocking", "block", "script"],
    "sorted_set": ["", "", "blocking", "script"],
    "set": ["", "", "block"],
    "string": [""],
}
QUEUE_SHAPES = ["list", "list", "list", "sorted_set", "set", "string"]
# One in so many keys has clients that leave. The others' clients wait for every answer that they are owed.
LEAVERS_EVERY = 4
LEAVER_TIMEOUTS_S = [0.01, 0.1, 1, REPLY_TIMEOUT_S, PATIENT_S, PATIENT_S]
ACCOUNTS = 5
# The elements e0 to e19 have different registers, and a sketch counts any subset of them exactly.
SKETCH_ELEMENTS_MAX = 20
# Large values fill the memtables, so that the nodes flush and compact.
PADDING_BYTES = [0, 0, 0, 0, 100, 2000, 65536]
TTL_MS = (50, 6000)
WINDOWS_MS = [2, 10, 25, 100, 1000]
RECENT_EXPIRING_KEYS = 6
WATCHED_KEYSPACES = [LINEARIZABLE, SLOPPY]


class Keys:
    """The keys of one episode."""

    numbers = itertools.count(1)

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.all: list[Key] = []
        self.current: dict[tuple[str, Keyspace, str], tuple[Key, int]] = {}
        self.expiring: list[Key] = []
        self.watched: list[Key] = []
        self.waiters = Waiters()

    def create(self, workload: str, keyspace: Keyspace, kind: str, shape: str = "") -> Key:
        number = next(self.numbers)
        key = Key(f"{workload}-{number}", keyspace, kind, workload, shape)
        key.has_leavers = number % LEAVERS_EVERY == 0
        if kind == "bank":
            key.accounts = tuple(f"{key.name}-{letter}" for letter in "abcdefgh"[:ACCOUNTS])
        self.all.append(key)
        return key

    def take(self, workload: str, keyspace: Keyspace, kind: str, shape: str = "") -> tuple[Key, int]:
        """The current key of this sort, and the number of earlier steps on it."""
        with self.lock:
            key, steps = self.current.get((workload, keyspace, shape), (None, STEPS_PER_KEY))
            if not key or steps >= STEPS_PER_KEY:
                key = self.create(workload, keyspace, kind, shape)
                steps = 0
            self.current[workload, keyspace, shape] = (key, steps + 1)
            return key, steps


class Worker:
    """One thread of the application."""

    padding_bytes = PADDING_BYTES

    def __init__(self, clients: Clients, keys: Keys, chance: random.Random) -> None:
        self.clients = clients
        self.keys = keys
        self.chance = chance

    def keyspace(self) -> Keyspace:
        return self.chance.choice([LINEARIZABLE, *self.clients.cluster.keyspaces])

    def send(self, key: Key, action: str, interface: str = "", **fields: Any) -> Operation | None:
        """Returns None if the answer is late. Its client then waits on, while the worker continues."""
        fields.setdefault("shape", key.shape)
        request = Request(action, key.keyspace, key.name, **fields)
        interface = interface or choose_interface(request, self.chance)
        if not is_owed_answer(action, request.form, key.keyspace, interface):
            return self.record(key, request, interface)
        timeout_s = self.chance.choice(LEAVER_TIMEOUTS_S) if key.has_leavers else PATIENT_S
        send = partial(self.record, key, replace(request, timeout_s=timeout_s), interface)
        return self.keys.waiters.wait(send, f"{action} of {key.name} through {interface}")

    def record(self, key: Key, request: Request, interface: str) -> Operation:
        operation = self.clients.send(request, self.chance, interface)
        key.operations.append(operation)
        return operation

    def send_burst(self, key: Key, action: str, **fields: Any) -> None:
        """Sends the same request several times at once, so that the nodes combine them."""
        request = Request(action, key.keyspace, key.name, key.shape, **fields)
        key.operations.extend(self.clients.send_at_once(request, self.chance, self.chance.randint(*BURST)))

    def element(self) -> str:
        return f"v{next(Keys.numbers)}"

    def value(self) -> str:
        padding = self.chance.choice(self.padding_bytes)
        return self.element() + (f"+{padding}" if padding else "")

    def happens(self, probability: float) -> bool:
        return self.chance.random() < probability


def write_value(worker: Worker, key: Key) -> None:
    if worker.happens(0.2):
        worker.send(key, "delete")
    elif key.keyspace.is_linearizable and worker.happens(0.4):
        worker.send(key, "swap", value=worker.value())
    else:
        worker.send(key, "put", value=worker.value())


def values(worker: Worker) -> None:
    key, _ = worker.keys.take("values", worker.keyspace(), "value")
    for _ in range(worker.chance.choice([0, 1, 1, 2])):
        write_value(worker, key)
    worker.send(key, "get")


def write_number(worker: Worker, key: Key) -> None:
    if worker.happens(0.7):
        worker.send(key, "put", "redis", value=str(next(Keys.numbers) * NUMBER_SPACING))
    else:
        worker.send(key, "increment" if worker.happens(0.7) else "delete", "redis")


def redis_strings(worker: Worker) -> None:
    """Plain `SET`s among `INCR`s and `DEL`s in an available keyspace, each through a random gateway."""
    available = [keyspace for keyspace in worker.clients.cluster.keyspaces if not keyspace.is_linearizable]
    key, _ = worker.keys.take("redis_strings", worker.chance.choice(available), "number")
    writes = worker.chance.randint(1, NUMBER_WRITES_MAX)
    # The writes either race, or follow each other so closely that a replica may still lack the previous one.
    with ThreadPoolExecutor(writes if worker.happens(0.3) else 1) as threads:
        list(threads.map(lambda _: write_number(worker, key), range(writes)))
    worker.send(key, "get", "redis")


def counters(worker: Worker) -> None:
    key, _ = worker.keys.take("counters", worker.keyspace(), "counter", worker.chance.choice(["", "map"]))
    if worker.happens(0.1):
        worker.send_burst(key, "increment")
    else:
        worker.send(key, "increment" if worker.happens(0.7) else "count")


def collections(worker: Worker) -> None:
    key, _ = worker.keys.take("collections", worker.keyspace(), "collection", worker.chance.choice(SHAPES))
    added = key.acknowledged("add")
    if worker.happens(0.2):
        worker.send(key, "elements")
    elif added and worker.happens(0.2):
        worker.send(key, "remove", value=worker.chance.choice(added).value)
    else:
        worker.send(key, "add", value=worker.element())


def expiry(worker: Worker) -> None:
    recent = worker.keys.expiring[-RECENT_EXPIRING_KEYS:]
    if recent and worker.happens(0.7):
        worker.send(worker.chance.choice(recent), "get")
        return
    key = worker.keys.create("expiry", worker.keyspace(), "expiring")
    if worker.happens(0.5):
        worker.send(key, "put", value=worker.value())
    worker.send(key, "put", value=worker.value(), ttl_ms=worker.chance.randint(*TTL_MS))
    worker.keys.expiring.append(key)


def limiters(worker: Worker) -> None:
    """A burst of scripts or blocks, each of which sets a near expiry time."""
    keyspace = worker.keyspace() if worker.happens(0.3) else LINEARIZABLE
    # By default, an available keyspace refuses scripts that write, and blocks across keys.
    variants = ["sliding", "fixed", "block", "rename", "copy"] if keyspace.is_linearizable else ["block"]
    variant = worker.chance.choice(variants)
    key, _ = worker.keys.take("limiters", keyspace, "limiter", variant)
    worker.send_burst(key, "hit", ttl_ms=worker.chance.choice(WINDOWS_MS))
    worker.send(key, "ttl")


def use_bank(worker: Worker, workload: str, interface: str, shape: str) -> None:
    key, steps = worker.keys.take(workload, LINEARIZABLE, "bank")
    assert steps < TRANSFERS_MAX
    if worker.happens(0.3):
        worker.send(key, "audit", interface, shape=shape, accounts=key.accounts)
    else:
        accounts = tuple(worker.chance.sample(key.accounts, 2))
        worker.send(key, "transfer", interface, shape=shape, accounts=accounts, amount=BASE**steps)


def transactions(worker: Worker) -> None:
    """Transfers in the SDK's transactions, atomic batches, scripts, and blocks after `WATCH`."""
    use_bank(worker, "transactions", "", worker.chance.choice(["script", "script", "watch"]))


def blocks(worker: Worker) -> None:
    """Transfers in plain `MULTI` blocks, which are atomic by default."""
    use_bank(worker, "blocks", "redis", "block")


def queues(worker: Worker) -> None:
    shape = worker.chance.choice(QUEUE_SHAPES)
    form = worker.chance.choice(POP_FORMS[shape])
    if shape == "string":
        key = worker.keys.create("queues", LINEARIZABLE, "queue", shape)
        worker.send(key, "add", value=worker.value())
        worker.send(key, "pop", form=form)
        return
    key, _ = worker.keys.take("queues", LINEARIZABLE, "queue", shape)
    if worker.happens(0.5):
        worker.send(key, "add", value=worker.value() if shape == "list" else worker.element())
    elif worker.happens(0.1):
        worker.send(key, "elements")
    else:
        worker.send(key, "pop", form=form)


def moves(worker: Worker) -> None:
    """A reliable queue. Its jobs move to a second list, so not even a client that leaves can lose one."""
    key, _ = worker.keys.take("moves", LINEARIZABLE, "collection", "two_lists")
    if worker.happens(0.5):
        worker.send(key, "add", value=worker.value())
    elif worker.happens(0.2):
        worker.send(key, "elements", form="block")
    else:
        worker.send(key, "move", form=worker.chance.choice(["", "blocking"]))


def streams(worker: Worker) -> None:
    """Produces and consumes in one group. Each command goes alone, in a block or in a script."""
    key, _ = worker.keys.take("streams", LINEARIZABLE, "stream")

    def send(action: str, value: str = "") -> Operation | None:
        forms = ["", "", "block", "script", "blocking" if action == "deliver" else ""]
        return worker.send(key, action, value=value, form=worker.chance.choice(forms))

    if not key.acknowledged("create_group"):
        worker.send(key, "create_group")
    if not key.acknowledged("create_group"):
        return
    appended = key.acknowledged("append")
    if not appended or worker.happens(0.45):
        send("append", worker.value())
    elif worker.happens(0.15):
        send(worker.chance.choice(["erase", "trim"]), "{}-{}".format(*worker.chance.choice(appended).result))
    elif worker.happens(0.2):
        send("inspect")
    else:
        received = send("claim" if worker.happens(0.25) else "deliver")
        if received and received.is_ok and worker.happens(0.7):
            for entry, _ in received.result:
                send("acknowledge", "{}-{}".format(*entry))


def sketches(worker: Worker) -> None:
    key, steps = worker.keys.take("sketches", worker.keyspace(), "sketch")
    assert steps < SKETCH_ELEMENTS_MAX
    if worker.happens(0.7):
        worker.send(key, "observe", value=f"e{steps}")
    else:
        worker.send(key, "estimate")


def watches(worker: Worker) -> None:
    """Changes a key that `watchers.py` follows."""
    write_value(worker, worker.chance.choice(worker.keys.watched))


STEPS: dict[str, Callable[[Worker], None]] = {
    step.__name__: step
    for step in (
        values,
        redis_strings,
        counters,
        collections,
        expiry,
        limiters,
        transactions,
        blocks,
        queues,
        moves,
        streams,
        sketches,
        watches,
    )
}
# The last three have their own modules, and run once in each episode.
WEIGHTS = {
    "values": 5,
    "redis_strings": 3,
    "counters": 4,
    "collections": 6,
    "expiry": 2,
    "limiters": 2,
    "transactions": 2,
    "blocks": 1,
    "queues": 4,
    "moves": 1,
    "streams": 3,
    "sketches": 1,
    "watches": 1,
    "backups": 1,
    "mirrors": 1,
    "repositories": 1,
}


def final_read(key: Key) -> Request:
    """The request that reads the whole state of a key."""
    actions = {
        "counter": "count",
        "collection": "elements",
        "queue": "elements",
        "stream": "inspect",
        "sketch": "estimate",
        "bank": "audit",
        "limiter": "ttl",
    }
    action = actions.get(key.kind, "get")
    form = "block" if key.shape == "two_lists" else ""
    return Request(action, key.keyspace, key.name, key.shape, accounts=key.accounts, form=form)
