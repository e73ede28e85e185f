"""What the cases share: a cluster, a bucket, and the commands that work on a repository."""

import itertools
import json
import os
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

import processes
from resp import Connection
from servers import Cluster, wait_for

from stores import Directory, Prefix, Server, Store

LINEARIZABLE = "--mode linearizable"
MODES = ["--mode available", LINEARIZABLE]
COMMAND_TIMEOUT_S = 600
DIFFERENCES_SHOWN = 3
# Exit statuses.
USAGE, UNAVAILABLE, CONFLICT, NOT_ALLOWED, UNREACHABLE = 2, 3, 5, 6, 7

Result = subprocess.CompletedProcess[str]
# The versions of each key, as in an export.
Contents = dict[str, list[dict[str, Any]]]


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def before(time_ms: int) -> str:
    """The option that selects the last point before this time."""
    moment = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=time_ms)
    return "--before " + moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def assert_equal(restored: Contents, expected: Contents) -> None:
    wrong = sorted(key for key in restored.keys() | expected.keys() if restored.get(key) != expected.get(key))
    shown = [
        f"{key}: {restored.get(key)!s:.300} instead of {expected.get(key)!s:.300}"
        for key in wrong[:DIFFERENCES_SHOWN]
    ]
    assert not wrong, "\n  ".join([f"{len(wrong)} keys differ; {len(expected)} were expected", *shown])


def assert_refused(result: Result, statuses: list[int], *words: str) -> None:
    """The command has failed with one of these statuses, and its last line has all these words."""
    line = result.stderr.strip().rpartition("\n")[2]
    assert result.returncode in statuses, f"{result.args} has exited with {result.returncode}: {line}"
    assert all(word in line for word in words), f"the error does not mention {words}: {line}"
    print(f"  status {result.returncode}: {line}")


class Rig:
    def __init__(self, cluster: Cluster, server: Server, directory: Path, points: int) -> None:
        self.cluster = cluster
        self.server = server
        self.directory = directory
        self.points = points
        self.log = directory / "writers.log"
        self.operator = {
            "ANSER_PROFILE": str(cluster.directory / "operator.toml"),
            "XDG_STATE_HOME": str(directory),
        }
        # For the names of keyspaces and repositories.
        self.numbers = itertools.count(16)

    def attempt(self, line: str, stdin: str = "", environment: Mapping[str, str] | None = None) -> Result:
        return subprocess.run(
            [str(self.cluster.binary), *line.split()],
            env={**os.environ, **self.operator, **(environment or {})},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
        )

    def run(self, line: str, stdin: str = "") -> str:
        result = self.attempt(line, stdin)
        assert result.returncode == 0, f"`anser {line}` has exited with {result.returncode}: {result.stderr}"
        return result.stdout

    def in_bucket(self) -> Store:
        return Prefix(self.server, f"repository{next(self.numbers)}")

    def in_directory(self) -> Store:
        return Directory(self.directory / f"repository{next(self.numbers)}")

    def create_keyspace(self, options: str = "") -> str:
        name = f"db{next(self.numbers)}"
        self.run(f"keyspace create {name} --feed 1h {options}")
        self.wait_serving(name)
        return name

    def wait_serving(self, keyspace: str) -> None:
        for node in range(len(self.cluster.names)):
            self.cluster.wait_serving(node, int(keyspace.removeprefix("db")))

    def connect(self, keyspace: str, node: int = 0) -> Connection:
        return Connection(self.cluster.ports[node], int(keyspace.removeprefix("db")))

    def load(self, keyspace: str, values: Mapping[str, str]) -> None:
        rows = "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in values.items())
        self.run(f"load - --keyspace {keyspace} --timeout 60s", rows)

    def contents(self, keyspace: str) -> Contents:
        """Leaves out what a restore may change: revisions, and how a collection is divided into rows."""
        contents: Contents = {}
        for row in map(json.loads, self.run(f"export {keyspace}").splitlines()):
            versions = contents.setdefault(row.pop("key", None) or row.pop("key_base64"), [])
            for version in row.get("versions", [row]):
                version.pop("last", None)
                if version.pop("offset", 0):
                    versions[-1]["items"] += version["items"]
                else:
                    versions.append(version)
        return {key: sorted(versions, key=str) for key, versions in contents.items()}


class Repository(NamedTuple):
    """The repository of one keyspace."""

    rig: Rig
    store: Store
    keyspace: str

    def line(self, command: str, options: str = "") -> str:
        return f"{command} --repository {self.store.url} --keyspace {self.keyspace} {options}"

    def back_up(self, options: str = "") -> None:
        self.rig.run(self.line("backup", options))

    @contextmanager
    def writer(self, options: str) -> Iterator[processes.Process]:
        """Runs a backup in the background, and ends it with SIGKILL."""
        command = [str(self.rig.cluster.binary), *self.line("backup", options).split()]
        process = processes.start(command, self.rig.log, self.rig.operator)
        try:
            yield process
        finally:
            processes.kill(process)

    def inspect(self, options: str) -> Result:
        return self.rig.attempt(f"backup --repository {self.store.url} {options}")

    def verify(self, options: str = "") -> None:
        self.rig.run(f"backup --repository {self.store.url} --verify {options}")

    def generations(self) -> list[dict[str, Any]]:
        listing = self.rig.run(f"backup --repository {self.store.url} --list")
        return [json.loads(line) for line in listing.splitlines()]

    def newest_ms(self, field: str = "to_ms") -> int:
        return max((generation.get(field) or 0 for generation in self.generations()), default=0)

    def write_and_wait(self, key: str) -> None:
        """Writes a key, and waits until the running writer has saved it."""
        self.rig.load(self.keyspace, {key: "value"})
        wait_for(f"the repository has {key}", lambda: key in self.restore("--per-key")[1])

    def restore(self, options: str = "") -> tuple[dict[str, Any], Contents]:
        """Restores into a temporary keyspace. Returns the report and the contents."""
        target = f"restored{next(self.rig.numbers)}"
        report = json.loads(self.rig.run(self.line("restore", f"--into {target} --json {options}")))
        contents = self.rig.contents(target)
        self.rig.run(f"keyspace drop {target} --yes")
        return report, contents

    def assert_restores(self, expected: Contents, options: str = "") -> None:
        assert_equal(self.restore(options)[1], expected)

    def assert_current(self, options: str = "") -> None:
        expected = self.rig.contents(self.keyspace)
        assert expected, "an empty keyspace shows nothing"
        self.assert_restores(expected, options)
