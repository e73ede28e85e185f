#!/usr/bin/env python3
"""Replaces three nodes under load, one after the other, from the released build to today's.

A cluster is founded by the manual with the released build. One writer overwrites, deletes and reads 30 keys without
contexts, by the released client and by today's, while each node is stopped and started again with today's build. It
fails if a command does, if an acknowledged write is lost, or if a read is older than the last acknowledged write.

The released `anser bench` adds concurrent load throughout, in an available and in a linearizable keyspace. So do Redis
clients of the nodes that stay up. No request may fail, and every increment must count once. Keyspaces are created and
access is revoked during the upgrade. After it, each node is restarted once more.

Run it before a release. It takes two minutes, and a build of each that is not given:

    tests/releases/replace_nodes.py [--old ANSER] [--new ANSER]
"""

import argparse
import json
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "kit"))
import processes

RELEASED = "dae24aaf48e2"
"""The commit of the newest release."""
ROOT = Path(__file__).resolve().parents[2]
KEYS = [f"key-{number:02}" for number in range(30)]
WRITES_MAX = 100_000
"""More than any run gets to."""
BENCH = "bench --workload a --keys 5000 --concurrency 8 --seconds 13 --json"
BENCH_RUNS_MAX = 10
KEYSPACES = ["default", "bank"]
"""An available and a linearizable keyspace, in the order of their Redis database numbers."""
READY_WITHIN_S = 60.0
AWAY_S = 5.0
"""How long a node is away: long enough to be declared dead, and to miss writes."""
BESIDE_S = 3.0
"""How long the writer goes on between two nodes."""
ALL_SPEAK = "every member speaks this version of the protocol"
"""What a node's log says once no member is of an older build."""


class Broken(Exception):
    """A promise that was broken; its text says which."""


def run(
    *command: str | Path, cwd: Path | None = None, allowed: tuple[int, ...] = (0,)
) -> str:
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


def build_today() -> Path:
    """Builds this checkout."""
    print("building today's anser", flush=True)
    run("cargo", "build", "--release", "--locked", "-p", "anser", cwd=ROOT)
    return ROOT / "target/release/anser"


def build_released() -> Path:
    """Builds the released commit in a worktree of its own, which stays for the next time."""
    tree = ROOT / "target/releases" / RELEASED
    if not tree.exists():
        # By force: `cargo clean` may have removed one that git still knows of.
        run("git", "worktree", "add", "--force", "--detach", tree, RELEASED, cwd=ROOT)
    binary = tree / "target/release/anser"
    # In a worktree, Cargo would compile the command line again every time.
    if not binary.exists():
        print(f"building the released anser, {RELEASED}", flush=True)
        run("cargo", "build", "--release", "--locked", "--bin", "anser", cwd=tree)
    return binary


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

    def log(self) -> Path:
        """Its log."""
        return self.folder / f"{self.name}.log"

    def logged(self, words: str) -> bool:
        """Whether its log has these words."""
        return words in self.log().read_text()

    def answers(self, page: str, status: int) -> bool:
        """Whether a page has this status."""
        try:
            with urllib.request.urlopen(
                f"http://{self.http}{page}", timeout=5
            ) as answer:
                return bool(answer.status == status)
        except urllib.error.HTTPError as error:
            return error.code == status
        except OSError:
            return False

    def wait_started(self) -> None:
        """Waits until its actors run. A released node refuses `init` before then."""
        started = partial(self.answers, "/api/v1/actors", 200)
        wait_for(f"{self.name} has started", READY_WITHIN_S, started)

    def wait_ready(self) -> None:
        """Waits until it serves."""
        wait_for(
            f"{self.name} is ready", READY_WITHIN_S, lambda: self.answers("/ready", 200)
        )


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
            f'[node]\nname = "{node.name}"\ndc = "dc1"\nzone = "rack-{node.name}"\ndata_dir = "data/{node.name}"\n\n'
            f'[listen]\nquic = "{node.quic}"\nhttp = "{node.http}"\nredis = "{node.quic}"\n\n'
            f"[redis]\nkeyspaces = {json.dumps(KEYSPACES)}\n\n[cluster]\nseeds = {addresses}\n\n{tls(node.name)}"
        )
    for name in ("alice", "web"):
        (folder / f"{name}.toml").write_text(
            f"[cluster]\naddresses = {addresses}\n\n{tls(name)}"
        )
    return nodes


@dataclass
class Writer:
    """One writer of all keys, in a thread of its own, and what it knows that it wrote."""

    profile: Path
    client: Path
    dice: random.Random = field(default_factory=lambda: random.Random(1))
    written: dict[str, str | None] = field(default_factory=lambda: dict.fromkeys(KEYS))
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


