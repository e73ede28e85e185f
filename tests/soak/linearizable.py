"""The workloads of the linearizable keyspace."""

from connections import LINEARIZABLE, Client, Setback
from workload import WINDOW, Workload, strings


class ListQueue(Workload):
    name = "list as a queue"
    KEY = "list"

    def step(self, client: Client) -> None:
        oldest = self.number - WINDOW
        before = strings(range(max(1, oldest), self.number))
        found = client.redis(LINEARIZABLE, "LRANGE", self.KEY, 0, -1)
        self.expect(found, before, before + self.current(), strings(self.window()))
        if str(self.number) not in found:
            client.redis(LINEARIZABLE, "RPUSH", self.KEY, self.number)
        if str(oldest) in found:
            self.expect(client.redis(LINEARIZABLE, "BLPOP", self.KEY, 5), [self.KEY, str(oldest)])


class Schedule(Workload):
    """A sorted set large enough to be stored in pages, which fill at one end and empty at the other."""

    name = "large sorted set"
    KEY = "schedule"
    MEMBERS = 2000

    def member(self, number: int) -> str:
        return f"{number:0100}"

    def prepare(self, client: Client) -> None:
        pairs = [word for number in range(1 - self.MEMBERS, 1) for word in (number, self.member(number))]
        client.redis(LINEARIZABLE, "ZADD", self.KEY, *pairs)

    def step(self, client: Client) -> None:
        oldest = self.number - self.MEMBERS
        client.redis(LINEARIZABLE, "ZADD", self.KEY, self.number, self.member(self.number))
        self.expect(client.redis(LINEARIZABLE, "ZREM", self.KEY, self.member(oldest)), ["1"], ["0"])
        self.expect(client.redis(LINEARIZABLE, "ZRANGE", self.KEY, 0, 0), [self.member(oldest + 1)])
        self.expect(client.redis(LINEARIZABLE, "ZCARD", self.KEY), [str(self.MEMBERS)])


class Stream(Workload):
    """Each entry is read by a new consumer, which then leaves the group."""

    name = "stream"
    KEY = "stream"
    GROUP = "workers"

    def prepare(self, client: Client) -> None:
        client.redis(LINEARIZABLE, "DEL", self.KEY)
        client.redis(LINEARIZABLE, "XGROUP", "CREATE", self.KEY, self.GROUP, 0, "MKSTREAM")

    def step(self, client: Client) -> None:
        entry_id = f"{self.number}-0"
        entry = [entry_id, "number", str(self.number)]
        consumer = f"worker-{self.number}"
        if not (self.is_repeat and client.redis(LINEARIZABLE, "XRANGE", self.KEY, entry_id, entry_id)):
            client.redis(LINEARIZABLE, "XADD", self.KEY, "MAXLEN", WINDOW, *entry)
        read = client.redis(
            LINEARIZABLE, "XREADGROUP", "GROUP", self.GROUP, consumer, "STREAMS", self.KEY, ">"
        )
        self.expect(read, [self.KEY, *entry], [])
        self.expect(client.redis(LINEARIZABLE, "XACK", self.KEY, self.GROUP, entry_id), ["1"], ["0"])
        client.redis(LINEARIZABLE, "XGROUP", "DELCONSUMER", self.KEY, self.GROUP, consumer)
        self.expect(client.redis(LINEARIZABLE, "XLEN", self.KEY), [str(len(self.window()))])


class Transactions(Workload):
    """Each transaction writes two long-lived keys, creates a key, and deletes its predecessor's."""

    name = "transaction"
    KEYS = ("debit", "credit")

    def step(self, client: Client) -> None:
        receipt = f"receipt:{self.number}"
        old_receipt = f"receipt:{self.number - 1}"
        client.redis(LINEARIZABLE, "WATCH", *self.KEYS)
        found = client.redis(LINEARIZABLE, "MGET", *self.KEYS, old_receipt, receipt)
        self.expect(found, 3 * self.previous(), 3 * self.current())
        client.redis(LINEARIZABLE, "MULTI")
        for key in (*self.KEYS, receipt):
            client.redis(LINEARIZABLE, "SET", key, self.number)
        client.redis(LINEARIZABLE, "DEL", old_receipt)
        if not client.redis(LINEARIZABLE, "EXEC"):
            raise Setback("the transaction was aborted")


class Scripts(Workload):
    name = "script"
    KEY = "sequence"
    VARIANTS = 32
    SCRIPT = """
        local previous = redis.call('GET', KEYS[1])
        redis.call('SET', KEYS[1], ARGV[1])
        redis.call('SET', KEYS[2], cjson.encode({holder = ARGV[1]}), 'EX', 5)
        return previous
    """

    def step(self, client: Client) -> None:
        script = f"{self.SCRIPT} -- variant {self.number % self.VARIANTS}"
        found = client.redis(LINEARIZABLE, "EVAL", script, 2, self.KEY, f"lease:{self.number}", self.number)
        self.expect(found, self.previous(), self.current())
