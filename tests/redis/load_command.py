"""Runs `anser load`, watches its memory, and can disturb its source meanwhile."""

import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import servers
from resp import Connection

RUN_SECONDS_MAX = 3600


class Run(NamedTuple):
    status: int
    output: str
    errors: str
    memory_bytes: int

    def listed(self) -> set[str]:
        """The keys that were reported as failed."""
        return {line.split('"')[1] for line in self.errors.splitlines() if line.startswith("not ")}

    def expect(self, status: int, *texts: str) -> None:
        assert self.status == status and all(text in self.output + self.errors for text in texts), self


class Disturbance(NamedTuple):
    """An action for which a copy is paused, once one of these servers has received its first SCAN."""

    sources: list[Connection]
    action: Callable[[], object]

    def arm(self) -> None:
        for source in self.sources:
            source.call("CONFIG", "RESETSTAT")

    def apply(self, pid: int) -> None:
        def is_scanned() -> bool:
            return any(b"cmdstat_scan" in source.call("INFO", "commandstats").text for source in self.sources)

        servers.wait_for("the copy has begun", is_scanned)
        os.kill(pid, signal.SIGSTOP)
        try:
            self.action()
        finally:
            os.kill(pid, signal.SIGCONT)


def load(
    cluster: servers.Cluster,
    *words: str,
    password: str = "",
    stop_after_s: float = 0,
    disturbance: Disturbance | None = None,
) -> Run:
    if disturbance:
        disturbance.arm()
    command = [str(cluster.binary), "load", "--json", "--profile", str(cluster.directory / "client.toml")]
    environment = os.environ | {"REDISCLI_AUTH": password}
    with tempfile.TemporaryFile("w+") as errors:
        process = subprocess.Popen([*command, *words], env=environment, stdout=subprocess.PIPE, stderr=errors)
        if disturbance:
            disturbance.apply(process.pid)
        deadline = time.monotonic() + (stop_after_s or RUN_SECONDS_MAX)
        memory_bytes = 0
        while process.poll() is None and time.monotonic() < deadline:
            memory_bytes = max(memory_bytes, peak_memory(process.pid))
            time.sleep(0.02)
        process.send_signal(signal.SIGINT)
        output = process.communicate(timeout=30)[0].decode()
        errors.seek(0)
        run = Run(process.returncode, output, errors.read(), memory_bytes)
    assert "horse" not in run.output + run.errors, run
    return run


def peak_memory(pid: int) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmHWM"))
