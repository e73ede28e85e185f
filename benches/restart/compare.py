#!/usr/bin/env python3
"""Compares the time that a sole node of two binaries takes to become ready after SIGKILL.

Each binary loads the same keys into a directory of its own, and is killed. In each turn it starts from a new
copy of that directory, with a warm page cache. The binaries alternate, and the result is the ratio of their
medians. The nodes inherit settings such as ANSER_STORAGE_COMMIT_LOG and ANSER_LIMITS_MEMORY.
"""

import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests/kit"), str(ROOT / "tests/redis")]
import processes  # noqa: E402
import servers  # noqa: E402

POLL_S = 0.005
# The time for a new cluster to reach its newest data format, whose number depends on the binary.
UPGRADE_S = 5


class Subject:
    def __init__(self, binary: Path, directory: Path) -> None:
        port = servers.free_ports()
        with processes.dev_cluster(binary, directory, "--nodes", "1", "--port", str(port)) as description:
            name: str = description["nodes"][0]["node"]
            time.sleep(UPGRADE_S)
        self.cluster = servers.Cluster(binary, directory, port, [name])
        self.node = directory / name
        self.times_s: list[float] = []

    @contextmanager
    def running(self) -> Iterator[float]:
        """Yields the seconds until the node was ready, and kills it at the end."""
        started = time.monotonic()
        log = self.node / "restarts.log"
        with processes.running([self.cluster.binary, "node", "--config", self.node / "node.toml"], log):
            while not self.is_ready():
                if time.monotonic() > started + servers.READY_WITHIN_S:
                    sys.exit(f"the node did not become ready:\n{log.read_text()}")
                time.sleep(POLL_S)
            yield time.monotonic() - started

    def is_ready(self) -> bool:
        with suppress(OSError):
            return self.cluster.is_ready(0)
        return False

    def load(self, keys: int, value_bytes: int) -> None:
        identity = (self.node / "data/identity").read_text().splitlines()
        print(f"{self.cluster.binary}: loading in", *(line for line in identity if line.startswith("format")))
        line = f"bench --workload put --load --keys {keys} --value-bytes {value_bytes} --seconds 0.01"
        with self.running():
            self.cluster.run(*line.split())
        (self.node / "data").rename(self.node / "killed")

    def take_turn(self) -> None:
        subprocess.run(["cp", "-a", self.node / "killed", self.node / "data"], check=True)
        # Otherwise the node's first sync would write the whole copy.
        os.sync()
        with self.running() as seconds:
            self.times_s.append(seconds)
        shutil.rmtree(self.node / "data")


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("baseline", type=Path, help="the binary to compare with")
    parser.add_argument("--keys", type=int, default=200_000, help="default: 200000")
    parser.add_argument("--value-bytes", type=int, default=100, help="default: 100")
    parser.add_argument("--turns", type=int, default=7, help="the starts of each binary; default: 7")
    options = parser.parse_args()
    # The system's temporary directory may be in memory.
    (ROOT / "target").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=ROOT / "target") as root:
        tested = Subject(options.anser.resolve(), Path(root, "tested"))
        baseline = Subject(options.baseline.resolve(), Path(root, "baseline"))
        for subject in (tested, baseline):
            subject.load(options.keys, options.value_bytes)
        for subject in (tested, baseline) * options.turns:
            subject.take_turn()
    for label, times_s in (("tested", tested.times_s), ("baseline", baseline.times_s)):
        print(f"{label:<8} {statistics.median(times_s):.3f} s ({min(times_s):.3f} to {max(times_s):.3f})")
    print(f"ratio    {statistics.median(tested.times_s) / statistics.median(baseline.times_s):.2f}")


if __name__ == "__main__":
    main()
