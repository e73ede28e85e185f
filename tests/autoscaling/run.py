#!/usr/bin/env python3
"""Plays an autoscaling group: no operator command runs after the setup, and no acknowledged write is lost.

Every machine runs the same command line with the same join token. Under a light load, the group grows from
3 to 8 nodes, replaces every machine, and shrinks to 3. Some machines leave through their termination hook,
and some are killed together with their disks. Meanwhile the nodes renew certificates of two minutes.

A machine is a directory and an address in 127.0.3.0/24, which it gets through its environment. All timers of
the cluster have their defaults.
"""

import argparse
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests/kit"))
import processes  # noqa: E402

SMALLEST = 3
LARGEST_MAX = 8
# The positions, in the order of replacement, of the machines that are killed instead of leaving.
KILLED = {0, 3, 6}
WRITE_INTERVAL_S = 0.1
ACKNOWLEDGED_SHARE_MIN = 0.95
# A dead member is replaced a minute after its death at the earliest.
STEP_TIMEOUT_S = 400
ISSUER_HOST = "127.0.3.100"
HOSTS = [f"127.0.3.{number}" for number in range(1, 2 * LARGEST_MAX + 1)]
STARTED = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - STARTED:5.0f} s  {text}", flush=True)


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + STEP_TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)


def request(host: str, port: int, method: str, path: str, body: str | None = None) -> tuple[int, str]:
    """Returns the status and body of the response. The status is 0 if there was none."""
    connection = HTTPConnection(host, port, timeout=15)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


def free_port() -> int:
    """The first of three ports that are free on every machine, below the kernel's ephemeral ports."""
    for port in random.sample(range(20_000, 30_000, 4), 100):
        try:
            for host in [ISSUER_HOST, *HOSTS]:
                for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
                    for offset in range(3):
                        with socket.socket(socket.AF_INET, kind) as probe:
                            probe.bind((host, port + offset))
        except OSError:
            continue
        return port
    raise RuntimeError("no ports are free")


class Machine:
    """A running node, with its own directory and address."""

    def __init__(self, command: list[str], directory: Path, host: str, port: int) -> None:
        self.anser = command[0]
        self.directory = directory
        self.host = host
        self.port = port
        self.log = directory.with_name(f"{host}.log")
        self.environment = {
            **os.environ,
            "ANSER_LISTEN_QUIC": f"{host}:{port}",
            "ANSER_LISTEN_HTTP": f"{host}:{port + 1}",
            "ANSER_LISTEN_API": f"{host}:{port + 2}",
            "ANSER_LIMITS_MEMORY": "256MiB",
            "ANSER_LIMITS_MAX_VALUE": "1MiB",
        }
        directory.mkdir()
        shutil.copy(directory.with_name("token"), directory)
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                command, cwd=directory, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.started = time.monotonic()

    def page(self, path: str) -> tuple[int, str]:
        assert self.process.poll() is None, f"the node on {self.host} has exited"
        return request(self.host, self.port + 1, "GET", path)

    def key(self, method: str, key: str, level: str, value: str | None = None) -> tuple[int, str]:
        path = f"/v1/kv/default/{key}?consistency={level}&timeout=10s"
        return request(self.host, self.port + 2, method, path, value)

    def hook(self, *words: str) -> bool:
        """Runs a command on this machine, with nothing but the node's own files."""
        result = subprocess.run(
            [self.anser, *words, "--config", "node.toml"],
            cwd=self.directory,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=STEP_TIMEOUT_S,
        )
        assert result.returncode in (0, 3), f"{words} on {self.host}: {result.returncode}, {result.stderr}"
        return result.returncode == 0


