"""Follows a key with a watch for a whole episode, and records each report as a read."""

import random
import threading
from contextlib import suppress

from calls import Refused, Request, label_of
from clients import Clients, describe
from history import Key, Source, now
from http_client import HttpClient
from sdk_client import SdkClient

RECONNECT_PAUSE_S = 1


class Watcher:
    def __init__(self, clients: Clients, key: Key, interface: str, chance: random.Random) -> None:
        self.clients = clients
        self.key = key
        self.interface = interface
        self.chance = chance
        self.client: SdkClient | HttpClient | None = None
        self.latest: list[str] | None = None
        self.stopping = threading.Event()

    def run(self) -> None:
        """Opens the watch again whenever it ends, as one over HTTP does with its node."""
        request = Request("watch", self.key.keyspace, self.key.name)
        while not self.stopping.is_set():
            client = self.clients.create(
                self.interface, self.clients.choose_host(self.interface, self.chance)
            )
            assert isinstance(client, SdkClient | HttpClient)
            self.client = client
            opened = now()
            with suppress(Refused):
                for values in client.watch(request):
                    report = describe(client, Request("get", self.key.keyspace, self.key.name), opened)
                    report.source = Source.WATCH
                    report.result = self.latest = sorted(map(label_of, values))
                    self.key.operations.append(report)
            self.client = None
            client.close()
            self.stopping.wait(RECONNECT_PAUSE_S)

    def stop(self) -> None:
        """Asks the watcher to end. Repeat it until it has, since it may be opening another watch."""
        self.stopping.set()
        if client := self.client:
            client.interrupt()
