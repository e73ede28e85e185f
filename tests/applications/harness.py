"""Runs the workers of an application, and records the jobs that they complete.

The cluster's nodes have the numbers 0 to 2. Completions go to a file, so that they do not depend on Anser.
"""

import asyncio
import functools
import os
import signal
import sys
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Coroutine, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import redis

sys.path.append(str(Path(__file__).resolve().parents[1] / "kit"))
import processes

WITHIN_S = 120
LOOP_LOCK = threading.Lock()


def url(node=None):
    """The address of a node; by default, of the one that this process was started for."""
    return os.environ["NODE_URLS"].split()[int(os.environ.get("NODE_NUMBER", 0)) if node is None else node]


def metric(node, name):
    """The sum of a node's series that start with `name`."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    port = urllib.parse.urlsplit(url(node)).port + 1
    with opener.open(f"http://127.0.0.1:{port}/metrics", timeout=30) as page:
        lines = page.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name))


def record(job):
    with open("completed", "a") as file:
        file.write(f"{job}\n")


def completed():
    path = Path("completed")
    return path.read_text().split() if path.exists() else []


def wait_for(what, condition, within_s=WITHIN_S):
    deadline = time.monotonic() + within_s
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(0.1)


def wait_completed(jobs, within_s=WITHIN_S):
    expected = set(map(str, jobs))
    wait_for(f"{len(expected)} jobs are complete", lambda: expected <= set(completed()), within_s)


def assert_no_duplicates():
    assert len(completed()) == len(set(completed()))


@contextmanager
def program(*command, node=1):
    """Runs a program that connects to a node, and stops it gracefully."""
    environment = {"NODE_NUMBER": str(node), "REDIS_URL": url(node), "C_FORCE_ROOT": "1"}
    process = processes.start(command, Path("workers.log"), environment)
    try:
        yield process
    finally:
        processes.stop(process)


def module(name, *arguments, node=1):
    return program(sys.executable, "-m", name, *arguments, node=node)


def python(source: str, *arguments: str, node: int = 1) -> AbstractContextManager[processes.Process]:
    return program(sys.executable, "-c", source, *arguments, node=node)


@functools.cache
def event_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


def resolve(call: Coroutine[Any, Any, Any]) -> Any:
    """Runs a call of an asynchronous library, on one event loop for all threads."""
    with LOOP_LOCK:
        loop = event_loop()
    return asyncio.run_coroutine_threadsafe(call, loop).result(WITHIN_S)


def serves(node: int) -> bool:
    try:
        return redis.from_url(url(node)).exists("any") == 0
    except redis.RedisError:
        return False


def pid_of(node: int) -> int:
    return int(Path(os.environ["NODE_PID_FILES"].split()[node]).read_text())


@contextmanager
def paused(nodes: list[int]) -> Iterator[None]:
    pids = [pid_of(node) for node in nodes]
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def pause(nodes: list[int], seconds: float) -> None:
    with paused(nodes):
        time.sleep(seconds)


def restart_without_majority(node: int, others: list[int], seconds: float) -> None:
    """As after a power failure, when one node returns before the others."""
    with paused(others):
        os.kill(pid_of(node), signal.SIGKILL)
        time.sleep(seconds)
    wait_for("the node serves again", lambda: serves(node))


def kill_and_await(node: int) -> None:
    pid_file = Path(os.environ["NODE_PID_FILES"].split()[node])
    pid = pid_file.read_text()
    os.kill(int(pid), signal.SIGKILL)
    wait_for("the node serves again", lambda: serves(node) and pid_file.read_text() != pid)
