"""A cluster on a platform that starts and ends machines, as for an autoscaling group.

After the setup, no command changes the members: machines join with a token, and leave through their own hook.
"""

import json
import math
import os
import shutil
import subprocess
import threading
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import processes

from history import LINEARIZABLE, LOCAL, SLOPPY, STRICT, Event, Failure, now, say
from machine import NOTICED_WITHIN_S, QUIC_PORT, SEEDS, SEEDS_NAME, SHARDS_VARIABLE, Machine
from network import Host, Network

# The site and zone of each machine.
LAYOUTS = {
    "three_nodes": [("dc1", zone) for zone in "abc"],
    "five_nodes": [("dc1", zone) for zone in "aabbc"],
    "three_sites": [(site, zone) for site in ("dc1", "dc2", "dc3") for zone in "ab"],
}
ISSUER_PORT = 7390
PARTITIONS = 64
NODES_PER_SITE_MAX = 12
HEALTH_CHECK_INTERVAL_S = 1.5
# What `/ready` says on a removed node: with its data directory, and with an empty one that cannot join.
REMOVED_REASONS = ("was permanently removed", "its key was removed permanently")
EXPIRED_REASON = "so every new connection fails"
# The exit statuses which say that the node or the cluster is not ready for a command.
NOT_NOW = (3, 4, 5, 6, 7)
COMMAND_TIMEOUT_S = 180
OPERATOR_PAUSE_S = 5
TICK_S = 0.1
# A resolver may read the file at any time, so it is overwritten in one piece of constant size.
HOSTS_FILE_BYTES = 2048

# A task of the platform or a fault. It yields the seconds for which it waits.
Task = Iterator[float]


class Plan(NamedTuple):
    layout: str
    certificate_s: int
    # The shortened timers, as environment variables.
    timers: dict[str, str]
    request_threads: int | None = None
    shards: int | None = None
    memory: str | None = None

    def settings(self) -> dict[str, str]:
        limits = {
            "ANSER_LIMITS_REQUEST_THREADS": self.request_threads,
            "ANSER_LIMITS_MEMORY": self.memory,
            SHARDS_VARIABLE: self.shards,
        }
        return self.timers | {name: str(limit) for name, limit in limits.items() if limit}


