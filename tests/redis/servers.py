"""Starts `anser dev` and `redis-server` on loopback, in temporary directories."""

import argparse
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from resp import Connection

sys.path.append(str(Path(__file__).resolve().parents[1] / "kit"))
import processes

# The `SELECT` index of a keyspace of each mode.
DATABASES = {"available": 0, "linearizable": 2}
# A Redis Cluster also listens 10,000 ports higher, which must stay below the ephemeral ports.
PORTS = range(19_000, 20_000, 20)
READY_WITHIN_S = 90
# The positions of the user and system time in /proc/PID/stat, after the command name.
TIMES = slice(11, 13)
INSIDE_NAMESPACE = "ANSER_TEST_NAMESPACE"


def arguments(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawTextHelpFormatter)
    default = Path(__file__).resolve().parents[2] / "target/release/anser"
    parser.add_argument("--anser", type=Path, default=default, help="the binary under test")
    return parser


@contextmanager
def requirements(description: str | None) -> Iterator[None]:
    """Surrounds the imports of a script's packages, so that `--help` works before they are installed."""
    try:
        yield
    except ModuleNotFoundError as error:
        remedy = f"{error}: run `pip install -r tests/redis/requirements.txt`"
        if "--help" in sys.argv or "-h" in sys.argv:
            print(description, remedy, sep="\n")
            sys.exit(0)
        sys.exit(remedy)


def enter_network_namespace() -> None:
    """Runs this script again in a new network namespace, unless it is already in one of its own."""
    if INSIDE_NAMESPACE not in os.environ:
        command = ["unshare", "--net", "--map-root-user", sys.executable, "-B", *sys.argv]
        os.execvpe(command[0], command, os.environ | {INSIDE_NAMESPACE: "1"})
    subprocess.check_call(["ip", "link", "set", "lo", "up"])


def wait_for(what: str, condition: Callable[[], bool], within_s: float = READY_WITHIN_S) -> None:
    deadline = time.monotonic() + within_s
    while True:
        try:
            if condition():
                return
        except OSError:
            pass
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(0.05)


def free_ports() -> int:
    """The first of a range of free ports."""

    def is_free(port: int, kind: int) -> bool:
        with socket.socket(type=kind) as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                return False
        return True

    kinds = (socket.SOCK_STREAM, socket.SOCK_DGRAM)
    # A random order keeps programs that start together from choosing the same range.
    bases = random.sample(PORTS, len(PORTS))
    return next(
        base for base in bases if all(is_free(base + i, kind) for i in range(PORTS.step) for kind in kinds)
    )


class Cluster:
    """A running cluster, whose nodes restart after a crash."""

    def __init__(self, binary: Path, directory: Path, base: int, names: list[str]) -> None:
        self.binary, self.directory, self.names = binary, directory, names
        # A node's gateway has the port number of its QUIC endpoint. HTTP and bulk transfers use the next.
        self.ports = [base + 2 * node for node in range(len(names))]

    def run(self, *words: str) -> str:
        profile = {"ANSER_PROFILE": str(self.directory / "client.toml")}
        command = [str(self.binary), *words]
        return subprocess.check_output(command, env=os.environ | profile, text=True, timeout=READY_WITHIN_S)

    def pid(self, node: int) -> int:
        return int((self.directory / self.names[node] / "pid").read_text())

    def cpu_ms(self) -> float:
        """The CPU time of all nodes since their last start."""
        stats = (Path(f"/proc/{self.pid(node)}/stat").read_text() for node in range(len(self.names)))
        ticks = sum(int(field) for stat in stats for field in stat.rpartition(")")[2].split()[TIMES])
        return 1000 * ticks / os.sysconf("SC_CLK_TCK")

    def kill(self, node: int) -> int:
        """Sends SIGKILL to a node, and returns its process ID."""
        pid = self.pid(node)
        os.kill(pid, signal.SIGKILL)
        return pid

    def stop(self, node: int) -> None:
        """Sends SIGTERM to a node, and waits until its process has ended."""
        pid = self.pid(node)
        os.kill(pid, signal.SIGTERM)
        wait_for(f"{self.names[node]} has stopped", lambda: not Path(f"/proc/{pid}").exists())

    def partition(self, boundary: int) -> None:
        """Drops all packets between the nodes before `boundary` and the rest."""
        self.cut(range(boundary), range(boundary, len(self.ports)))

    def cut(self, first: Sequence[int], second: Sequence[int]) -> None:
        """Drops all packets between two runs of consecutive nodes. Needs a network namespace."""
        assert INSIDE_NAMESPACE in os.environ
        sides = [f"{self.ports[nodes[0]]}:{self.ports[nodes[-1]] + 1}" for nodes in (first, second)]
        for source, destination in (sides, reversed(sides)):
            rule = ["INPUT", "-p", "udp", "--sport", source, "--dport", destination, "-j", "DROP"]
            subprocess.check_call(["iptables", "--append", *rule])

    def heal(self) -> None:
        """Ends a partition."""
        assert INSIDE_NAMESPACE in os.environ
        subprocess.check_call(["iptables", "--flush", "INPUT"])

    def is_ready(self, node: int) -> bool:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.ports[node] + 1}/ready", timeout=5):
            return True

    def metric(self, node: int, name: str) -> float:
        """The sum of a metric's series."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.ports[node] + 1}/metrics", timeout=5) as page:
            lines = page.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith((name + " ", name + "{")))

    def wait_serving(self, node: int, database: int) -> None:
        def serves() -> bool:
            connection = Connection(self.ports[node], database)
            try:
                return not connection.call("EXISTS", "any").is_error
            finally:
                connection.close()

        wait_for(f"{self.names[node]} serves", lambda: self.is_ready(node) and serves())

    def wait_restarted(self, node: int, killed_pid: int, database: int) -> None:
        wait_for(f"{self.names[node]} has restarted", lambda: self.pid(node) != killed_pid)
        self.wait_serving(node, database)


@contextmanager
def anser(binary: Path, *options: str) -> Iterator[Cluster]:
    """Runs `anser dev`, with a keyspace of each mode."""
    with tempfile.TemporaryDirectory() as root:
        directory, base = Path(root, "cluster"), free_ports()
        with processes.dev_cluster(binary, directory, "--port", str(base), *options) as description:
            cluster = Cluster(binary, directory, base, [node["node"] for node in description["nodes"]])
            cluster.run("keyspace", "create", f"db{DATABASES['linearizable']}", "--mode", "linearizable")
            for node in range(len(cluster.names)):
                for database in DATABASES.values():
                    cluster.wait_serving(node, database)
            yield cluster


@contextmanager
def redis_server(binary: str, *options: str, port: int = 0) -> Iterator[int]:
    """Runs Redis without persistence, and yields its port."""
    port = port or free_ports()
    command = [binary, "--bind", "127.0.0.1", "--port", str(port), "--save", "", *options]
    with tempfile.TemporaryDirectory() as root:
        with processes.running([*command, "--dir", root], Path(root, "log")):
            wait_for("Redis serves", lambda: Connection(port).call("PING").text == b"PONG")
            yield port
