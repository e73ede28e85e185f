"""Three nodes on loopback, and the operator who restarts and replaces two of them.

A restart would hide a leak of memory, so the first node, the survivor, lives through the whole run. It is a
replica of every key.
"""

import itertools
import json
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import processes
from servers import PORTS, free_ports

from connections import Address, Failure, Setback, fetch

NODES = 3
PORTS_PER_NODE = 4
PARTITIONS = 16
# The smallest target, so that the caches and the commit log reach their bounds early.
MEMORY = "128MiB"
# Tombstone GC follows the retry window.
RETRY_WINDOW = "20s"
# Latency is not under test, and the machine may be busy.
REQUEST_TIMEOUT = "10s"
KEYSPACES = {
    "strong": "--mode linearizable",
    "queues": "--grouped",
    "changes": "--feed 1m",
}
FAULTS_PER_REPLACEMENT = 6
DOWNTIME_S = 1
POLL_INTERVAL_S = 0.2
WAIT_MAX_S = 300
# The exit statuses which say that the cluster is not ready for a command.
NOT_NOW = (3, 4, 5, 7)

# Work of the operator. It yields whenever it waits, so that the workloads continue.
Task = Iterator[None]


def pause(seconds: float) -> Task:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        yield


def until(what: str, condition: Callable[[], bool]) -> Task:
    deadline = time.monotonic() + WAIT_MAX_S
    while True:
        with suppress(Setback):
            if condition():
                return
        if time.monotonic() > deadline:
            raise Failure(f"timed out waiting until {what}")
        yield from pause(POLL_INTERVAL_S)


class Node:
    def __init__(self, name: str, port: int, directory: Path) -> None:
        self.name = name
        self.port = port
        self.directory = directory
        self.data = directory / "data"
        self.quic = f"127.0.0.1:{port}"
        self.address = Address(redis=port, monitoring=port + 1, api=port + 2)
        self.process: processes.Process | None = None
        self.is_serving = False

    @property
    def pid(self) -> int:
        assert self.process
        return self.process.pid

    def configure(self, seeds: list[str]) -> None:
        settings = f"""
            [node]
            name = "{self.name}"
            dc = "dc1"
            zone = "a"
            data_dir = "data"
            [listen]
            quic = "{self.quic}"
            redis = "127.0.0.1:{self.address.redis}"
            api = "127.0.0.1:{self.address.api}"
            [cluster]
            seeds = {json.dumps(seeds)}
            [tls]
            ca = "../ca/ca.pem"
            cert = "{self.name}.pem"
            key = "{self.name}.key"
            [limits]
            memory = "{MEMORY}"
            max_value = "1MiB"
            [redis]
            keyspaces = ["default", "strong"]
            [testing]
            retry_window = "{RETRY_WINDOW}"
            request_timeout = "{REQUEST_TIMEOUT}"
        """
        (self.directory / "node.toml").write_text(settings)

    def await_check(self, path: str) -> Task:
        return until(f"{self.name} passes {path}", lambda: bool(fetch(self.address.monitoring, path)))

    def sees_a_dead_member(self) -> bool:
        lines = fetch(self.address.monitoring, "/metrics").splitlines()
        counts = [line for line in lines if line.startswith("anser_members{") and 'state="dead"' in line]
        return any(float(line.split()[-1]) > 0 for line in counts)