class Cluster:
    def __init__(self, anser: Path, plan: Plan, seed: int, directory: Path, logs: Path) -> None:
        self.anser = anser
        self.plan = plan
        self.directory = directory
        self.certs = directory / "certs"
        self.operator = {"ANSER_PROFILE": str(self.certs / "operator.toml")}
        self.logs = logs
        self.network = Network(directory, seed)
        # The issuer and the operator's commands run here. No cut or slow link affects this host.
        self.office = self.network.add_host("office", "dc1", "")
        zones = dict.fromkeys(LAYOUTS[plan.layout])
        self.applications = [self.network.add_host(f"app-{site}{zone}", site, zone) for site, zone in zones]
        # Bad certificates are made with this host's clock.
        self.workstation = self.network.add_host("workstation", "dc1", "")
        self.sites = sorted({site for site, _ in zones})
        self.keyspaces = [SLOPPY, LINEARIZABLE, STRICT] + ([LOCAL] if len(self.sites) > 1 else [])
        # With more replicas than a site has machines, a lost one could never be replaced.
        self.replicas = "--replicas 2" if len(self.sites) > 1 else ""
        self.issuer: processes.Process | None = None
        self.launched: list[Machine] = []
        self.events: list[Event] = []
        self.closing = threading.Event()
        self.balancer = threading.Thread(target=self.check_health, daemon=True)
        self.balancer.start()

    @property
    def machines(self) -> list[Machine]:
        return [machine for machine in self.launched if not machine.is_terminated]

    @property
    def members(self) -> list[Machine]:
        """The machines to which the load balancer may send clients."""
        return [machine for machine in self.machines if machine.has_joined and not machine.is_leaving]

    def found(self) -> Task:
        """The operator's part: certificates, the first machines, the keyspaces and the join policy."""
        self.network.check_cut(self.office, self.applications[0])
        issuer = f"{self.office.address}:{ISSUER_PORT}"
        self.operate(f"certs cluster --cluster shop --dir {self.certs} --address {SEEDS} --issuer {issuer}")
        serve = f"certs serve --ca {self.certs} --listen {issuer} --seeds {SEEDS}"
        serve += f" --valid-for {self.plan.certificate_s}s"
        with self.office.entered():
            log = self.logs / "issuer.log"
            self.issuer = processes.start([self.anser, *serve.split()], log, self.office.environment)
        for site, zone in LAYOUTS[self.plan.layout]:
            self.launch(site, zone)
        while not all("has not joined" in machine.readiness.text for machine in self.machines):
            yield TICK_S
        seeds = ",".join(f"{machine.host.address}:{QUIC_PORT}" for machine in self.machines)
        self.operate(f"init --seeds {seeds} --partitions {PARTITIONS}")
        while not all(machine.has_joined for machine in self.machines):
            yield TICK_S
        if self.plan.shards and not all(machine.has_shards(self.plan.shards) for machine in self.machines):
            raise Failure(f"the nodes lack {self.plan.shards} shards; lift any CPU quota, or omit --shards")
        if self.replicas:
            self.operate(f"keyspace alter default {self.replicas} --fewer-replicas")
        for keyspace in self.keyspaces[1:]:
            self.operate(f"keyspace create {keyspace.name} {keyspace.options} {self.replicas}")
        for site in self.sites:
            self.operate(f"cluster auto-join --dc {site} --names auto-* --max-nodes {NODES_PER_SITE_MAX}")

    def run_command(self, line: str) -> subprocess.CompletedProcess[str]:
        with self.office.entered():
            return subprocess.run(
                [self.anser, *line.split()],
                env=os.environ | self.operator,
                capture_output=True,
                text=True,
                timeout=COMMAND_TIMEOUT_S,
            )

    def operate(self, line: str) -> None:
        result = self.run_command(line)
        if result.returncode != 0:
            raise Failure(f"`anser {line}` has exited with status {result.returncode}: {result.stderr}")

    def insist(self, line: str) -> Task:
        """Repeats an operator's command until it succeeds, while the faults go on."""
        log = self.logs / "operator.log"
        while True:
            with self.office.entered():
                process = processes.start([self.anser, *line.split()], log, self.operator)
            while process.poll() is None:
                yield TICK_S
            if process.returncode == 0:
                return
            if process.returncode not in NOT_NOW:
                raise Failure(f"`anser {line}` has exited with status {process.returncode}; see {log.name}")
            yield OPERATOR_PAUSE_S

    def launch(self, site: str, zone: str) -> Machine:
        name = f"m{len(self.launched) + 1}"
        host = self.network.add_host(name, site, zone)
        machine = Machine(
            self.anser, host, self.directory / name, self.logs / f"{name}.log", self.plan.settings()
        )
        shutil.copy(self.certs / "token", machine.token)
        machine.note(f"{host.address} in {site}/{zone}")
        self.launched.append(machine)
        self.publish_addresses()
        return machine

    def launch_beside(self, machine: Machine) -> Machine:
        return self.launch(machine.host.site, machine.host.zone)

    def terminate(self, machine: Machine) -> None:
        machine.terminate()
        self.publish_addresses()

    def publish_addresses(self) -> None:
        lines = "".join(f"{machine.host.address} {SEEDS_NAME}\n" for machine in self.machines)
        with (self.directory.parent / "hosts").open("r+b", buffering=0) as hosts:
            hosts.write(f"127.0.0.1 localhost\n{lines}".encode().ljust(HOSTS_FILE_BYTES, b"\n"))

    def addresses_for(self, host: Host) -> list[str]:
        """The addresses for an SDK client. The first one decides its local site."""
        machines = sorted(
            self.members, key=lambda one: (one.host.site != host.site, one.host.zone != host.zone)
        )
        return [f"{machine.host.address}:{QUIC_PORT}" for machine in machines]

    def check_health(self) -> None:
        while not self.closing.wait(HEALTH_CHECK_INTERVAL_S):
            for machine in self.machines:
                process = machine.process
                if machine.is_running:
                    readiness = machine.page("/ready")
                    if machine.process is process:
                        machine.readiness = readiness
                    if machine.has_joined and EXPIRED_REASON in readiness.text:
                        machine.is_forgotten = self.has_forgotten(machine)

    def has_forgotten(self, machine: Machine) -> bool:
        """Whether all members with a valid certificate answer, and none of them lists the machine."""
        own = machine.page("/api/v1/cluster")
        witnesses = [one for one in self.members if EXPIRED_REASON not in one.readiness.text]
        if own.status != 200 or not witnesses or not all(one.is_running for one in witnesses):
            return False
        name = json.loads(own.text)["node"]
        rosters = ([member["node"] for member in one.members_seen()] for one in witnesses)
        return all(roster and name not in roster for roster in rosters)

    def supervise(self) -> None:
        if self.issuer and self.issuer.poll() is not None:
            raise Failure(f"the issuer has exited with status {self.issuer.returncode}")
        for machine in self.machines:
            machine.supervise()
            if machine.readiness.status == 200 and not machine.has_joined:
                machine.joined = now()
                # A member must renew its certificate without the token.
                machine.token.unlink()
            is_removed = any(reason in machine.readiness.text for reason in REMOVED_REASONS)
            if machine.is_forgotten and machine.is_leaving:
                # Its hook cannot connect any more, and the platform would end it.
                self.terminate(machine)
            elif (is_removed or machine.is_forgotten) and not machine.is_leaving:
                machine.note_downtime("removal", now() - NOTICED_WITHIN_S)
                self.terminate(machine)
                successor = self.launch_beside(machine)
                with self.event("removal", f"{machine.name} was removed, and {successor.name} is launched"):
                    pass

    @contextmanager
    def event(self, name: str, details: str) -> Iterator[None]:
        event = Event(name, details, now())
        self.events.append(event)
        say(f"{name}: {details}")
        yield
        event.ended = now()

    def hook(self, machine: Machine, *words: str, within_s: float = math.inf) -> Generator[float, None, bool]:
        """Repeats a command on a machine until it succeeds. Returns whether it has."""
        deadline = now() + within_s
        # A new node has yet to write its configuration, and then to obtain its certificate.
        while not (machine.tls / "node.pem").exists() and not machine.is_terminated:
            yield TICK_S
        while not machine.is_terminated and now() < deadline:
            process = machine.start_hook(*words)
            while process.poll() is None and not machine.is_terminated:
                yield TICK_S
            if processes.kill(process) == 0:
                return not machine.is_terminated
            if process.returncode not in NOT_NOW and not machine.is_terminated:
                raise Failure(f"`anser {words[0]}` on {machine.name} has exited with {process.returncode}")
            yield HEALTH_CHECK_INTERVAL_S
        return False

    def launch_hook(self, machine: Machine) -> Task:
        yield from self.hook(machine, "health", "--settled")

    def termination_hook(self, machine: Machine) -> Task:
        machine.is_leaving = True
        machine.note_downtime("leave", now())
        # The command connects with the node's certificate files.
        machine.restore_file()
        yield from self.hook(machine, "leave")

    def retire(self, machine: Machine) -> Task:
        yield from self.termination_hook(machine)
        yield from self.shut_down(machine)

    def shut_down(self, machine: Machine) -> Task:
        """Stops a machine's node, and terminates the machine."""
        machine.stop(float("inf"))
        while machine.stop_by is not None:
            yield TICK_S
        if not machine.is_terminated:
            self.terminate(machine)

    def close(self) -> None:
        self.closing.set()
        for machine in self.machines:
            machine.terminate()
        if self.issuer:
            processes.kill(self.issuer)
        self.balancer.join()
        self.network.close()
