"""Restores through a failing bucket, while nodes and the restore itself are killed."""

import http.client
import http.server
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import processes
from servers import wait_for

from contents import random_values
from rig import COMMAND_TIMEOUT_S, LINEARIZABLE, MODES, Repository, Rig, assert_equal
from stores import REPLY_TIMEOUT_S

FAILING_SHARE = 1 / 3
# A restore takes a 404 or a broken reply to its first request for a wrong setting.
FIRST_FAULTS = ["503", "500", "reset"]
FAULTS = [*FIRST_FAULTS, "404", "truncated"]
ROUNDS = 4
KEYS_PER_ROUND = 400
# The list exceeds 4 MiB, so it is restored in pieces.
LIST_ITEMS = 60
ITEM_BYTES = 100_000
KILL_WITHIN_S = 2


class FailingProxy(http.server.ThreadingHTTPServer):
    """Forwards reads to the S3 server on loopback, and fails a third of them."""

    request_queue_size = 64

    def __init__(self, upstream_port: int) -> None:
        super().__init__(("127.0.0.1", 0), FailingHandler)
        self.upstream_port = upstream_port
        self.has_answered = False
        self.outcomes: Counter[str] = Counter()

    def handle_error(self, request: object, client_address: object) -> None:
        """A restore that is killed breaks its connections."""


class FailingHandler(http.server.BaseHTTPRequestHandler):
    server: FailingProxy

    def log_message(self, format: str, *args: object) -> None:
        pass

    def do_GET(self) -> None:
        faults = FAULTS if self.server.has_answered else FIRST_FAULTS
        outcome = random.choice(faults) if random.random() < FAILING_SHARE else "forwarded"
        self.server.outcomes[outcome] += 1
        if outcome.isdigit():
            self.send_error(int(outcome))
        elif outcome != "reset":
            self.forward(is_truncated=outcome == "truncated")

    def forward(self, is_truncated: bool) -> None:
        upstream = http.client.HTTPConnection("127.0.0.1", self.server.upstream_port, timeout=REPLY_TIMEOUT_S)
        upstream.request(self.command, self.path, headers=dict(self.headers))
        reply = upstream.getresponse()
        body = reply.read()
        upstream.close()
        self.server.has_answered = True
        self.send_response(reply.status)
        for name in ("ETag", "Last-Modified", "Content-Range"):
            if value := reply.getheader(name):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body[: len(body) // 2] if is_truncated else body)


@contextmanager
def failing_proxy(rig: Rig) -> Iterator[FailingProxy]:
    with FailingProxy(rig.server.ports["s3"]) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()


def saved(rig: Rig, mode: str) -> Repository:
    repository = Repository(rig, rig.in_bucket(), rig.create_keyspace(mode))
    connection = rig.connect(repository.keyspace)
    if mode == LINEARIZABLE:
        for item in random_values(LIST_ITEMS, ITEM_BYTES).values():
            connection.require("RPUSH", "large", item)
    for number in range(ROUNDS):
        values = random_values(KEYS_PER_ROUND).values()
        rig.load(repository.keyspace, {f"{number}:{index}": value for index, value in enumerate(values)})
        connection.require("RPUSH", "short", str(number))
        connection.require("INCR", "counter")
        repository.back_up()
    return repository


def restore_through_kills(repository: Repository, proxy: FailingProxy, target: str) -> bool:
    """Kills a restore, and two nodes during its repetition. Returns whether that has resumed."""
    rig = repository.rig
    state = rig.directory / f"state-of-{target}"
    endpoint = f"http://127.0.0.1:{proxy.server_port}"
    environment = {**rig.operator, "AWS_ENDPOINT_URL": endpoint, "XDG_STATE_HOME": str(state)}

    def records() -> list[Path]:
        return list(state.glob("anser/restores/[!.]*"))

    @contextmanager
    def restore(concurrency: int) -> Iterator[processes.Process]:
        proxy.has_answered = False
        rig.log.write_text("")
        options = f"--into {target} --overwrite --delete-others --yes --concurrency {concurrency}"
        command = [str(rig.cluster.binary), *repository.line("restore", options).split()]
        process = processes.start(command, rig.log, environment)
        try:
            yield process
        finally:
            processes.kill(process)

    with restore(1) as first:
        wait_for("the restore writes", lambda: bool(records()) or first.poll() is not None, COMMAND_TIMEOUT_S)
        time.sleep(random.uniform(0, KILL_WITHIN_S))
    assert first.returncode <= 0, "the first run has failed"
    if first.returncode == 0:
        return False
    with restore(16) as second:
        wait_for(
            "the repetition writes",
            lambda: "resuming" in rig.log.read_text() or second.poll() is not None,
            COMMAND_TIMEOUT_S,
        )
        killed = {node: rig.cluster.kill(node) for node in random.sample(range(len(rig.cluster.names)), 2)}
        assert second.wait(COMMAND_TIMEOUT_S) == 0, "the repetition has failed"
    for node, pid in killed.items():
        rig.cluster.wait_restarted(node, pid, int(target.removeprefix("db")))
    assert not records(), "the record outlives its restore"
    return "resuming" in rig.log.read_text()


def worst_day(rig: Rig) -> None:
    """Restores are right while a third of the bucket's requests fail, and nodes and restores are killed."""
    repositories = [saved(rig, mode) for mode in MODES]
    expected = [rig.contents(repository.keyspace) for repository in repositories]
    resumed = 0
    with failing_proxy(rig) as proxy:
        for number in range(rig.points):
            index = number % len(MODES)
            target = rig.create_keyspace(MODES[index])
            rig.load(target, {"0:0": "damaged", "large": "damaged", "other": "added"})
            resumed += restore_through_kills(repositories[index], proxy, target)
            assert_equal(rig.contents(target), expected[index])
            rig.run(f"keyspace drop {target} --yes")
    print(f"  {rig.points} restores were right, and {resumed} resumed; requests: {dict(proxy.outcomes)}")
    assert resumed, "no restore was killed in time"