class Group:
    """The platform: it starts and ends machines, and keeps the ready ones in a load balancer."""

    def __init__(self, anser: Path, work: Path, largest: int, validity_s: int) -> None:
        self.anser = str(anser)
        self.work = work
        self.largest = largest
        self.validity_s = validity_s
        self.port = free_port()
        self.seeds = ",".join(f"{host}:{self.port}" for host in HOSTS)
        self.command = [self.anser, "node", "--token-file", "token", "--seeds", self.seeds]
        self.command += ["--dc", "dc1", "--zone", "a", "--dir", "."]
        self.issuer: processes.Process | None = None
        self.launched: list[Machine] = []
        self.serving: list[Machine] = []

    def set_up(self) -> None:
        """The operator's only part. It ends with the deletion of the operator's key."""
        certs = self.work / "certs"
        issuer = f"{ISSUER_HOST}:{self.port}"
        first = ",".join(f"{host}:{self.port}" for host in HOSTS[:SMALLEST])
        profile = f"--profile {certs / 'operator.toml'}"
        self.operate(f"certs cluster --cluster shop --dir {certs} --address {first} --issuer {issuer}")
        shutil.copy(certs / "token", self.work)
        serve = f"certs serve --ca {certs} --listen {issuer} --seeds {self.seeds}"
        serve += f" --valid-for {self.validity_s}s"
        self.issuer = processes.start([self.anser, *serve.split()], self.work / "issuer.log")
        machines = self.launch(SMALLEST)
        self.operate(f"init {profile} --seeds {first} --partitions 64")
        self.put_in_service(machines)
        self.operate(f"cluster auto-join {profile} --dc dc1 --names auto-* --max-nodes {self.largest + 1}")
        (certs / "operator.key").unlink()

    def operate(self, line: str) -> None:
        subprocess.run([self.anser, *line.split()], check=True, timeout=STEP_TIMEOUT_S)

    def launch(self, count: int) -> list[Machine]:
        for host in HOSTS[len(self.launched) :][:count]:
            self.launched.append(Machine(self.command, self.work / host, host, self.port))
        return self.launched[-count:]

    def put_in_service(self, machines: list[Machine]) -> None:
        hosts = ", ".join(machine.host for machine in machines)
        wait_for(f"{hosts} is ready", lambda: all(machine.page("/ready")[0] == 200 for machine in machines))
        # A member must renew without it.
        for machine in machines:
            (machine.directory / "token").unlink()
        self.serving = self.serving + machines
        say(f"in service: {hosts}")

    def wait_until_safe(self) -> None:
        """Waits until any one machine may fail."""
        wait_for(
            "every machine is safe to stop",
            lambda: all(machine.page("/safe-to-stop")[0] == 200 for machine in self.serving),
        )

    def retire(self, machines: list[Machine]) -> None:
        """Starts the termination hooks of these machines together, and ends each when its hook succeeds."""
        self.serving = [machine for machine in self.serving if machine not in machines]
        with ThreadPoolExecutor(len(machines)) as hooks:
            list(hooks.map(self.terminate, machines))

    def terminate(self, machine: Machine) -> None:
        wait_for(f"{machine.host} has left", lambda: machine.hook("leave"))
        assert processes.stop(machine.process) == 0, f"the node on {machine.host} did not stop cleanly"
        shutil.rmtree(machine.directory)
        say(f"left: {machine.host}")

    def kill(self, machine: Machine) -> None:
        wait_for(f"{machine.host} is safe to stop", lambda: machine.hook("health", "--safe-to-stop"))
        processes.kill(machine.process)
        self.serving = [other for other in self.serving if other is not machine]
        shutil.rmtree(machine.directory)
        say(f"killed: {machine.host}")

    def close(self) -> None:
        for machine in self.launched:
            processes.kill(machine.process)
        if self.issuer:
            processes.kill(self.issuer)


