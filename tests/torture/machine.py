"""A machine: a host, a disk, and a node under a supervisor that starts it whenever the machine is up."""

import json
import math
import signal
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import processes

from disk import Disk
from exemptions import STALLED_SHUTDOWN, START_ON_FULL_DISK, ExitExemption
from history import Event, Failure, now
from http_client import API_PORT, HEALTH_PORT, Response, health_page
from network import Host
from redis_client import PORT as REDIS_PORT
from substitution import Substitution

QUIC_PORT = 7400
# The name of all machines, as in deploy/docs/autoscaling.md.
SEEDS_NAME = "anser.test"
SEEDS = f"{SEEDS_NAME}:{QUIC_PORT}"
RESTART_PAUSE_S = 2
STOPS_WITHIN_S = 90
LATE_SHUTDOWN = "shutdown did not finish within"
STARTED = ": node started "
STOPPING = "boot: stopping"
LOG_LINES_SHOWN = 8
# A node may have stopped serving this long before the platform notices its removal or its restart in place.
NOTICED_WITHIN_S = 15
# `preload.c` reads it, since a node has no setting for its shards.
SHARDS_VARIABLE = "TORTURE_SHARDS"


class Machine:
    def __init__(self, anser: Path, host: Host, directory: Path, log: Path, settings: dict[str, str]) -> None:
        self.anser = anser
        self.host = host
        self.name = host.name
        self.directory = directory
        self.log = log
        directory.mkdir()
        self.token = directory / "token"
        # These are not on the disk that the faults fill, damage or wipe.
        self.config = directory / "node.toml"
        self.tls = directory / "tls"
        self.bad_file: Substitution | None = None
        self.disk = Disk(directory / "disk", int(settings.get(SHARDS_VARIABLE, 1)))
        self.data = self.disk.root / "data"
        self.settings = settings | {
            "ANSER_NODE_DATA_DIR": str(self.data),
            "ANSER_LISTEN_HTTP": f"127.0.0.1:{HEALTH_PORT}",
            "ANSER_LISTEN_API": f"127.0.0.1:{API_PORT}",
            "ANSER_LISTEN_REDIS": f"127.0.0.1:{REDIS_PORT}",
        }
        self.process: processes.Process | None = None
        # Whether the current process has ever been ready.
        self.has_served = False
        # The auxiliary vector of the process. It has random addresses, so each `exec` changes it.
        self.image = b""
        # From a SIGTERM or SIGKILL until the end of the process.
        self.downtime: Event | None = None
        # The machine is down until `boot_at`, and frozen until `resume_at`.
        self.boot_at = now()
        self.resume_at: float | None = None
        self.stop_by: float | None = None
        self.is_disk_full = False
        # The end of its latest pause or slow disk, and the time of its latest SIGTERM.
        self.stalled_until = 0.0
        self.stopped_at = math.inf
        self.exempt_exits: list[ExitExemption] = []
        # The latest answer to the load balancer's health check.
        self.readiness = Response(0, "")
        self.joined = math.inf
        self.is_leaving = False
        # The cluster has removed it, and its expired certificate keeps it from learning that.
        self.is_forgotten = False
        self.is_terminated = False

    @property
    def has_joined(self) -> bool:
        return self.joined < math.inf

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.resume_at is None and self.stop_by is None

    @property
    def has_quarantined(self) -> bool:
        return any(self.disk.root.glob("data.aside-*"))

    def has_shards(self, count: int) -> bool:
        return f"shards {count}" in (self.data / "identity").read_text().splitlines()

    def supervise(self) -> None:
        if self.readiness.status == 200:
            self.has_served = True
        self.notice_restart()
        if self.process and self.process.poll() is not None:
            self.note_exit(self.process.returncode)
        if self.process and self.resume_at is not None and now() >= self.resume_at:
            self.process.send_signal(signal.SIGCONT)
            self.resume_at = None
        if self.stop_by is not None and now() > self.stop_by:
            raise Failure(f"{self.name} has not stopped within {STOPS_WITHIN_S} s of SIGTERM")
        if not self.process and now() >= self.boot_at:
            self.start()

    def notice_restart(self) -> None:
        """A node restarts in place after a full disk or damage, and then keeps its process ID."""
        if not self.process:
            return
        # The process may just have exited.
        with suppress(OSError):
            image = Path(f"/proc/{self.process.pid}/auxv").read_bytes()
            if image and image != self.image:
                self.image = image
                if self.has_served:
                    self.note_downtime("restart in place", now() - NOTICED_WITHIN_S, now())

    def notice_interrupted_restart(self) -> None:
        """While the node stops for a restart in place, a kill may prevent that, or a pause delay it."""
        since_start = self.log.read_text(errors="replace").rpartition(STARTED)[2]
        if self.has_served and self.stop_by is None and STOPPING in since_start:
            self.note_downtime("restart in place", now() - NOTICED_WITHIN_S, now())

    def note_downtime(self, name: str, started: float, ended: float = math.inf) -> Event:
        """Records a cause for the unknown outcomes of this node's own clients. A pause is none."""
        downtime = Event(name, self.name, started, ended)
        self.host.downtimes.append(downtime)
        return downtime

    def note_signal(self, name: str) -> None:
        self.note(name)
        if not self.downtime:
            self.downtime = self.note_downtime(name, now())

    def command(self) -> processes.Command:
        command: list[str | Path] = [self.anser, "node", "--token-file", self.token, "--seeds", SEEDS]
        return [*command, "--dc", self.host.site, "--zone", self.host.zone, "--dir", self.directory]

    def start(self) -> None:
        self.restore_file()
        self.note("the node starts")
        with self.host.entered():
            self.process = processes.start(self.command(), self.log, self.host.environment | self.settings)
        self.has_served = False

    def note_exit(self, status: int) -> None:
        # A node that has not answered yet may not have installed its signal handler.
        is_clean = status == 0 or (status == -signal.SIGTERM and self.readiness.status == 0)
        tail = self.log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
        is_late = status == 2 and any(LATE_SHUTDOWN in line for line in tail)
        if self.stop_by is not None and is_late and self.stalled_until > self.stopped_at:
            self.exempt_exits.append(STALLED_SHUTDOWN)
        elif self.stop_by is None or not is_clean:
            if self.has_served or not self.is_disk_full:
                raise Failure("\n  ".join([f"{self.name} has exited with status {status}:", *tail]))
            self.exempt_exits.append(START_ON_FULL_DISK)
            self.boot_at = max(self.boot_at, now() + RESTART_PAUSE_S)
        self.forget_process()

    def forget_process(self) -> None:
        if self.downtime:
            self.downtime.ended = now()
        self.downtime = None
        self.process = None
        self.resume_at = None
        self.stop_by = None
        self.readiness = Response(0, "")

    def kill(self, down_s: float) -> None:
        """Sends SIGKILL, and keeps the machine down for at least that long."""
        if self.process:
            self.notice_interrupted_restart()
            self.note_signal("SIGKILL")
            status = processes.kill(self.process)
            if status != -signal.SIGKILL:
                self.note_exit(status)
        self.forget_process()
        self.boot_at = max(self.boot_at, now() + down_s)

    def stop(self, down_s: float) -> None:
        """Sends SIGTERM to a running node, without waiting for its end."""
        if self.process and self.is_running:
            self.note_signal("SIGTERM")
            self.process.terminate()
            self.stopped_at = now()
            self.stop_by = now() + STOPS_WITHIN_S
        self.boot_at = max(self.boot_at, now() + down_s)

    def pause(self, seconds: float) -> None:
        if self.process:
            self.notice_interrupted_restart()
            self.note("SIGSTOP")
            self.process.send_signal(signal.SIGSTOP)
            self.resume_at = max(self.resume_at or 0, now() + seconds)
            self.note_stall(seconds)

    def note_stall(self, seconds: float) -> None:
        self.stalled_until = max(self.stalled_until, now() + seconds)

    def terminate(self) -> None:
        self.kill(math.inf)
        self.is_terminated = True
        self.disk.destroy()

    def spoil_file(self, name: str, content: bytes) -> bool:
        """Replaces a certificate file, if the node is ready. A starting node may have yet to read it."""
        if self.bad_file or not self.is_running or self.page("/ready").status != 200:
            return False
        self.note(f"{name} is bad")
        self.bad_file = Substitution(self.tls / name, content)
        return True

    def restore_file(self) -> None:
        if self.bad_file:
            self.note(f"{self.bad_file.file.name} is restored")
            self.bad_file.undo()
            self.bad_file = None

    def page(self, path: str) -> Response:
        return health_page(self.host, path)

    def metric(self, name: str, absent: float = math.inf) -> float:
        return metric_in(self.page("/metrics"), name, absent)

    def members_seen(self) -> list[dict[str, str]]:
        view = self.page("/api/v1/cluster")
        # A node that is no member lists none.
        return json.loads(view.text).get("members", []) if view.status == 200 else []

    def start_hook(self, *words: str) -> processes.Process:
        """Starts a command on this machine, with nothing but the node's own files."""
        command: list[str | Path] = [self.anser, *words, "--config", self.config]
        with self.host.entered():
            return processes.start(command, self.log.with_suffix(".hooks.log"), self.settings)

    def has_withdrawn(self) -> bool:
        """Whether `anser leave` has reported that the node never became a member."""
        log = self.log.with_suffix(".hooks.log")
        return log.exists() and b"is in no cluster and holds no data" in log.read_bytes()

    def note(self, text: str) -> None:
        """Marks the node's log with the time of the schedule."""
        with self.log.open("a") as log:
            log.write(f"--- {now():.1f} s: {text}\n")


def metric_in(page: Response, name: str, absent: float = math.inf) -> float:
    """The sum of a metric's series, or `absent` if the node does not report it."""
    lines = page.text.splitlines()
    samples = [float(line.split()[-1]) for line in lines if line.startswith((f"{name} ", f"{name}{{"))]
    return sum(samples) if samples else absent


def fail_power(machines: Sequence[Machine]) -> None:
    """Cuts the power of these machines at once. Each starts again as soon as it is supervised."""
    # The nodes freeze first, so that none reacts to the errors of its disk.
    for machine in machines:
        machine.pause(0)
    for machine in machines:
        machine.note("the power fails")
        machine.disk.cut_power()
    for machine in machines:
        machine.kill(0)
        machine.disk.restore_power()
        machine.boot_at = now()