class Fleet:
    def __init__(self, anser: Path, directory: Path, logs: Path) -> None:
        self.anser = anser
        self.directory = directory
        self.logs = logs
        self.profile = directory / "operator.toml"
        self.first_port = free_ports()
        self.machines_launched = 0
        self.nodes: list[Node] = []
        self.command: processes.Process | None = None
        self.events: Counter[str] = Counter()
        # Whether all three nodes serve, and the operator is idle.
        self.is_calm = False

    @property
    def survivor(self) -> Node:
        return self.nodes[0]

    def serving(self) -> list[Address]:
        return [node.address for node in self.nodes if node.is_serving]

    def operate(self, line: str) -> Task:
        """Runs a command, and repeats it while the cluster is not ready for it."""
        log = self.logs / "operator.log"
        deadline = time.monotonic() + WAIT_MAX_S
        while True:
            command = processes.start([self.anser, *line.split()], log, {"ANSER_PROFILE": str(self.profile)})
            self.command = command
            yield from until(f"`anser {line}` has ended", lambda: command.poll() is not None)  # noqa: B023
            if command.returncode == 0:
                return
            if command.returncode not in NOT_NOW or time.monotonic() > deadline:
                raise Failure(f"`anser {line}` has exited with status {command.returncode}; see {log}")
            yield from pause(1)

    def start(self, node: Node) -> None:
        log = self.logs / f"{node.name}.log"
        node.process = processes.start_node(self.anser, node.directory / "node.toml", log)

    def stop(self, node: Node, how: Callable[[processes.Process], int]) -> None:
        assert node.process
        how(node.process)
        node.process = None
        node.is_serving = False

    def admit(self, node: Node) -> Task:
        yield from node.await_check("/ready")
        node.is_serving = True

    def launch(self) -> Task:
        """Starts a machine with a new name, key and disk, as the last of `nodes`."""
        self.machines_launched += 1
        name = f"n{self.machines_launched}"
        ports = range(self.first_port, self.first_port + PORTS.step, PORTS_PER_NODE)
        port = next(port for port in ports if all(node.port != port for node in self.nodes))
        node = Node(name, port, self.directory / name)
        yield from self.operate(f"certs node {name} --ca {self.directory}/ca --dir {node.directory}")
        self.nodes.append(node)
        node.configure([member.quic for member in self.nodes])
        self.start(node)
        yield from node.await_check("/live")

    def found(self) -> Task:
        yield from self.operate(f"certs ca --cluster soak --dir {self.directory}/ca")
        yield from self.operate(f"certs operator operator --ca {self.directory}/ca --dir {self.directory}/ca")
        for _ in range(NODES):
            yield from self.launch()
        profile = f"""
            [cluster]
            addresses = ["{self.survivor.quic}"]
            [tls]
            ca = "ca/ca.pem"
            cert = "ca/operator.pem"
            key = "ca/operator.key"
        """
        self.profile.write_text(profile)
        members = " ".join(f"--member={node.name}={node.quic}" for node in self.nodes)
        yield from self.operate(f"init --partitions {PARTITIONS} {members}")
        for node in self.nodes:
            yield from self.admit(node)
        for name, options in KEYSPACES.items():
            yield from self.operate(f"keyspace create {name} {options}")

    def restart(self, node: Node, how: Callable[[processes.Process], int]) -> Task:
        self.stop(node, how)
        yield from pause(DOWNTIME_S)
        self.start(node)
        yield from self.admit(node)
        self.events["restarts"] += 1

    def replace(self, old: Node, is_dead: bool) -> Task:
        yield from self.launch()
        new = self.nodes[-1]
        old.is_serving = False
        if is_dead:
            self.stop(old, processes.kill)
            witnesses = [node for node in self.nodes if node.is_serving]
            yield from until(f"{old.name} is dead", lambda: all(map(Node.sees_a_dead_member, witnesses)))
        yield from self.operate(f"cluster replace {old.name} {new.quic} {'--dead' if is_dead else ''} --yes")
        yield from self.admit(new)
        yield from new.await_check("/settled")
        if not is_dead:
            self.stop(old, processes.stop)
        self.nodes.remove(old)
        shutil.rmtree(old.directory)
        self.events["replacements"] += 1

    def use_temporary_keyspace(self) -> Task:
        """Each command is also a QUIC connection that comes and goes."""
        number = self.events["dropped keyspaces"]
        name = f"temporary-{number}"
        mode = "linearizable" if number % 2 else "available"
        yield from self.operate(f"keyspace create {name} --mode {mode}")
        yield from self.operate(f"put {name}/key value")
        yield from self.operate(f"keyspace drop {name} --yes")
        self.events["dropped keyspaces"] += 1

    def age(self, calm_s: float) -> Task:
        """Alternates calm periods and faults, without end."""
        for fault in itertools.count(1):
            self.is_calm = True
            yield from pause(calm_s)
            self.is_calm = False
            if fault % FAULTS_PER_REPLACEMENT == 0:
                yield from self.replace(self.nodes[1], is_dead=self.events["replacements"] % 2 == 1)
            elif fault % 2 == 0:
                yield from self.restart(self.nodes[1], processes.kill)
            else:
                yield from self.restart(self.nodes[2], processes.stop)
                yield from self.use_temporary_keyspace()

    def supervise(self) -> None:
        for node in self.nodes:
            status = node.process.poll() if node.process else None
            # Only a node that is being replaced may end by itself, and only cleanly.
            if status is not None and (node.is_serving or status != 0):
                raise Failure(f"{node.name} has exited with status {status}")

    def close(self) -> None:
        for process in [self.command, *(node.process for node in self.nodes)]:
            if process:
                processes.kill(process)