class Writer(threading.Thread):
    """Writes new keys through the load balancer, and remembers the acknowledged ones."""

    def __init__(self, group: Group) -> None:
        super().__init__(daemon=True)
        self.group = group
        self.stopping = threading.Event()
        self.acknowledged: list[str] = []
        self.failures: list[str] = []

    def run(self) -> None:
        while not self.stopping.wait(WRITE_INTERVAL_S):
            key = f"k{len(self.acknowledged) + len(self.failures)}"
            machine = random.choice(self.group.serving)
            status, body = machine.key("PUT", key, "quorum", f"value of {key}")
            if status == 200:
                self.acknowledged.append(key)
            else:
                self.failures.append(key)
                say(f"a write through {machine.host} failed: {status} {body[:200].strip()}")

    def stop(self) -> None:
        self.stopping.set()
        self.join()


def scale(group: Group) -> None:
    say(f"growing to {group.largest} nodes")
    group.put_in_service(group.launch(group.largest - SMALLEST))
    say("replacing every machine")
    for position, old in enumerate(list(group.serving)):
        group.wait_until_safe()
        if position in KILLED:
            group.kill(old)
            group.put_in_service(group.launch(1))
        else:
            group.put_in_service(group.launch(1))
            group.retire([old])
    group.wait_until_safe()
    say(f"shrinking to {SMALLEST} nodes")
    group.retire(group.serving[: group.largest - SMALLEST])
    group.wait_until_safe()
    expiry = group.serving[-1].started + group.validity_s
    wait_for("every first certificate has expired", lambda: time.monotonic() > expiry)


def check(group: Group, writer: Writer) -> None:
    members = json.loads(group.serving[0].page("/api/v1/cluster")[1])["members"]
    alive = {member["address"] for member in members if member["state"] == "alive"}
    assert alive == {f"{machine.host}:{group.port}" for machine in group.serving}, members
    assert len(members) <= SMALLEST + len(KILLED), members
    assert not set(group.serving) & set(group.launched[: group.largest])

    for key in writer.acknowledged:
        found = random.choice(group.serving).key("GET", key, "all")
        assert found == (200, f"value of {key}"), f"{key} was acknowledged, but its read gave {found}"
    attempts = len(writer.acknowledged) + len(writer.failures)
    assert len(writer.acknowledged) >= ACKNOWLEDGED_SHARE_MIN * attempts > 0, writer.failures

    for machine in group.serving:
        assert machine.page("/ready")[0] == 200
        assert "loaded new certificates" in machine.log.read_text(), f"{machine.host} has not renewed"
    issued = (group.work / "issuer.log").read_text()
    assert issued.count("issued a certificate") >= len(group.launched)
    renewals = issued.count("renewed a certificate")
    assert renewals >= group.largest, issued
    secret = (group.work / "token").read_text().split(".")[1]
    for log in group.work.glob("*.log"):
        text = log.read_text()
        assert secret not in text, f"{log.name} has the token"
        assert "certificate has expired" not in text, f"a certificate expired in {log.name}"
    say(f"passed: read back all {len(writer.acknowledged)} acknowledged writes of {attempts}")
    say(f"{len(group.launched)} machines renewed {renewals} certificates")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--anser", type=Path, default=ROOT / "target/release/anser", help="the binary")
    sizes = range(SMALLEST + 1, LARGEST_MAX + 1)
    parser.add_argument("--largest", type=int, choices=sizes, default=LARGEST_MAX, help="the size to grow to")
    parser.add_argument("--validity", type=int, default=120, metavar="SECONDS", help="of the certificates")
    options = parser.parse_args()
    anser = options.anser.resolve(strict=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    work = Path(tempfile.mkdtemp(prefix="anser-autoscaling-"))
    say(f"the logs are in {work}, which is kept after a failure")
    group = Group(anser, work, options.largest, options.validity)
    try:
        group.set_up()
        writer = Writer(group)
        writer.start()
        scale(group)
        writer.stop()
        check(group, writer)
    except AssertionError:
        for machine in group.launched:
            if machine.process.poll() is None:
                say(f"{machine.host}: {machine.page('/ready')} {machine.page('/safe-to-stop')}")
        raise
    finally:
        group.close()
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
