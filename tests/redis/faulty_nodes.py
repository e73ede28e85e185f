"""Runs the nodes of a development cluster with a disk that can be slowed and a clock that can be shifted."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import servers

sys.path.append(str(Path(__file__).resolve().parents[1] / "kit"))
import processes

DISK_FAULTS_SOURCE = Path(__file__).resolve().parents[1] / "cluster/disk_faults/faulty.c"


class FaultyNode:
    """A node's process, and the files that control its faults."""

    def __init__(self, binary: Path, directory: Path, libraries: list[Path]) -> None:
        self.binary = binary
        self.directory = directory
        self.libraries = libraries
        self.process: processes.Process | None = None
        self.delay_syncs(0)
        self.shift_clock(0)

    def start(self) -> None:
        faults = {
            "LD_PRELOAD": ":".join(map(str, self.libraries)),
            "FAULTY_RULES": str(self.directory / "disk-rules"),
            "FAKETIME_TIMESTAMP_FILE": str(self.directory / "clock"),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }
        config = self.directory / "node.toml"
        self.process = processes.start_node(self.binary, config, self.directory / "log", faults)

    def send_signal(self, number: signal.Signals) -> None:
        assert self.process
        self.process.send_signal(number)

    def kill(self) -> None:
        if self.process:
            processes.kill(self.process)

    def delay_syncs(self, delay_ms: int) -> None:
        self.replace_file("disk-rules", f"slow / 0 1 {delay_ms}\n")

    def shift_clock(self, ahead_s: int) -> None:
        self.replace_file("clock", f"{ahead_s:+}\n")

    def replace_file(self, name: str, text: str) -> None:
        """Replaces a file atomically, because the node may read it at any time."""
        temporary = self.directory / f"{name}.new"
        temporary.write_text(text)
        temporary.replace(self.directory / name)


def find_libfaketime() -> Path:
    for library in Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"):
        return library
    raise FileNotFoundError("libfaketime is missing; install Debian's package libfaketime")


@contextmanager
def take_over(cluster: servers.Cluster) -> Iterator[list[FaultyNode]]:
    """Restarts each node of a cluster that runs with `--no-restart` as a process of this script."""
    disk_faults = cluster.directory / "faulty.so"
    subprocess.check_call(["cc", "-shared", "-fPIC", "-o", disk_faults, DISK_FAULTS_SOURCE, "-ldl"])
    libraries = [disk_faults, find_libfaketime()]
    nodes = [FaultyNode(cluster.binary, cluster.directory / name, libraries) for name in cluster.names]
    with ExitStack() as cleanup:
        for index, node in enumerate(nodes):
            cluster.stop(index)
            cleanup.callback(node.kill)
            node.start()
        yield nodes
