#!/usr/bin/env python3
"""Runs unmodified Redis applications in a linearizable keyspace.

Each `app_NAME.py` runs in its own process and directory. Producers and workers use different nodes. Each job
queue runs the workload of queues.py, and the calls of backlogs.py. The Python packages are in
requirements.txt; Debian has ruby-sidekiq, prometheus-redis-exporter, php-cli, php-redis and
php-laravel-framework.

To add an application, write an `app_NAME.py` with a `check` function, and pin its version in
requirements.txt. `--scale 0.02` shrinks the workload for a debug build. The name `backlogs` selects all
`NAME_backlog`, which also run against Redis with `--redis-server`.
"""

import argparse
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from unittest import mock

sys.path.append(str(Path(__file__).resolve().parents[1] / "redis"))
import servers

HERE = Path(__file__).resolve().parent
NAMES = sorted(path.stem.removeprefix("app_") for path in HERE.glob("app_*.py"))
BACKLOGS = [name for name in NAMES if name.endswith("_backlog")]
WITHIN_S = 2400
LOG_LINES = 30
CONTROLS_BYTES = 4096
PYTHON_VARIABLES = {"PYTHONPATH": str(HERE), "PYTHONDONTWRITEBYTECODE": "1"}


def variables(cluster):
    """The environment variables from which harness.py learns about a cluster."""
    database = servers.DATABASES["linearizable"]
    return {
        "NODE_URLS": " ".join(f"redis://127.0.0.1:{port}/{database}" for port in cluster.ports),
        "NODE_PID_FILES": " ".join(str(cluster.directory / node / "pid") for node in cluster.names),
        "SPARE_PORT": str(servers.free_ports()),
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


def check(name: str, environment: dict[str, str]) -> bool:
    with tempfile.TemporaryDirectory() as directory:
        command = [sys.executable, "-B", "-c", f"import app_{name}; app_{name}.check()"]
        started = time.monotonic()
        status = call(command, directory, os.environ | PYTHON_VARIABLES | environment)
        log = Path(directory, "workers.log")
        if status and log.exists():
            print(*log.read_text().splitlines()[-LOG_LINES:], sep="\n")
        print(f"{name}: {'FAILED' if status else 'passed'} in {time.monotonic() - started:.0f} s", flush=True)
        return status == 0


@contextlib.contextmanager
def slowable_disks(name):
    """Preloads the torture test's library into the programs of a check that delays syncs."""
    if not name.endswith("_slow_disks"):
        yield
        return
    with tempfile.TemporaryDirectory() as root:
        library = Path(root, "preload.so")
        source = HERE.parent / "torture" / "preload.c"
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        controls = Path(root, "controls")
        controls.write_bytes(bytes(CONTROLS_BYTES))
        with mock.patch.dict(os.environ, LD_PRELOAD=str(library), TORTURE_CONTROLS=str(controls)):
            yield


def run(name: str, options: argparse.Namespace) -> bool:
    scale = {"JOBS_SCALE": str(options.scale)}
    if options.redis_server:
        with servers.redis_server(options.redis_server) as port:
            return check(name, scale | {"NODE_URLS": " ".join([f"redis://127.0.0.1:{port}/0"] * 3)})
    words = ["--no-restart"] if name.endswith("_sentinel") else []
    with slowable_disks(name), servers.anser(options.anser, *words) as cluster:
        has_passed = check(name, scale | variables(cluster))
        for node_log in cluster.directory.glob("*/*log"):
            lines = node_log.read_text().splitlines()
            for line in lines:
                if "refused a Redis command" in line:
                    print(line)
            if not has_passed:
                print(f"The log of {node_log.parent.name}:", *lines[-LOG_LINES:], sep="\n")
        return has_passed


def main():
    parser = servers.arguments(__doc__)
    parser.add_argument("names", nargs="*", default=NAMES, help=f"default: {' '.join(NAMES)}")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the numbers of jobs; default: 1")
    parser.add_argument("--redis-server", help="the binary of Redis, to check the backlogs themselves")
    options = parser.parse_args()
    names = [name for given in options.names for name in (BACKLOGS if given == "backlogs" else [given])]
    if options.redis_server and not set(names) <= set(BACKLOGS):
        parser.error("only the backlogs run against Redis; add the name `backlogs`")
    started = time.monotonic()
    failed = [name for name in names if not run(name, options)]
    print(
        f"{len(names)} applications in {time.monotonic() - started:.0f} s; failed:",
        *failed or ["none"],
    )
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
