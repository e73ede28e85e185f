#!/usr/bin/env python3
"""Runs unmodified Redis applications, with their default settings, in a linearizable keyspace.

Each `app_NAME.py` runs in its own process and directory. Producers and workers use different nodes. The
Python packages are in requirements.txt; Debian has ruby-sidekiq and prometheus-redis-exporter.
"""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "redis"))
import servers

HERE = Path(__file__).resolve().parent
NAMES = sorted(path.stem.removeprefix("app_") for path in HERE.glob("app_*.py"))
WITHIN_S = 1200
LOG_LINES = 30


def run(binary, name):
    options = ["--no-restart"] if name.endswith("_sentinel") else []
    with servers.anser(binary, *options) as cluster, tempfile.TemporaryDirectory() as directory:
        database = servers.DATABASES["linearizable"]
        environment = os.environ | {
            "NODE_URLS": " ".join(f"redis://127.0.0.1:{port}/{database}" for port in cluster.ports),
            "NODE_PID_FILES": " ".join(str(cluster.directory / node / "pid") for node in cluster.names),
            "SPARE_PORT": str(servers.free_ports()),
            "PYTHONPATH": str(HERE),
        }
        command = [sys.executable, "-B", "-c", f"import app_{name}; app_{name}.check()"]
        started = time.monotonic()
        status = subprocess.call(command, cwd=directory, env=environment, timeout=WITHIN_S)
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
    options = parser.parse_args()
    passed = [run(options.anser, name) for name in options.names]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
