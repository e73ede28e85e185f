"""A cluster of fixed members on the torture test's machines.

Each one has its own network with the same addresses, so copies of one cluster can run side by side.
"""

import math
import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import processes
from history import LINEARIZABLE, Failure, now
from machine import QUIC_PORT, Machine, metric_in
from network import Network

NAMES = ["n1", "n2", "n3"]
# Two partition groups.
PARTITIONS = 32
# The first data format with second copies and tail files.
FORMAT_MIN = 12
WITHIN_S = 60
POLL_S = 0.1
REBUILD_WARNING = "replicas lost their data"
# The smallest memory target gives one shard, whose memtable holds 6.4 MiB.
NODE_CONFIG = """
node = {{ name = "{name}", dc = "dc1", zone = "{name}", data_dir = "disk/data" }}
listen = {{ quic = "{address}" }}
cluster = {{ seeds = {seeds} }}
tls = {{ ca = "{certs}/ca.pem", cert = "{certs}/{name}/{name}.pem", key = "{certs}/{name}/{name}.key" }}
limits = {{ memory = "128MiB", max_value = "1MiB", scrub = "off" }}
storage = {{ commit_log = "{commit_log}" }}
"""
PROFILE = """
cluster = {{ addresses = {seeds} }}
tls = {{ ca = "{certs}/ca.pem", cert = "{certs}/alice.pem", key = "{certs}/alice.key" }}
"""


class Findings(NamedTuple):
    """The damage that a node's current process reports."""

    files: float
    volumes: float
    holes: float
    open_holes: float


class Node(Machine):
    def command(self) -> processes.Command:
        return [self.anser, "node", "--config", self.directory / "node.toml"]

    def serves(self) -> bool:
        """Whether it accepts requests, even if some of its replicas do not."""
        readiness = self.page("/ready")
        return readiness.status == 200 or bool(re.search(r'"serves":\s*true', readiness.text))

    def status_after_opening(self) -> int | None:
        """Waits until the node has opened its store, or has exited. Returns any exit status."""
        assert self.process
        deadline = now() + WITHIN_S
        while self.process.poll() is None and self.page("/metrics").status != 200 and now() < deadline:
            time.sleep(POLL_S)
        return self.process.returncode

    def findings(self) -> Findings:
        page = self.page("/metrics")
        files = metric_in(page, "anser_damaged_files_total")
        if files == math.inf:
            raise Failure(f"{self.name} reports no count of damaged files: {page.status} {page.text[:200]}")
        others = ["anser_damaged_volumes_total", "anser_holes_found_total", "anser_holes"]
        return Findings(files, *(metric_in(page, name, absent=0) for name in others))

    def data_format(self) -> int:
        found = re.search(rb"format (\d+)", (self.data / "identity").read_bytes())
        return int(found[1]) if found else 0


def create_certificates(work: Path) -> None:
    lines = ["ca --cluster shop --dir certs", "operator alice --ca certs --dir certs"]
    for line in lines + [f"node {name} --ca certs --dir certs/{name}" for name in NAMES]:
        result = subprocess.run([work / "anser", "certs", *line.split()], cwd=work, capture_output=True)
        if result.returncode != 0:
            raise Failure(f"`anser certs {line}` has failed: {result.stderr.decode()}")


