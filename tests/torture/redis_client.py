"""A client of the Redis gateway."""

import socket
from collections.abc import Sequence
from io import BufferedReader
from typing import Any

from calls import (
    FIELD,
    REPLY_TIMEOUT_S,
    Client,
    Refused,
    Request,
    Unknown,
    connect,
    is_readable,
    label_of,
    no_reply,
)
from check_streams import DELIVERED_MAX, Entry, StreamState, entry_id
from history import Doubt
from network import Host

PORT = 6379
Command = Sequence[object]

# The recipient is not declared, so that transfers lock their accounts in any order.
TRANSFER = """
    redis.call('SET', KEYS[1], (redis.call('GET', KEYS[1]) or 0) - ARGV[2])
    return redis.call('INCRBY', ARGV[1], ARGV[2])"""
AUDIT = "return redis.call('MGET', unpack(KEYS))"
ONE_COMMAND = "return redis.call(unpack(ARGV))"
GROUP = "group"
BLOCK_S = 0.3
POPS = {"list": "LPOP", "set": "SPOP", "sorted_set": "ZPOPMIN", "string": "GETDEL"}
STREAM_ACTIONS = frozenset("create_group append deliver claim acknowledge erase trim inspect".split())
# Rate limiters whose window begins with the first hit, or at a multiple of its length.
SLIDING_WINDOW = """
    local hits = redis.call('INCR', KEYS[1])
    if hits == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
    return hits"""
FIXED_WINDOW = """
    local hits = redis.call('INCR', KEYS[1])
    if hits == 1 then
        local time = redis.call('TIME')
        local now = time[1] * 1000 + math.floor(time[2] / 1000)
        redis.call('PEXPIREAT', KEYS[1], string.format('%.0f', now - now % ARGV[1] + ARGV[1]))
    end
    return hits"""


class ErrorReply(str):
    pass


