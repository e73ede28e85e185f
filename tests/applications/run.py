#!/usr/bin/env python3
"""Runs unmodified Redis applications in a linearizable keyspace.

Each `app_NAME.py` runs in its own process and directory. Producers and workers use different nodes. Each job
queue runs the workload of queues.py. The Python packages are in requirements.txt; Debian has ruby-sidekiq and
prometheus-redis-exporter.

To add an application, write an `app_NAME.py` with a `check` function, and pin its version in
requirements.txt. `--scale 0.02` shrinks the workload for a debug build.
"""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "redis"))
import servers

HERE = Path(__file__).resolve().parent
NAMES = sorted(path.stem.removeprefix("app_") for path in HERE.glob("app_*.py"))
WITHIN_S = 2400
LOG_LINES = 30


def variables(cluster):
    """The environment variables from which harness.py learns about a cluster."""
    database = servers.DATABASES["linearizable"]
    return {
        "NODE_URLS": " ".join(f"redis://127.0.0.1:{port}/{database}" for port in cluster.ports),
        "NODE_PID_FILES": " ".join(str(cluster.directory / node / "pid") for node in cluster.names),
        "SPARE_PORT": str(servers.free_ports()),
        "PYTHONPATH": str(HERE),
        "PYTHONDONTWRITEBYTECODE": "1",
    }


def call(command, directory, environment):
    """Returns the exit status of a check. None of its workers outlives it, even if it runs out of time."""
    with subprocess.Popen(command, cwd=directory, env=environment, process_group=0) as process:
        try:
            return process.wait(WITHIN_S)
        except subprocess.TimeoutExpired:
            print(f"timed out after {WITHIN_S} s")
            return 1
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def run(binary, name, scale):
    options = ["--no-restart"] if name.endswith("_sentinel") else []
    with servers.anser(binary, *options) as cluster, tempfile.TemporaryDirectory() as directory:
        environment = os.environ | variables(cluster) | {"JOBS_SCALE": str(scale)}
        command = [sys.executable, "-B", "-c", f"import app_{name}; app_{name}.check()"]
        started = time.monotonic()
        status = call(command, directory, environment)
        log = Path(directory, "workers.log")
        if status and log.exists():
            print(*log.read_text().splitlines()[-LOG_LINES:], sep="\n")
        for node_log in cluster.directory.glob("*/*log"):
            for line in node_log.read_text().splitlines():
                if "refused a Redis command" in line:
                    print(line)
        print(f"{name}: {'FAILED' if status else 'passed'} in {time.monotonic() - started:.0f} s", flush=True)
        return status == 0


def main():
    parser = servers.arguments(__doc__)
    parser.add_argument("names", nargs="*", default=NAMES, help=f"default: {' '.join(NAMES)}")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the numbers of jobs; default: 1")
    options = parser.parse_args()
    started = time.monotonic()
    failed = [name for name in options.names if not run(options.anser, name, options.scale)]
    print(
        f"{len(options.names)} applications in {time.monotonic() - started:.0f} s; failed:",
        *failed or ["none"],
    )
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