class Testbed:
    def __init__(self, directory: Path, logs: Path, commit_logs: Sequence[str]) -> None:
        self.directory = directory
        self.anser = directory.with_name("anser")
        self.network = Network(directory, seed=0)
        self.office = self.network.add_host("office", "dc1", "")
        hosts = [self.network.add_host(name, "dc1", name) for name in NAMES[: len(commit_logs)]]
        self.nodes = [
            Node(self.anser, one, directory / one.name, logs / f"{one.name}.log", {}) for one in hosts
        ]
        self.seeds = [f"{host.address}:{QUIC_PORT}" for host in hosts]
        shared = {"seeds": self.seeds, "certs": directory.with_name("certs")}
        (directory / "profile.toml").write_text(PROFILE.format(**shared))
        for node, address, commit_log in zip(self.nodes, self.seeds, commit_logs, strict=True):
            config = NODE_CONFIG.format(name=node.name, address=address, commit_log=commit_log, **shared)
            (node.directory / "node.toml").write_text(config)

    def launch(self) -> None:
        """Starts the stopped nodes, without waiting for them."""
        for node in self.nodes:
            if not node.process:
                node.start()

    def start(self) -> None:
        self.launch()
        self.wait_until("all nodes are ready", self.is_ready)

    def start_empty(self) -> None:
        self.launch()
        self.wait_until(
            "all nodes await their cluster",
            lambda: all("has not joined" in node.page("/ready").text for node in self.nodes),
        )

    def initialize(self) -> None:
        self.operate(f"init --seeds {','.join(self.seeds)} --partitions {PARTITIONS}")
        self.wait_until(
            f"all nodes are ready, with data format {FORMAT_MIN}",
            lambda: self.is_ready() and all(node.data_format() >= FORMAT_MIN for node in self.nodes),
        )
        self.operate(f"keyspace create {LINEARIZABLE.name} {LINEARIZABLE.options}")

    def stop(self) -> None:
        for node in self.nodes:
            node.stop(math.inf)
        self.wait_until("all nodes have stopped", lambda: not any(node.process for node in self.nodes))

    def is_ready(self) -> bool:
        return all(node.page("/ready").status == 200 for node in self.nodes)

    def is_healed(self) -> bool:
        return self.is_ready() and not any(node.findings().open_holes for node in self.nodes)

    def check_nodes(self) -> None:
        """No node has exited by itself, quarantined its directory, or given up a whole replica."""
        for node in self.nodes:
            if node.process and node.process.poll() is not None:
                node.note_exit(node.process.returncode)
            if node.has_quarantined:
                raise Failure(f"{node.name} has quarantined its data directory")
            if REBUILD_WARNING.encode() in node.log.read_bytes():
                raise Failure(f"{node.name} has logged that {REBUILD_WARNING}")

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = now() + WITHIN_S
        while not condition():
            self.check_nodes()
            if now() > deadline:
                states = [f"{node.name}: {node.page('/ready').text.strip()}" for node in self.nodes]
                raise Failure("\n  ".join([f"waited {WITHIN_S} s in vain until {what}", *states]))
            time.sleep(POLL_S)

    def operate(self, line: str) -> str:
        """Repeats a command until it succeeds, and returns its output."""
        deadline = now() + WITHIN_S
        self.nodes[0].note(f"anser {line}")
        while True:
            with self.office.entered():
                result = subprocess.run(
                    [self.anser, *line.split()],
                    cwd=self.directory,
                    env=os.environ | {"ANSER_PROFILE": str(self.directory / "profile.toml")},
                    capture_output=True,
                    text=True,
                    timeout=2 * WITHIN_S,
                )
            if result.returncode == 0:
                return result.stdout
            self.check_nodes()
            if now() > deadline:
                raise Failure(f"`anser {line}` has exited with status {result.returncode}: {result.stderr}")
            time.sleep(5 * POLL_S)

    def close(self) -> None:
        for node in self.nodes:
            if node.process:
                processes.kill(node.process)
            node.disk.destroy()
        self.network.close()


@contextmanager
def testbed(work: Path, name: str, commit_logs: Sequence[str]) -> Iterator[Testbed]:
    """Creates a machine for each commit log. The nodes' logs stay beside `work` only after a failure."""
    directory = work / name
    logs = work.with_name(name)
    directory.mkdir()
    logs.mkdir()
    bed = Testbed(directory, logs, commit_logs)
    try:
        yield bed
    finally:
        bed.close()
        shutil.rmtree(directory)
    shutil.rmtree(logs)