class RedisClient(Client):
    interface = "redis"
    actions = STREAM_ACTIONS.union(
        "get put delete swap increment count add remove elements pop transfer audit hit ttl".split(),
        ["observe", "estimate", "move"],
    )

    def __init__(self, host: Host, number: int) -> None:
        super().__init__(host, number)
        self.connection: tuple[socket.socket, BufferedReader] | None = None
        self.database = 0

    def perform(self, request: Request) -> Any:
        self.prepare(request.keyspace.database)
        self.set_timeout(request.timeout_s)
        key = request.key
        value = request.value
        match request.action, request.shape:
            case "get", _:
                return listed(self.call("GET", key))
            case "put", _:
                self.call("SET", key, value, *(["PX", request.ttl_ms] if request.ttl_ms else []))
            case "delete", _:
                self.call("DEL", key)
            case "swap", _:
                return listed(self.call("SET", key, value, "GET"))
            case "increment", shape:
                return self.call("HINCRBY", key, FIELD, 1) if shape == "map" else self.call("INCR", key)
            case "count", shape:
                return int((self.call("HGET", key, FIELD) if shape == "map" else self.call("GET", key)) or 0)
            case "add", "string":
                self.call("SET", key, value)
            case "elements", "string":
                return listed(self.call("GET", key))
            case "add", "two_lists":
                self.call("RPUSH", key, value)
            case "move", _:
                words = [key, taken(key), "LEFT", "RIGHT"]
                command = ["BLMOVE", *words, BLOCK_S] if request.form == "blocking" else ["LMOVE", *words]
                return listed(self.call(*command))
            case "elements", "two_lists":
                moved, waiting = self.block(["LRANGE", taken(key), 0, -1], ["LRANGE", key, 0, -1])
                return moved + waiting
            case "add" | "remove" | "elements", shape:
                reply = self.call(*collection_command(request))
                return {"add": None, "remove": bool(reply), "elements": reply}[request.action]
            case "pop", _:
                return self.pop(request)
            case "transfer", _:
                self.transfer(request)
            case "audit", "block":
                return [int(reply or 0) for reply in self.block(*(["GET", one] for one in request.accounts))]
            case "audit", _:
                balances = self.call("EVAL", AUDIT, len(request.accounts), *request.accounts)
                return [int(balance or 0) for balance in balances]
            case "hit", _:
                return self.hit(request)
            case "ttl", _:
                return self.call("PTTL", key)
            case "observe", _:
                self.call("PFADD", key, value)
            case "estimate", _:
                return self.call("PFCOUNT", key)
            case action, _ if action in STREAM_ACTIONS:
                return self.use_stream(request)
        return None

    def call_in_form(self, request: Request, command: Command) -> Any:
        if request.form == "block":
            return self.block(command)[0]
        if request.form == "script":
            return self.call("EVAL", ONE_COMMAND, 1, request.key, *command)
        return self.call(*command)

    def pop(self, request: Request) -> list[str]:
        name = POPS[request.shape]
        if request.form == "blocking":
            # The reply starts with the key.
            return list(self.call(f"B{name}", request.key, BLOCK_S) or [])[1:2]
        reply = self.call_in_form(request, [name, request.key])
        # A member of a sorted set comes with its score.
        return reply[:1] if request.shape == "sorted_set" else listed(reply)

    def use_stream(self, request: Request) -> Any:
        try:
            reply = self.call_in_form(request, stream_command(request, self.name))
        except Refused as error:
            if str(error).startswith("BUSYGROUP"):
                return None
            if request.action == "inspect" and str(error).startswith("ERR no such key"):
                return StreamState([], 0, (0, 0), [])
            raise
        match request.action:
            case "append":
                return entry_id(reply)
            case "deliver":
                return stream_entries(reply[0][1]) if reply else []
            case "claim":
                return stream_entries(reply[1])
            case "inspect":
                return stream_state(reply)
        return reply

    def transfer(self, request: Request) -> None:
        sender, recipient = request.accounts
        amount = request.amount
        if request.shape == "block":
            self.block(["DECRBY", sender, amount], ["INCRBY", recipient, amount])
        elif request.shape == "script":
            self.call("EVAL", TRANSFER, 1, sender, recipient, amount)
        else:
            try:
                self.call("WATCH", sender, recipient)
                first, second = (int(self.call("GET", account) or 0) for account in request.accounts)
            except (Refused, Unknown) as error:
                # Closing the connection ends its watch.
                self.close()
                raise Refused(str(error)) from error
            self.block(["SET", sender, first - amount], ["SET", recipient, second + amount])

    def hit(self, request: Request) -> Any:
        """Writes a key in one atomic step that leaves it with an expiry time."""
        key = request.key
        window_ms = request.ttl_ms
        draft = f"{key}-draft"
        match request.shape:
            case "sliding" | "fixed":
                script = SLIDING_WINDOW if request.shape == "sliding" else FIXED_WINDOW
                return self.call("EVAL", script, 1, key, window_ms)
            case "rename":
                return self.block(["SET", draft, 1, "PX", window_ms], ["RENAME", draft, key])
            case "copy":
                return self.block(["SET", draft, 1, "PX", window_ms], ["COPY", draft, key, "REPLACE"])
            case _:
                return self.block(["INCR", key], ["PEXPIRE", key, window_ms])

    def prepare(self, database: int) -> None:
        # An idle connection is readable only if the node has closed it.
        if self.connection and is_readable(self.connection[0].fileno()):
            self.close()
        if not self.connection:
            connection = connect(self.host, PORT)
            self.connection = (connection, connection.makefile("rb"))
            self.database = 0
        self.set_timeout(REPLY_TIMEOUT_S)
        if database != self.database:
            try:
                self.call("SELECT", database)
            except (Refused, Unknown) as error:
                self.close()
                raise Refused(str(error)) from error
            self.database = database

    def set_timeout(self, timeout_s: float) -> None:
        assert self.connection
        self.connection[0].settimeout(timeout_s)

    def call(self, *words: object) -> Any:
        return checked(self.exchange([list(words)])[0])

    def block(self, *commands: Command) -> list[Any]:
        replies = self.exchange([["MULTI"], *commands, ["EXEC"]])
        if isinstance(replies[0], ErrorReply):
            raise Unknown(f"the commands may have run without MULTI: {replies}")
        results: list[Any] | None = checked(replies[-1])
        if results is None:
            raise Refused("a watched key has changed")
        errors = [result for result in results if isinstance(result, ErrorReply)]
        if len(errors) == len(results) and not any(error.startswith("UNKNOWN") for error in errors):
            raise Refused(errors[0])
        if errors:
            is_reported = any(error.startswith("UNKNOWN") for error in errors)
            doubt = Doubt.REPORTED if is_reported else Doubt.PARTIAL
            raise Unknown(f"a part of the block has failed: {results}", doubt)
        return results

    def exchange(self, commands: list[Command]) -> list[Any]:
        assert self.connection
        connection, reader = self.connection
        try:
            connection.sendall(b"".join(map(encode, commands)))
            return [read_reply(reader) for _ in commands]
        except OSError as error:
            self.close()
            raise no_reply(error) from error

    def close(self) -> None:
        for part in self.connection or ():
            part.close()
        self.connection = None


