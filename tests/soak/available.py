"""The workloads of available keyspaces."""

import base64
import random
import time
from collections import deque

from connections import AVAILABLE, Client
from workload import WINDOW, Workload, strings


class BlindWrites(Workload):
    name = "overwrite without a context"
    KEY = "default/blind"

    def step(self, client: Client) -> None:
        self.expect(client.get(self.KEY).values, self.previous(), self.current())
        client.put(self.KEY, self.number)


class CausalWrites(Workload):
    name = "overwrite with a context"
    KEY = "default/causal"

    def prepare(self, client: Client) -> None:
        self.siblings_until = 0

    def step(self, client: Client) -> None:
        entry = client.get(self.KEY)
        values = entry.values
        # A write whose outcome was unknown may arrive late, as a sibling of a later one.
        if self.number <= self.siblings_until and len(values) > 1:
            values = [max(values, key=int)]
        self.expect(values, self.previous(), self.current())
        if self.is_repeat:
            self.siblings_until = self.number + WINDOW
        client.put(self.KEY, self.number, entry.context)


class Strings(Workload):
    name = "SET"
    KEY = "string"

    def step(self, client: Client) -> None:
        self.expect(client.redis(AVAILABLE, "GET", self.KEY), self.previous(), self.current())
        client.redis(AVAILABLE, "SET", self.KEY, self.number)


class LargeValues(Workload):
    """Its keys exceed a memtable, so it drives flushes, compactions and the log's truncation."""

    name = "overwrite of large values"
    KEYS = 192
    RANDOM_BYTES = 36 * 1024

    def prepare(self, client: Client) -> None:
        for number in range(1 - self.KEYS, 1):
            client.redis(AVAILABLE, "SET", self.key(number), self.value(number))

    def key(self, number: int) -> str:
        return f"large:{number % self.KEYS}"

    def value(self, number: int) -> str:
        content = random.Random(str(number)).randbytes(self.RANDOM_BYTES)
        return f"{number}:{base64.b64encode(content).decode()}"

    def step(self, client: Client) -> None:
        key = self.key(self.number)
        value = self.value(self.number)
        self.expect(client.redis(AVAILABLE, "GET", key), [self.value(self.number - self.KEYS)], [value])
        client.redis(AVAILABLE, "SET", key, value)


class Deletes(Workload):
    """No key is used twice, so each leaves a tombstone."""

    name = "put and delete"

    def step(self, client: Client) -> None:
        client.put(f"default/item:{self.number}", self.number)
        oldest = self.number - WINDOW
        if oldest < 1:
            return
        entry = client.get(f"default/item:{oldest}")
        self.expect(entry.values, [str(oldest)], [])
        client.delete(f"default/item:{oldest}", entry.context if oldest % 2 else None)
        deleted = random.randint(1, oldest)
        self.expect(client.get(f"default/item:{deleted}").values, [])


class Expiry(Workload):
    name = "TTL"
    TTL_S = 5

    def prepare(self, client: Client) -> None:
        # The number of each key, and a time at which it must have expired.
        self.deadlines: deque[tuple[int, float]] = deque()

    def step(self, client: Client) -> None:
        key = f"session:{self.number}"
        started = time.monotonic()
        client.redis(AVAILABLE, "SET", key, self.number, "EX", self.TTL_S)
        found = client.redis(AVAILABLE, "GET", key)
        if time.monotonic() < started + self.TTL_S - 1:
            self.expect(found, self.current())
        expired = 0
        while self.deadlines and self.deadlines[0][1] < time.monotonic():
            expired = self.deadlines.popleft()[0]
        self.expect(client.redis(AVAILABLE, "GET", f"session:{expired}"), [])
        self.deadlines.append((self.number, time.monotonic() + self.TTL_S + 1))


class Counter(Workload):
    name = "counter"
    KEY = "counter"

    def prepare(self, client: Client) -> None:
        self.attempts = 0

    def step(self, client: Client) -> None:
        self.attempts += 1
        client.redis(AVAILABLE, "INCR", self.KEY)
        count = int(client.redis(AVAILABLE, "GET", self.KEY)[0])
        # Each attempt with a setback may have been applied.
        self.expect(count, min(max(count, self.number), self.attempts))


class Collections(Workload):
    name = "hash and set"
    HASH = "hash"
    SET = "set"

    def step(self, client: Client) -> None:
        client.redis(AVAILABLE, "HSET", self.HASH, self.number, self.number)
        client.redis(AVAILABLE, "HDEL", self.HASH, self.number - WINDOW)
        client.redis(AVAILABLE, "SADD", self.SET, self.number)
        client.redis(AVAILABLE, "SREM", self.SET, self.number - WINDOW)
        expected = strings(self.window())
        self.expect(sorted(client.redis(AVAILABLE, "HVALS", self.HASH), key=int), expected)
        self.expect(sorted(client.redis(AVAILABLE, "SMEMBERS", self.SET), key=int), expected)


class GroupQueue(Workload):
    """Reads the head of a group, which lies behind all its deleted keys."""

    name = "group as a queue"

    def key(self, number: int) -> str:
        return f"{{jobs}}{number:012}"

    def step(self, client: Client) -> None:
        client.put(f"queues/{self.key(self.number)}", self.number)
        if self.number > WINDOW:
            client.delete(f"queues/{self.key(self.number - WINDOW)}")
        query = "kv/queues?group=jobs&limit=1"
        page = client.http("GET", query)
        while not page["items"] and page["cursor"]:
            page = client.http("GET", f"{query}&cursor={page['cursor']}")
        self.expect([item["key"] for item in page["items"]], [self.key(self.window()[0])])
