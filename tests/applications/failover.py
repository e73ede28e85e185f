"""Kills the node that a worker has found through Sentinel, and times the worker's return.

`run.py` does not restart the nodes of these tests, so the worker can only continue elsewhere.
"""

import os
import signal
import time
from pathlib import Path
from urllib.parse import urlparse

import redis

import harness

MASTER = "mymaster"
CONTINUES_WITHIN_S = 10
JOBS = 1000


def sentinels():
    """The ports of all nodes, starting with the one that this process was started for."""
    ports = [urlparse(harness.url(node)).port for node in range(3)]
    own = urlparse(harness.url()).port
    return sorted(ports, key=lambda port: port != own)


def database():
    return int(urlparse(harness.url()).path.removeprefix("/"))


def check(name, node, enqueue):
    """The worker's first Sentinel is `node`. `enqueue` sends a list of jobs through another node."""
    enqueue(list(range(JOBS)))
    harness.wait_completed(range(JOBS))
    with redis.Redis.from_url(harness.url(node)) as client:
        harness.wait_for("the worker waits at its node", lambda: client.info()["blocked_clients"] > 0)
    pid_file = Path(os.environ["NODE_PID_FILES"].split()[node])
    os.kill(int(pid_file.read_text()), signal.SIGKILL)
    killed = time.monotonic()
    later = range(JOBS, 2 * JOBS)
    enqueue(list(later))
    harness.wait_completed(later)
    seconds = float(Path("first_later_job").read_text().split()[0]) - killed
    print(f"{name} continued {seconds:.1f} s after its node was killed", flush=True)
    assert seconds < CONTINUES_WITHIN_S
