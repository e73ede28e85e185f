"""A cluster of three nodes whose builds are replaced under a load that checks every reply."""

import json
import random
import shutil
import socket
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "kit"))
import processes

KEYS = [f"key-{number:02}" for number in range(30)]
WRITES_MAX = 100_000
"""More than any run gets to."""
BENCH = "bench --workload a --keys 5000 --concurrency 8 --seconds 13 --json"
BENCH_RUNS_MAX = 10
KEYSPACES = ["default", "bank"]
"""An available and a linearizable keyspace, in the order of their Redis database numbers."""
TRANSFER = "return redis.call('DECR', KEYS[1]) + 2 * redis.call('INCR', KEYS[2])"
"""A script that moves 1 between two keys. It returns the second key's value if their sum is 0."""
READY_WITHIN_S = 120.0
AWAY_S = 5.0
"""How long a node is away: long enough to be declared dead, and to miss writes."""
BESIDE_S = 3.0
"""How long the writer goes on between two nodes."""
ALL_SPEAK = "older releases can no longer open the data directory"
"""What a node's log says once no member is of an older build."""


class Broken(Exception):
    """A promise that was broken; its text says which."""


def run(*command: str | Path, cwd: Path | None = None, allowed: tuple[int, ...] = (0,)) -> str:
    """Runs a command that must end with one of these statuses: what it printed."""
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode not in allowed:
        words = " ".join(map(str, command))
        raise Broken(f"{words}: exit {done.returncode}: {done.stderr.strip()}")
    return done.stdout


def wait_for(what: str, within_s: float, condition: Callable[[], bool]) -> None:
    """Waits for a condition."""
    deadline = time.monotonic() + within_s
    while not condition():
        if time.monotonic() > deadline:
            raise Broken(f"waited {within_s:.0f} s in vain until {what}")
        time.sleep(0.05)


def protocol(anser: Path) -> int:
    """The newest version of the protocol that a build speaks."""
    lines = [line.split() for line in run(anser, "--version").splitlines()]
    return next(int(words[1]) for words in lines if words[0] == "protocol")


@dataclass
class Node:
    """One node, by its own configuration file."""

    name: str
    quic: str
    http: str
    folder: Path
    process: subprocess.Popen[bytes] | None = None

    def start(self, anser: Path) -> None:
        """Starts it with a build."""
        config = self.folder / f"{self.name}.toml"
        self.process = processes.start_node(anser, config, self.log())

    def stop(self) -> None:
        """Stops it as systemd would, if it runs."""
        if self.process is None:
            return
        process, self.process = self.process, None
        code = processes.stop(process)
        if code != 0:
            raise Broken(f"{self.name} ended with exit {code}; its log is {self.log()}")

    def data(self) -> Path:
        """Its data directory."""
        return self.folder / "data" / self.name

    def data_format(self) -> int:
        """The format of its data directory."""
        words = (self.data() / "identity").read_text().split()
        return int(words[words.index("format") + 1])

    def log(self) -> Path:
        """Its log."""
        return self.folder / f"{self.name}.log"

    def logged(self, words: str) -> bool:
        """Whether its log has these words."""
        return words in self.log().read_text()

    def answers(self, page: str, status: int) -> bool:
        """Whether a page has this status."""
        try:
            with urllib.request.urlopen(f"http://{self.http}{page}", timeout=5) as answer:
                return bool(answer.status == status)
        except urllib.error.HTTPError as error:
            return error.code == status
        except OSError:
            return False

    def shows(self, page: str, words: str) -> bool:
        """Whether a page has these words, whatever its status."""
        try:
            with urllib.request.urlopen(f"http://{self.http}{page}", timeout=5) as answer:
                return words.encode() in answer.read()
        except urllib.error.HTTPError as error:
            return words.encode() in error.read()
        except OSError:
            return False

    def wait_started(self) -> None:
        """Waits until its actors run. A released node refuses `init` before then."""
        started = partial(self.answers, "/api/v1/actors", 200)
        wait_for(f"{self.name} has started", READY_WITHIN_S, started)

    def wait_ready(self) -> None:
        """Waits until it serves."""
        wait_for(f"{self.name} is ready", READY_WITHIN_S, lambda: self.answers("/ready", 200))


