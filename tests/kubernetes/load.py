"""Applications that use the release while a scenario changes it. No request of theirs may fail."""

import http.client
import itertools
import json
import random
import secrets
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import gateway_clients
from control_plane import DEADLINE_S, run
from gateway_clients import HTTP_PORT, REDIS_PORT, LaggingEndpoints, Refused, http_put, redis_set
from release import Release

SDK_REQUESTS_PER_S = 10
GATEWAY_REQUESTS_PER_S = 4
ENDPOINT_POLL_S = 0.5
BENCH = f"bench --rate={SDK_REQUESTS_PER_S} --seconds=5 --keys=50 --json".split()

Write = Callable[[ssl.SSLSocket, str, str], None]


def new_row() -> tuple[str, str]:
    name = secrets.token_hex(8)
    return f"row-{name}", f"value-{name}"


def line(key: str, value: str) -> str:
    return json.dumps({"key": key, "value": value}) + "\n"


class Applications:
    """Each method is one client, which runs until `stop` is set and then summarizes its work."""

    def __init__(self, release: Release) -> None:
        self.release = release
        self.stop = threading.Event()
        self.tls = gateway_clients.tls_context(release)
        self.endpoints = LaggingEndpoints(release)
        self.failures: list[str] = []

    def write_rows(self) -> str:
        rows: dict[str, str] = {}
        command = self.release.client("load", "-", self.release.timeout, "--json")
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as writer:
            assert writer.stdin
            while not self.stop.wait(1 / SDK_REQUESTS_PER_S):
                key, value = new_row()
                print(line(key, value), end="", file=writer.stdin, flush=True)
                rows[key] = value
            report = json.loads(writer.communicate(timeout=DEADLINE_S)[0])
        assert (report["loaded"], report["failed"]) == (len(rows), 0), report
        self.release.rows.update(rows)
        return f"{len(rows)} SDK writes"

    def read_and_update(self) -> str:
        """Starts a new client every few seconds, which resolves the profile's names again."""
        requests = 0
        slowest_us = 0
        while not self.stop.is_set():
            report = json.loads(run(*self.release.client(*BENCH, self.release.timeout)))
            assert report["errors"] == 0, report
            requests += report["ops"]
            slowest_us = max(slowest_us, report["latency_us"]["max"])
        return f"{requests} SDK reads and updates (the slowest took {slowest_us // 1000} ms)"

    def follow_endpoints(self) -> None:
        while not self.stop.wait(ENDPOINT_POLL_S):
            self.endpoints.observe()

    @contextmanager
    def request(self, description: str) -> Iterator[tuple[str, str]]:
        """Yields a new row, and records whether the block has written it."""
        key, value = new_row()
        try:
            yield key, value
        except (OSError, http.client.HTTPException, Refused) as error:
            self.failures.append(f"{time.strftime('%T')} {description}: {error!r}")
        else:
            self.release.rows[key] = value

    def write_on_new_connections(self) -> str:
        count = 0
        while not self.stop.wait(1 / GATEWAY_REQUESTS_PER_S):
            count += 1
            pod, address = self.pick_endpoint()
            with (
                self.request(f"HTTP on a new connection to {pod}") as row,
                gateway_clients.connect(self.tls, pod, address, HTTP_PORT) as stream,
            ):
                http_put(stream, *row)
        return f"{count} HTTP writes on new connections"

    def pick_endpoint(self) -> tuple[str, str]:
        endpoints = list(self.endpoints.current().items())
        assert endpoints, "the Service has no endpoint"
        return random.choice(endpoints)

    def write_on_pooled_connections(self, protocol: str, port: int, write: Write) -> str:
        """The pool has a connection to each pod that was an endpoint, until that pod closes it."""
        pool: dict[tuple[str, str], ssl.SSLSocket] = {}
        for count in itertools.count():
            if self.stop.wait(1 / GATEWAY_REQUESTS_PER_S):
                break
            endpoints = sorted({*pool, *self.endpoints.current().items()})
            endpoint = endpoints[count % len(endpoints)]
            if endpoint in pool and gateway_clients.is_closed(pool[endpoint]):
                pool.pop(endpoint).close()
            while endpoint not in pool and endpoint not in self.endpoints.current().items():
                endpoint = self.pick_endpoint()
            with self.request(f"{protocol} on a pooled connection to {endpoint[0]}") as row:
                stream = pool.pop(endpoint, None) or gateway_clients.connect(self.tls, *endpoint, port)
                write(stream, *row)
                if stream.fileno() >= 0:
                    pool[endpoint] = stream
        for stream in pool.values():
            stream.close()
        return f"{count} {protocol} writes on pooled connections"


@contextmanager
def load(release: Release, through_service: bool = False) -> Iterator[None]:
    """Meanwhile, clients of the SDK write, read and update, and optionally clients of the Service write."""
    applications = Applications(release)
    clients: list[Callable[[], str | None]] = [applications.write_rows, applications.read_and_update]
    if through_service:
        clients += [
            applications.follow_endpoints,
            applications.write_on_new_connections,
            partial(applications.write_on_pooled_connections, "HTTP", HTTP_PORT, http_put),
            partial(applications.write_on_pooled_connections, "Redis", REDIS_PORT, redis_set),
        ]
    with ThreadPoolExecutor(len(clients)) as pool:
        results = [pool.submit(client) for client in clients]
        try:
            yield
        finally:
            applications.stop.set()
    failures = applications.failures
    assert not failures, "\n".join([f"{len(failures)} requests failed:", *failures])
    summaries = [summary for result in results if (summary := result.result())]
    release.passed(f"no failed request: {', '.join(summaries)}")


def write_row(release: Release) -> tuple[str, str]:
    key, value = new_row()
    run(*release.client("put", key, value, release.timeout))
    release.rows[key] = value
    return key, value


def verify_rows(release: Release) -> None:
    rows = "".join(itertools.starmap(line, release.rows.items()))
    report = json.loads(run(*release.client("load", "-", "--verify", release.timeout, "--json"), stdin=rows))
    assert report["verified"] == len(release.rows) > 0, report
    release.passed(f"all {len(release.rows)} acknowledged writes read back")