def use_gateway(node: Node, database: int, stopped: threading.Event) -> int:
    """Sends Redis commands until it is stopped, checks every reply, and returns their number."""
    host, port = node.quic.split(":")
    with socket.create_connection((host, int(port)), timeout=30) as connection:
        replies = connection.makefile("r", newline="\r\n")

        def expect(command: str, expected: str) -> None:
            connection.sendall(f"{command}\r\n".encode())
            reply = replies.readline().strip()
            if reply != expected:
                raise Broken(f"{command} at {node.name}, database {database}: {reply}")

        expect(f"SELECT {database}", "+OK")
        prefix = f"gateway-{time.monotonic_ns()}"
        for number in range(WRITES_MAX):
            if stopped.wait(0.01):
                return 4 * number
            # Many keys, so that every node executes some of them.
            key = f"{prefix}-{number % len(KEYS)}"
            expect(f"INCR {key}-counter", f":{number // len(KEYS) + 1}")
            expect(f"SET {key} {number}", "+OK")
            expect(f"DEL {key}", ":1")
            expect(f"DEL {key}", ":0")
    raise Broken(f"the Redis client was not stopped in {WRITES_MAX} rounds")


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
) -> None:
    """Stops a node and starts it with a build, while the writer works: with one client until then, then with the other."""
    writer.stopped.clear()
    writer.client = clients[0]
    with ThreadPoolExecutor(len(nodes) * len(KEYSPACES) + 1) as pool:
        loads = []
        for database, keyspace in enumerate(KEYSPACES):
            loads.append(pool.submit(generate_load, clients[0], writer, keyspace))
            for other in nodes:
                if other is not node:
                    loads.append(
                        pool.submit(use_gateway, other, database, writer.stopped)
                    )
        work = pool.submit(writer.run)
        try:
            let_work(work, BESIDE_S)
            node.stop()
            let_work(work, AWAY_S)
            writer.client = clients[1]
            node.start(build)
            node.wait_ready()
            let_work(work, BESIDE_S)
        finally:
            writer.stopped.set()
    work.result()
    for key in KEYS:
        writer.read(key)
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
            partial(node.logged, f"version={version}"),
        )
    print(f"every node speaks protocol {version}", flush=True)


def refuse_released_node(old: Path, new: Path, first: Node, port: int) -> None:
    """Checks that a node of the released build is not added to an upgraded cluster."""
    folder, certs = first.folder, first.folder / "certs"
    node = Node("n4", f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}", folder)
    run(old, "certs", "node", node.name, "--ca", certs, "--dir", certs)
    config = (folder / f"{first.name}.toml").read_text().replace(first.name, node.name)
    config = config.replace(first.quic, node.quic).replace(first.http, node.http)
    (folder / f"{node.name}.toml").write_text(config)
    node.start(old)
    try:
        wait_for("n4 is live", READY_WITHIN_S, lambda: node.answers("/live", 200))
        operator = ("--profile", folder / "alice.toml")
        run(new, "join", node.quic, "--no-wait", *operator, allowed=(3,))
    finally:
        node.stop()


def use_linearizable(old: Path, new: Path, profile: Path) -> None:
    """Checks that the released client's contexts are conditions in the keyspace `bank`."""
    options = ("--profile", profile)
    first = json.loads(run(old, "put", "bank/k", "1", "--json", *options))["context"]
    run(old, "put", "bank/k", "2", "--context", first, *options)
    run(old, "put", "bank/k", "3", "--context", first, *options, allowed=(5,))
    run(old, "keyspace", "list", *options)
    values = [run(client, "get", "bank/k", *options) for client in (old, new)]
    if values != ["2", "2"]:
        raise Broken(f"bank/k reads as {values} after a write with a stale context")


def replace_all(old: Path, new: Path, folder: Path, port: int) -> None:
    """The whole story."""
    nodes = found_cluster(old, folder, port)
    try:
        for node in nodes:
            node.start(old)
            node.wait_started()
        members = [
            word for node in nodes for word in ("--member", f"{node.name}={node.quic}")
        ]
        run(old, "init", "--profile", folder / "alice.toml", *members)
        for node in nodes:
            node.wait_ready()
        writer = Writer(folder / "web.toml", old)
        operator = ("--profile", folder / "alice.toml")
        speak_anew(nodes, protocol(old))
        run(old, "keyspace", "create", "bank", "--mode", "linearizable", *operator)
        for node in nodes:
            name = f"before-{node.name}"
            run(new, "keyspace", "create", name, "--mode", "linearizable", *operator)
            run(new, "access", "revoke", name, *operator)
            replace(node, nodes, new, writer, (old, new))
        speak_anew(nodes, protocol(new))
        refuse_released_node(old, new, nodes[0], port + 6)
        use_linearizable(old, new, writer.profile)
        run(old, "keyspace", "create", "after", *operator)
        run(old, "access", "revoke", "after", *operator)
        for node in nodes:
            replace(node, nodes, new, writer, (old, new))
        print(run(new, "cluster", "status", "--profile", folder / "web.toml"), end="")
        for node in nodes:
            node.stop()
        print(f"nothing was lost in {writer.commands} commands, and no request failed")
    finally:
        for node in nodes:
            if node.process is not None:
                processes.kill(node.process)


def main() -> int:
    """Parses, builds what is missing, and runs it."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--old", type=Path, help="the released build [default: it is built]"
    )
    parser.add_argument("--new", type=Path, help="today's build [default: it is built]")
    parser.add_argument(
        "--port",
        type=int,
        default=17600,
        help="the first of eight ports [default: 17600]",
    )
    arguments = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="anser-replace-"))
    try:
        old = (arguments.old or build_released()).resolve()
        new = (arguments.new or build_today()).resolve()
        replace_all(old, new, folder, arguments.port)
    except Broken as broken:
        print(f"{broken}\nthe nodes' folders and logs are in {folder}", file=sys.stderr)
        return 1
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    os.environ.pop("ANSER_PROFILE", None)
    sys.exit(main())