def found_cluster(anser: Path, folder: Path, port: int) -> list[Node]:
    """Founds a cluster of three nodes as the manual does, but all on 127.0.0.1."""
    certs = folder / "certs"
    run(anser, "certs", "ca", "--cluster", "shop", "--dir", certs)
    for leaf in ("node n1", "node n2", "node n3", "operator alice", "client web"):
        run(anser, "certs", *leaf.split(), "--ca", certs, "--dir", certs)
    nodes = []
    for name in ("n1", "n2", "n3"):
        nodes.append(Node(name, f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}", folder))
        port += 2
    addresses = json.dumps([node.quic for node in nodes])

    def tls(name: str) -> str:
        return f'[tls]\nca = "certs/ca.pem"\ncert = "certs/{name}.pem"\nkey = "certs/{name}.key"\n'

    for node in nodes:
        (folder / f"{node.name}.toml").write_text(
            f'[node]\nname = "{node.name}"\ndc = "dc1"\nzone = "rack-{node.name}"\n'
            f'data_dir = "data/{node.name}"\n\n'
            f'[listen]\nquic = "{node.quic}"\nhttp = "{node.http}"\nredis = "{node.quic}"\n\n'
            f"[redis]\nkeyspaces = {json.dumps(KEYSPACES)}\n"
            'multi = "atomic"\n\n'
            f"[cluster]\nseeds = {addresses}\n\n{tls(node.name)}"
        )
    for name in ("alice", "web"):
        (folder / f"{name}.toml").write_text(f"[cluster]\naddresses = {addresses}\n\n{tls(name)}")
    return nodes


@dataclass
class Writer:
    """One writer of all keys, in a thread of its own, and what it knows that it wrote."""

    profile: Path
    client: Path
    dice: random.Random = field(default_factory=lambda: random.Random(1))
    written: dict[str, str | None] = field(default_factory=lambda: dict.fromkeys(KEYS))
    counters: dict[tuple[int, str], int] = field(default_factory=dict)
    """The last acknowledged value of each Redis client's counters, by database and key."""
    commands: int = 0
    stopped: threading.Event = field(default_factory=threading.Event)

    def ask(self, *words: str, allowed: tuple[int, ...] = (0,)) -> str:
        """Runs a command of the client."""
        self.commands += 1
        options = ("--timeout", "30s", "--profile", self.profile)
        return run(self.client, *words, *options, allowed=allowed)

    def write(self, key: str) -> None:
        """Overwrites a key, or deletes it."""
        if self.dice.random() < 0.25:
            self.ask("del", key)
            self.written[key] = None
        else:
            value = f"value {self.commands}"
            self.ask("put", key, value)
            self.written[key] = value

    def read(self, key: str) -> None:
        """Reads a key: it must have what was written last, and nothing else."""
        found = json.loads(self.ask("get", key, "--json", allowed=(0, 1, 5)))
        values = [version["value"] for version in found["versions"]]
        last = self.written[key]
        wanted = [] if last is None else [last]
        if values == wanted:
            return
        if last is not None and last not in values:
            raise Broken(f"{key} has {values}; {last!r} was acknowledged last")
        raise Broken(f"{key} is in conflict: it has {values} instead of {wanted}")

    def read_all(self) -> None:
        """Reads every key."""
        for key in KEYS:
            self.read(key)

    def run(self) -> None:
        """Writes and reads until it is stopped."""
        for _ in range(WRITES_MAX):
            if self.stopped.is_set():
                return
            key = self.dice.choice(KEYS)
            self.write(key)
            self.read(key)
            self.read(self.dice.choice(KEYS))
        raise Broken(f"the writer was not stopped in {WRITES_MAX} writes")


def generate_load(client: Path, writer: Writer, keyspace: str) -> int:
    """Runs `anser bench` until the writer is stopped, and returns the number of requests."""
    requests = 0
    for _ in range(BENCH_RUNS_MAX):
        if writer.stopped.is_set():
            break
        options = ("--keyspace", keyspace, "--profile", writer.profile)
        report = json.loads(run(client, *BENCH.split(), *options))
        if report["errors"]:
            raise Broken(f"{report['errors']} bench requests failed in {keyspace}")
        requests += report["ops"]
    return requests


@contextmanager
def gateway(node: Node, database: int) -> Iterator[Callable[[list[str], str], None]]:
    """Connects as a Redis client. Yields a function that sends a command, and compares the reply's lines."""
    host, port = node.quic.split(":")
    with socket.create_connection((host, int(port)), timeout=40) as connection:
        replies = connection.makefile("r", newline="\r\n")

        def expect(command: list[str], lines: str) -> None:
            arguments = "".join(f"${len(word)}\r\n{word}\r\n" for word in command)
            connection.sendall(f"*{len(command)}\r\n{arguments}".encode())
            for expected in lines.split():
                reply = replies.readline().strip()
                if reply != expected:
                    raise Broken(f"{command} at {node.name}, database {database}: {reply}, not {expected}")

        expect(["SELECT", str(database)], "+OK")
        yield expect


def use_gateway(node: Node, database: int, writer: Writer) -> int:
    """Sends Redis commands until the writer is stopped, checks every reply, and returns their number."""
    prefix = f"gateway-{node.name}-{time.monotonic_ns()}"
    requests = 0
    with gateway(node, database) as expect:
        for number in range(WRITES_MAX):
            if writer.stopped.wait(0.01):
                return requests
            # Many keys, so that every node executes some of them.
            key = f"{prefix}-{number % len(KEYS)}"
            visits = number // len(KEYS) + 1
            expect(["INCR", f"{key}-counter"], f":{visits}")
            writer.counters[database, f"{key}-counter"] = visits
            expect(["SET", key, str(number)], "+OK")
            expect(["DEL", key], ":1")
            expect(["DEL", key], ":0")
            requests += 4
            if KEYSPACES[database] == "bank":
                # A script and a transaction each move 1 between the same two keys.
                moved = 2 * visits
                expect(["EVAL", TRANSFER, "2", f"{key}-from", f"{key}-to"], f":{moved - 1}")
                expect(["MULTI"], "+OK")
                expect(["DECR", f"{key}-from"], "+QUEUED")
                expect(["INCR", f"{key}-to"], "+QUEUED")
                expect(["EXEC"], f"*2 :{-moved} :{moved}")
                writer.counters[database, f"{key}-from"] = -moved
                writer.counters[database, f"{key}-to"] = moved
                requests += 2
    raise Broken(f"the Redis client was not stopped in {WRITES_MAX} rounds")


def check_counters(node: Node, writer: Writer) -> None:
    """Reads every counter that a Redis client has written."""
    for selected in range(len(KEYSPACES)):
        with gateway(node, selected) as expect:
            for (database, key), value in writer.counters.items():
                if database == selected:
                    expect(["GET", key], f"${len(str(value))} {value}")


def let_work(work: Future[None], seconds: float) -> None:
    """Lets the writer work for a while; raises what it came upon."""
    wait([work], timeout=seconds)
    if work.done():
        work.result()


def replace(
    node: Node,
    nodes: list[Node],
    build: Path,
    writer: Writer,
    clients: tuple[Path, Path],
    wipe: bool = False,
) -> None:
    """Stops a node under load, deletes its data if `wipe`, and starts it with a build.

    The writer uses the first client until that start, and then the second.
    """
    writer.stopped.clear()
    writer.client = clients[0]
    with ThreadPoolExecutor(len(nodes) * len(KEYSPACES) + 1) as pool:
        loads = []
        for database, keyspace in enumerate(KEYSPACES):
            loads.append(pool.submit(generate_load, clients[0], writer, keyspace))
            for other in nodes:
                if other is not node:
                    loads.append(pool.submit(use_gateway, other, database, writer))
        work = pool.submit(writer.run)
        try:
            let_work(work, BESIDE_S)
            node.stop()
            if wipe:
                shutil.rmtree(node.data())
            let_work(work, AWAY_S)
            writer.client = clients[1]
            node.start(build)
            node.wait_ready()
            let_work(work, BESIDE_S)
        finally:
            writer.stopped.set()
    work.result()
    writer.read_all()
    requests = sum(load.result() for load in loads)
    print(
        f"{node.name} was away: {writer.commands} commands so far, beside {requests} other requests",
        flush=True,
    )


def speak_anew(nodes: list[Node], version: int) -> None:
    """Waits until every node knows that no older one is left."""
    for node in nodes:
        wait_for(
            f"{node.name} logs that {ALL_SPEAK}",
            READY_WITHIN_S,
            partial(node.logged, f"{ALL_SPEAK} version={version}"),
        )
    print(f"every node speaks protocol {version}", flush=True)


def init_words(nodes: list[Node]) -> list[str]:
    """The arguments of the command that initializes the cluster."""
    members = [f"--member={node.name}={node.quic}" for node in nodes]
    return ["init", f"--profile={nodes[0].folder / 'alice.toml'}", *members]


def start_cluster(anser: Path, nodes: list[Node]) -> Writer:
    """Starts and initializes the cluster with one build, and returns a writer that uses its client."""
    for node in nodes:
        node.start(anser)
        node.wait_started()
    run(anser, *init_words(nodes))
    for node in nodes:
        node.wait_ready()
    speak_anew(nodes, protocol(anser))
    folder = nodes[0].folder
    run(anser, "keyspace", "create", "bank", "--mode", "linearizable", "--profile", folder / "alice.toml")
    return Writer(folder / "web.toml", anser)


def kill_all(nodes: list[Node]) -> None:
    """Kills the nodes that still run."""
    for node in nodes:
        if node.process is not None:
            processes.kill(node.process)