def taken(key: str) -> str:
    """The list to which the jobs of a key move."""
    return f"{key}-taken"


def collection_command(request: Request) -> Command:
    key = request.key
    value = request.value
    commands: dict[str, list[Command]] = {
        "set": [["SADD", key, value], ["SREM", key, value], ["SMEMBERS", key]],
        "list": [["RPUSH", key, value], ["LREM", key, 0, value], ["LRANGE", key, 0, -1]],
        "map": [["HSET", key, value, 1], ["HDEL", key, value], ["HKEYS", key]],
        "sorted_set": [["ZADD", key, 1, value], ["ZREM", key, value], ["ZRANGE", key, 0, -1]],
    }
    return commands[request.shape][["add", "remove", "elements"].index(request.action)]


def stream_command(request: Request, consumer: str) -> Command:
    key = request.key
    value = request.value
    wait = ["BLOCK", round(1000 * BLOCK_S)] if request.form == "blocking" else []
    commands: dict[str, Command] = {
        "create_group": ["XGROUP", "CREATE", key, GROUP, 0, "MKSTREAM"],
        "append": ["XADD", key, "*", FIELD, value],
        "deliver": [
            "XREADGROUP",
            "GROUP",
            GROUP,
            consumer,
            "COUNT",
            DELIVERED_MAX,
            *wait,
            "STREAMS",
            key,
            ">",
        ],
        "claim": ["XAUTOCLAIM", key, GROUP, consumer, 0, 0, "COUNT", DELIVERED_MAX],
        "acknowledge": ["XACK", key, GROUP, value],
        "erase": ["XDEL", key, value],
        "trim": ["XTRIM", key, "MINID", value],
        "inspect": ["XINFO", "STREAM", key, "FULL", "COUNT", 0],
    }
    return commands[request.action]


def stream_entries(reply: list[Any]) -> list[Entry]:
    return [(entry_id(entry), label_of(value)) for entry, (_, value) in reply]


def stream_state(reply: list[Any]) -> StreamState:
    def named(pairs: list[Any]) -> dict[str, Any]:
        return dict(zip(pairs[::2], pairs[1::2], strict=True))

    stream = named(reply)
    group = named(stream["groups"][0]) if stream["groups"] else {}
    return StreamState(
        stream_entries(stream["entries"]),
        stream["length"],
        entry_id(group.get("last-delivered-id", "0-0")),
        [entry_id(pending[0]) for pending in group.get("pending", [])],
    )


def listed(value: str | None) -> list[str]:
    return [] if value is None else [value]


def checked(reply: Any) -> Any:
    if isinstance(reply, ErrorReply):
        raise Unknown(reply) if reply.startswith("UNKNOWN") else Refused(reply)
    return reply


def encode(command: Command) -> bytes:
    words = [str(word).encode() for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def read_reply(reader: BufferedReader) -> Any:
    line = reader.readline()
    if not line.endswith(b"\r\n"):
        raise ConnectionError("the node closed the connection")
    kind = line[:1]
    text = line[1:-2].decode(errors="replace")
    if kind in b"+-":
        return text if kind == b"+" else ErrorReply(text)
    number = int(text)
    if kind == b":":
        return number
    if number < 0:
        return None
    if kind == b"*":
        return [read_reply(reader) for _ in range(number)]
    data = reader.read(number + 2)
    if len(data) < number + 2:
        raise ConnectionError("the node closed the connection")
    return data[:-2].decode(errors="replace")
