"""Starts and stops the processes of the Python tests: nodes, development clusters and other servers."""

import json
import os
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

STOPS_WITHIN_S = 15

Command = Sequence[str | Path]
Process = subprocess.Popen[bytes]


def start(command: Command, log: Path, environment: Mapping[str, str] | None = None) -> Process:
    """Starts a program with extra environment variables, and appends its output to `log`."""
    variables = {**os.environ, **(environment or {})}
    with log.open("ab") as file:
        return subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


def start_node(anser: Path, config: Path, log: Path, environment: Mapping[str, str] | None = None) -> Process:
    """Starts a node from its configuration file."""
    return start([anser, "node", "--config", config], log, environment)


def stop(process: Process) -> int:
    """Sends SIGTERM, and SIGKILL if the process does not end in time. Returns its exit status."""
    process.terminate()
    try:
        return process.wait(STOPS_WITHIN_S)
    except subprocess.TimeoutExpired:
        return kill(process)


def kill(process: Process) -> int:
    """Sends SIGKILL, and returns the exit status."""
    process.kill()
    return process.wait()


@contextmanager
def running(command: Command, log: Path) -> Iterator[None]:
    """Runs a server whose data is temporary, and kills it at the end."""
    process = start(command, log)
    try:
        yield
    finally:
        kill(process)


@contextmanager
def dev_cluster(anser: Path, directory: Path, *options: str) -> Iterator[dict[str, Any]]:
    """Runs `anser dev` in `directory`. Yields its JSON description of the cluster, once that is ready."""
    command: Command = [anser, "dev", "--json", "--dir", directory, *options]
    log = directory.with_suffix(".log")
    with log.open("w") as errors, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors) as dev:
        try:
            assert dev.stdout
            description = dev.stdout.readline()
            if b"ready\n" not in dev.stdout:
                raise RuntimeError(f"the cluster did not start:\n{log.read_text()}")
            yield json.loads(description)
        finally:
            stop(dev)
