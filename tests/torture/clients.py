"""Sends each request through a client that is chosen at random, and describes its outcome."""

import itertools
import math
import random
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from answers import is_owed_answer
from calls import Client, Refused, Request, Unknown, expand, label_of
from cluster import Cluster
from history import LOCAL, Failure, Operation, Outcome, now
from http_client import HttpClient
from network import Host
from redis_client import RedisClient
from sdk_client import SdkClient

INTERFACES = {kind.interface: kind for kind in (SdkClient, HttpClient, RedisClient)}
# Each host has one long-lived client of each interface. A short-lived one starts whenever all are busy, and
# for this share of the other requests.
SHORT_LIVED_SHARE = 0.06
SHORT_LIVED_REQUESTS = [1, 3, 10, 60]
# An idle SDK client costs CPU time, since it probes every node.
IDLE_PER_HOST_MAX = {"sdk": 2, "http": 4, "redis": 4}
# The share of requests that may also go to a node that is down or frozen.
BLIND_SHARE = 0.1
# Handshakes are costly. Without this limit, a slow cluster would get more of them, and become slower still.
SDK_START_INTERVAL_S = 0.7
ANSWERS_WITHIN_S = 90
RETRY_PAUSE_S = 0.3
REDIS_ONLY_SHAPES = ("string", "two_lists")


class Clients:
    def __init__(self, cluster: Cluster, driver: Path) -> None:
        self.cluster = cluster
        self.driver = driver
        self.lock = threading.Lock()
        self.last_sdk_start = 0.0
        self.numbers = itertools.count(1)
        self.idle: defaultdict[tuple[str, Host], list[Client]] = defaultdict(list)
        self.long_lived: dict[tuple[str, Host], Client] = {}
        self.requests_left: dict[Client, float] = {}

    def send(self, request: Request, chance: random.Random, interface: str = "", site: str = "") -> Operation:
        """Sends a request through any client that supports it."""
        interface = interface or choose_interface(request, chance, site)
        return self.send_through(
            self.borrow(interface, self.choose_host(interface, chance, site), chance), request
        )

    def send_at_once(self, request: Request, chance: random.Random, count: int) -> list[Operation]:
        """Sends a request through several clients of one host at once, as a busy application does."""
        interface = choose_interface(request, chance)
        host = self.choose_host(interface, chance)
        # Each further SDK client would be another process.
        clients = [
            self.borrow(interface, host, chance)
            for _ in range(min(count, 2) if interface == "sdk" else count)
        ]
        with ThreadPoolExecutor(len(clients)) as threads:
            return list(threads.map(lambda client: self.send_through(client, request), clients))

    def send_through(self, client: Client, request: Request) -> Operation:
        try:
            return perform(client, request)
        finally:
            self.give_back(client)

    def insist(self, request: Request, chance: random.Random, site: str = "") -> Operation:
        """Repeats a read, through one client after another, until the healthy cluster answers it."""
        deadline = now() + ANSWERS_WITHIN_S
        while not (read := self.send(request, chance, site=site)).is_ok:
            if now() > deadline:
                raise Failure(f"{request.keyspace.name}/{request.key} cannot be read: {read}")
            time.sleep(RETRY_PAUSE_S)
        return read

    def choose_host(self, interface: str, chance: random.Random, site: str = "") -> Host:
        if interface == "sdk":
            hosts = self.cluster.applications
        else:
            members = self.cluster.members
            running = [machine for machine in members if machine.is_running]
            hosts = [one.host for one in (running if running and chance.random() > BLIND_SHARE else members)]
        return chance.choice([host for host in hosts if host.site == site] or hosts)

    def create(self, interface: str, host: Host) -> Client:
        if interface == "sdk":
            return self.create_sdk(host)
        return (HttpClient if interface == "http" else RedisClient)(host, next(self.numbers))

    def create_sdk(self, host: Host) -> SdkClient:
        return SdkClient(host, next(self.numbers), self.sdk_command, self.cluster.logs / "sdk.log")

    def sdk_command(self, host: Host) -> list[str]:
        """Waits until the next SDK client may start, and returns its command line."""
        with self.lock:
            start = self.last_sdk_start = max(now(), self.last_sdk_start + SDK_START_INTERVAL_S)
        time.sleep(max(0, start - now()))
        files = [self.cluster.certs / name for name in ("ca.pem", "client.pem", "client.key")]
        return [str(self.driver), *map(str, files), *self.cluster.addresses_for(host)]

    def borrow(self, interface: str, host: Host, chance: random.Random) -> Client:
        with self.lock:
            idle = self.idle[interface, host]
            if idle and chance.random() > SHORT_LIVED_SHARE:
                return idle.pop(chance.randrange(len(idle)))
            client = self.create(interface, host)
            is_long_lived = self.long_lived.setdefault((interface, host), client) is client
            self.requests_left[client] = math.inf if is_long_lived else chance.choice(SHORT_LIVED_REQUESTS)
            return client

    def give_back(self, client: Client) -> None:
        with self.lock:
            self.requests_left[client] -= 1
            left = self.requests_left[client]
            idle = self.idle[client.interface, client.host]
            if left == math.inf or (left > 0 and len(idle) < IDLE_PER_HOST_MAX[client.interface]):
                idle.append(client)
                return
            del self.requests_left[client]
        client.close()

    def veterans(self) -> list[Client]:
        """The long-lived clients whose hosts still exist. Use them only while no workload runs."""
        hosts = self.cluster.applications + [machine.host for machine in self.cluster.members]
        return [client for client in self.long_lived.values() if client.host in hosts]

    def close(self) -> None:
        for client in self.requests_left:
            client.close()


def choose_interface(request: Request, chance: random.Random, site: str = "") -> str:
    if request.form or request.shape in REDIS_ONLY_SHAPES:
        return "redis"
    names = [name for name, kind in INTERFACES.items() if request.action in kind.actions]
    # An SDK client that has failed over stays at another site for a while, and would hide this site's state.
    if site and request.keyspace == LOCAL:
        names = [name for name in names if name != "sdk"]
    return chance.choice(names)


def perform(client: Client, request: Request) -> Operation:
    operation = describe(client, request, now())
    try:
        operation.result = client.perform(replace(request, value=expand(request.value)))
        if request.action == "get" or request.action == "swap":
            operation.result = sorted(map(label_of, operation.result))
        elif request.action in ("pop", "move", "elements"):
            operation.result = list(map(label_of, operation.result))
    except Refused as error:
        operation.outcome = Outcome.REFUSED
        operation.result = str(error)
    except Unknown as error:
        operation.outcome = Outcome.UNKNOWN
        operation.doubt = error.doubt
        operation.result = str(error)
    operation.ended = now()
    return operation


def describe(client: Client, request: Request, started: float) -> Operation:
    return Operation(
        request.action,
        started,
        now(),
        value=request.value,
        ttl_ms=request.ttl_ms,
        accounts=request.accounts,
        amount=request.amount,
        client=client.name,
        interface=client.interface,
        host=client.host.name,
        site=client.host.site,
        form=request.form,
        is_owed_answer=is_owed_answer(request.action, request.form, request.keyspace, client.interface),
        downtimes=client.host.downtimes,
    )
