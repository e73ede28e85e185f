"""The workloads that wait for changes, and those whose connections come and go."""

import json
import socket
import struct
import time
from contextlib import closing
from typing import NamedTuple

from resp import Connection

from connections import AVAILABLE, LINEARIZABLE, Address, Client, Setback, Watch, texts, values_of
from workload import WINDOW, Workload

HEARD_WITHIN_S = 20
# Pub/sub may lose a message while a node is down, so its step is repeated sooner.
MESSAGE_WITHIN_S = 3
# With this value of SO_LINGER, closing a socket resets its connection.
RESET_ON_CLOSE = struct.pack("ii", 1, 0)


def await_value(watch: Watch, value: str) -> None:
    deadline = time.monotonic() + HEARD_WITHIN_S
    while watch.next_values() != [value]:
        if time.monotonic() > deadline:
            raise Setback(f"the watch has not reported {value}")


class LongWatch(Workload):
    """One watch on the survivor, which stays open unless the step has a setback."""

    name = "watch"
    KEY = "default/watched"

    def __init__(self, survivor: Address) -> None:
        super().__init__()
        self.survivor = survivor
        self.watch: Watch | None = None

    def step(self, client: Client) -> None:
        self.watch = self.watch or Watch(self.survivor, self.KEY)
        client.put(self.KEY, self.number)
        await_value(self.watch, str(self.number))

    def close(self) -> None:
        if self.watch:
            self.watch.close()
        self.watch = None


class PubSub(Workload):
    """One subscriber on the survivor, which moves to a new channel in each step."""

    name = "pub/sub"

    def __init__(self, survivor: Address) -> None:
        super().__init__()
        self.survivor = survivor
        self.subscriber: Connection | None = None

    def step(self, client: Client) -> None:
        self.subscriber = self.subscriber or Connection(self.survivor.redis, AVAILABLE)
        self.subscriber.socket.settimeout(MESSAGE_WITHIN_S)
        channel = f"news:{self.number}"
        self.expect(texts(self.subscriber.call("SUBSCRIBE", channel)), ["subscribe", channel, "1"])
        client.redis(AVAILABLE, "PUBLISH", channel, self.number)
        self.expect(texts(self.subscriber.read()), ["message", channel, str(self.number)])
        self.subscriber.send([["UNSUBSCRIBE", channel]])
        # The message of an earlier attempt may still arrive.
        while texts(self.subscriber.read())[0] != "unsubscribe":
            pass

    def close(self) -> None:
        if self.subscriber:
            self.subscriber.close()
        self.subscriber = None


class Copy(NamedTuple):
    position: str
    values: list[str]


class Feed(Workload):
    """Keeps a mirror of a sliding window of keys."""

    name = "feed"

    def prepare(self, client: Client) -> None:
        self.cursor: str | None = None
        self.mirror: dict[str, Copy] = {}

    def step(self, client: Client) -> None:
        client.put(f"changes/{self.number}", self.number)
        client.delete(f"changes/{self.number - WINDOW}")
        expected = {str(number): [str(number)] for number in self.window()}
        deadline = time.monotonic() + HEARD_WITHIN_S
        while {key: copy.values for key, copy in self.mirror.items()} != expected:
            if time.monotonic() > deadline:
                raise Setback(f"the feed's mirror is {self.mirror} instead of {expected}")
            self.poll(client)

    def poll(self, client: Client) -> None:
        batch = client.http("POST", "feed/changes", json.dumps({"cursor": self.cursor}))
        reported = {event.get("key") for event in batch["events"]}
        for event in batch["events"]:
            if event.get("event") == "resync":
                for key, copy in list(self.mirror.items()):
                    if event["from"] <= copy.position < event["to"] and key not in reported:
                        del self.mirror[key]
            elif event["found"]:
                self.mirror[event["key"]] = Copy(event["position"], values_of(event))
            else:
                self.mirror.pop(event["key"], None)
        self.cursor = batch["cursor"]


class Visitors(Workload):
    """Connections that end without cleaning up: in a watch, a subscription, a blocking pop and a MULTI."""

    name = "abandoned connections"

    def step(self, client: Client) -> None:
        name = f"visitor:{self.number}"
        with closing(Watch(client.address, f"default/{name}")) as watch:
            self.expect(watch.next_values() or [], [])
        conversations = [
            [["PSUBSCRIBE", f"{name}:*"]],
            [["CLIENT", "SETNAME", name], ["BLPOP", name, "0"]],
            [["WATCH", name], ["MULTI"], ["SET", name, "abandoned"]],
        ]
        for commands in conversations:
            with closing(Connection(client.address.redis, LINEARIZABLE)) as connection:
                connection.send(commands)
                connection.read()
                if self.number % 2:
                    connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        self.expect(client.redis(LINEARIZABLE, "GET", name), [])
