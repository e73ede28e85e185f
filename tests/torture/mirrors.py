"""Keeps a copy of a keyspace from its change feed, over HTTP. In a healed cluster, the two must be equal."""

import json
import random
import threading
import time
from collections.abc import Iterable
from contextlib import closing
from typing import Any, NamedTuple

import health
from calls import Refused, Unknown
from clients import Clients
from history import Failure, Keyspace, now
from http_client import API_PORT, exchange, open_connection

# Long enough for a key to be deleted and erased between two rounds, now and then.
ROUND_PAUSES_S = [2, 2, 2, 5, 20]
RETRY_PAUSE_S = 1
BATCH_EVENTS = [10, 100, 1000]
BATCH_TIMEOUT_S = 30
CRASH_SHARE = 0.1
EQUAL_WITHIN_S = 180
DIFFERENCES_SHOWN = 3

Document = dict[str, Any]


class State(NamedTuple):
    values: list[str]
    expires: bool


def items_of(collection: Document) -> str:
    return json.dumps([collection["type"], collection["items"]], sort_keys=True)


def text_of(version: Document) -> str:
    text: str = version["value"] or version["value_base64"]
    # A change has a collection as a JSON value, whereas a scan lists it separately.
    return items_of(json.loads(text)) if text.startswith('{"type":') else text


def state_of(item: Document) -> State:
    """The state of a key in a change or a scan."""
    versions = item.get("versions", [])
    collections = item.get("collections", [])
    values = [text_of(version) for version in versions]
    values += [items_of(collection) for collection in collections]
    return State(sorted(values), any("expires_at_ms" in part for part in versions + collections))


class Copy:
    def __init__(self) -> None:
        self.changes: dict[str, Document] = {}

    def apply(self, batch: list[Document]) -> None:
        reported = set()
        for event in batch:
            if event.get("event") == "resync":
                self.changes = {
                    key: change
                    for key, change in self.changes.items()
                    if key in reported or not event["from"] <= change["position"] < event["to"]
                }
            elif event["found"]:
                self.changes[event["key"]] = event
                reported.add(event["key"])
            else:
                self.changes.pop(event["key"], None)

    def differences(self, scanned: Iterable[Document]) -> list[str]:
        originals = {item["key"]: state_of(item) for item in scanned}
        copies = {key: state_of(change) for key, change in self.changes.items()}
        found = []
        for key in sorted(originals.keys() | copies.keys()):
            original = originals.get(key)
            copy = copies.get(key)
            # The feed reports an expiry only at tombstone GC, and a wrong clock can hide such a key early.
            if copy != original and not any(state and state.expires for state in (copy, original)):
                found.append(f"{key} is {copy!s:.500} instead of {original!s:.500}")
        return found


class Mirror:
    """A consumer that lives as long as its cluster, and asks a random node for each batch."""

    def __init__(self, clients: Clients, keyspace: Keyspace, chance: random.Random) -> None:
        self.clients = clients
        self.cluster = clients.cluster
        self.keyspace = keyspace
        self.chance = chance
        self.copy = Copy()
        self.cursor: str | None = None
        self.compared_keys = 0
        self.log = self.cluster.logs / f"mirror-{keyspace.name}.log"

    def note(self, text: str) -> None:
        with self.log.open("a") as log:
            log.write(f"{now():.1f} s: {text}\n")

    def fetch(self) -> Document:
        host = self.clients.choose_host("http", self.chance)
        body = json.dumps({"cursor": self.cursor, "limit": self.chance.choice(BATCH_EVENTS)})
        path = f"/v1/feed/{self.keyspace.name}"
        with closing(open_connection(host, API_PORT)) as connection:
            connection.sock.settimeout(BATCH_TIMEOUT_S)
            response = exchange(connection, "POST", path, body, {"Content-Type": "application/json"})
        if "bad-cursor" in response.text and response.status == 400:
            raise Failure(f"{host.name} has refused a cursor of {self.keyspace.name}: {response.text}")
        # A node that was removed or has lost its disk may not know the keyspace. Only a lasting error counts.
        if response.status != 200:
            raise Refused(f"{host.name} has answered {response.status} {response.text}")
        return dict(json.loads(response.text))

    def step(self, crashes: bool = False) -> bool:
        """Applies one batch, and returns whether it ends a round. A crash loses its end and its cursor."""
        try:
            batch = self.fetch()
        except (Refused, Unknown) as error:
            self.note(str(error))
            time.sleep(RETRY_PAUSE_S)
            return False
        events = batch["events"]
        if crashes:
            events = events[: self.chance.randint(0, len(events))]
        else:
            self.cursor = batch["cursor"]
        self.copy.apply(events)
        self.note(f"{', '.join(map(summary, events))}; continues from {self.cursor}")
        return not crashes and batch["caught_up"]

    def follow(self, stopping: threading.Event) -> None:
        while not stopping.is_set():
            if self.step(crashes=self.chance.random() < CRASH_SHARE):
                stopping.wait(self.chance.choice(ROUND_PAUSES_S))

    def compare(self) -> None:
        """Needs a healthy cluster. A difference must last, since unknown writes may still spread."""
        deadline = now() + EQUAL_WITHIN_S
        problems = ["it does not finish a round"]
        while now() < deadline:
            if not self.step():
                continue
            level = "quorum" if health.dead_members(self.cluster) else "all"
            scan = self.cluster.run_command(
                f"scan {self.keyspace.name} --values --json --consistency {level}"
            )
            if scan.returncode == 0:
                problems = self.copy.differences(map(json.loads, scan.stdout.split("\n")[:-1]))
            else:
                problems = [f"a scan has exited with status {scan.returncode}: {scan.stderr}"]
            if not problems:
                self.compared_keys += len(self.copy.changes)
                return
            time.sleep(RETRY_PAUSE_S)
        heading = f"the mirror of {self.keyspace.name} has {len(problems)} problems; see {self.log.name}"
        raise Failure("\n  ".join([heading, *problems[:DIFFERENCES_SHOWN]]))


def summary(event: Document) -> str:
    if event.get("event") == "resync":
        return f"resync {event['from']} to {event['to']}"
    values = [f"{version['value']!s:.20}" for version in event.get("versions", [])]
    return f"{event['key']} at {event['position']} {values if event['found'] else 'deleted'}"
