#!/usr/bin/env python3
"""Upgrades three nodes that each hold gigabytes, with a downgrade on the way.

The released build founds the cluster and loads small and large values. Two nodes are upgraded, flush, compact
and scrub in the mixed cluster, and are downgraded again. Then all three are upgraded. Each replacement runs
under the load and the checks of `replace_nodes.py`.

After the downgrade and after the upgrade, each node alone must return every loaded value.

    tests/releases/large_upgrade.py [--old ANSER] [--new ANSER] [--gigabytes 2]
"""

import argparse
import hashlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.request
from functools import partial
from pathlib import Path

import rolling
from replace_nodes import build_released, build_today
from rolling import Broken, Node, run, wait_for

VALUE_BYTES = {"small": 1_000, "large": 10_000}
"""The keyspaces that are loaded, each with half of the data. Large values go to value tables."""
OVERWRITTEN_SHARE = 3
"""The mixed cluster overwrites one key in this many."""
SETTINGS = {
    "ANSER_LIMITS_MEMORY": "512MiB",
    "ANSER_LIMITS_MAX_VALUE": "1MiB",
    "ANSER_LIMITS_SCRUB": "10m",
}
WORK_WITHIN_S = 1200.0


def metric(node: Node, name: str) -> float:
    """The sum of a metric's series."""
    with urllib.request.urlopen(f"http://{node.http}/metrics", timeout=30) as page:
        lines = page.read().decode().splitlines()
    series = [line for line in lines if line.startswith((f"{name} ", f"{name}{{"))]
    return sum(float(line.split()[-1]) for line in series)


def load(anser: Path, profile: Path, data_bytes: int) -> None:
    """Writes the first keys of both keyspaces to all replicas."""
    for keyspace, value_bytes in VALUE_BYTES.items():
        keys = data_bytes // len(VALUE_BYTES) // value_bytes
        options = f"--keyspace {keyspace} --keys {keys} --value-bytes {value_bytes}"
        command = (
            "bench --load --workload get --seconds 0.01 --consistency all --concurrency 128 --timeout 2m"
        )
        run(anser, *command.split(), *options.split(), "--profile", profile)
    print(f"wrote {data_bytes / 1e9:.2f} GB", flush=True)


def digest(anser: Path, profile: Path, consistency: str) -> tuple[int, int]:
    """The number of loaded keys, and a hash of them and their values in any order."""
    count = 0
    total = 0
    for keyspace in VALUE_BYTES:
        options = ["--consistency", consistency, "--timeout", "2m"]
        command = [str(anser), "export", keyspace, *options, "--profile", str(profile)]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as export:
            for line in export.stdout or ():
                count += 1
                total += int.from_bytes(hashlib.sha256(line).digest())
        if export.returncode != 0:
            raise Broken(f"the export of {keyspace}: exit {export.returncode}")
    return count, total


def is_reachable(anser: Path, profile: Path) -> bool:
    """Whether a client can connect, and read from all replicas."""
    options = ["--consistency", "all", "--profile", str(profile)]
    command = [str(anser), "get", "absent", *options]
    return subprocess.run(command, capture_output=True, check=False).returncode == 1


def sees_all_alive(node: Node) -> bool:
    """Whether a node counts every member as alive."""
    with urllib.request.urlopen(f"http://{node.http}/api/v1/cluster", timeout=30) as page:
        members = json.load(page)["members"]
    return all(member["state"] == "alive" for member in members)


def signal_all(nodes: list[Node], number: int) -> None:
    """Sends a signal to running nodes."""
    for node in nodes:
        if node.process is not None:
            node.process.send_signal(number)


def check_each_node(anser: Path, nodes: list[Node], expected: tuple[int, int]) -> None:
    """Compares each node's data, while the others are paused and cannot fill its gaps."""
    for node in nodes:
        template = (node.folder / "web.toml").read_text()
        profile = node.folder / f"only-{node.name}.toml"
        tls = template[template.index("[tls]") :]
        profile.write_text(f'[cluster]\naddresses = ["{node.quic}"]\n\n{tls}')
        # After its own pause, it first works off the packets that have waited.
        wait_for(f"{node.name} answers", 60, partial(is_reachable, anser, profile))
        others = [other for other in nodes if other is not node]
        signal_all(others, signal.SIGSTOP)
        try:
            found = digest(anser, profile, "one")
        finally:
            signal_all(others, signal.SIGCONT)
        if found != expected:
            raise Broken(f"{node.name} has {found[0]} of {expected[0]} keys, or other values")
        if list(node.folder.glob("data/*.aside*")) or node.logged("corrupt"):
            raise Broken(f"{node.name} has found corruption")
        print(f"{node.name} alone has all {found[0]} values", flush=True)
        for other in nodes:
            other.wait_ready()
        # A resumed node is ready before the others have noticed that it is back.
        for other in nodes:
            wait_for(f"{other.name} sees all members", 60, partial(sees_all_alive, other))


def has_worked(node: Node) -> bool:
    """Whether a node has flushed, compacted and scrubbed since it started."""
    counters = ("flushes", "compactions", "scrub_bytes")
    return all(metric(node, f"anser_{name}_total") > 0 for name in counters)


def upgrade(old: Path, new: Path, nodes: list[Node], data_bytes: int) -> None:
    """The whole story."""
    folder = nodes[0].folder
    operator = ("--profile", folder / "alice.toml")
    writer = rolling.start_cluster(old, nodes)
    for keyspace in VALUE_BYTES:
        run(old, "keyspace", "create", keyspace, *operator)
    load(old, writer.profile, data_bytes)

    for node in nodes[:2]:
        rolling.replace(node, nodes, new, writer, (old, old))
    load(old, writer.profile, data_bytes // OVERWRITTEN_SHARE)
    for node in nodes[:2]:
        what = f"{node.name} has flushed, compacted and scrubbed"
        wait_for(what, WORK_WITHIN_S, partial(has_worked, node))
    expected = digest(old, writer.profile, "quorum")
    for node in nodes[:2]:
        rolling.replace(node, nodes, old, writer, (old, old))
    print("downgraded", flush=True)
    check_each_node(old, nodes, expected)

    for node in nodes:
        rolling.replace(node, nodes, new, writer, (old, new))
    rolling.speak_anew(nodes, rolling.protocol(new))
    # This restart opens a directory that has the new format.
    rolling.replace(nodes[0], nodes, new, writer, (old, new))
    print("upgraded", flush=True)
    check_each_node(old, nodes, expected)
    rolling.check_counters(nodes[0], writer)
    for node in nodes:
        node.stop()
    print(f"nothing was lost in {writer.commands} commands, and no request failed")


def main() -> int:
    """Parses, builds what is missing, and runs it."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--old", type=Path, help="the released build [default: it is built]")
    parser.add_argument("--new", type=Path, help="today's build [default: it is built]")
    parser.add_argument("--gigabytes", type=float, default=2, help="the data per node [default: 2]")
    parser.add_argument("--port", type=int, default=17620, help="the first of six ports [default: 17620]")
    arguments = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="anser-upgrade-"))
    nodes: list[Node] = []
    try:
        old = (arguments.old or build_released()).resolve()
        new = (arguments.new or build_today()).resolve()
        nodes = rolling.found_cluster(old, folder, arguments.port)
        upgrade(old, new, nodes, int(arguments.gigabytes * 1e9))
    except Broken as broken:
        print(f"{broken}\nthe nodes' folders and logs are in {folder}", file=sys.stderr)
        return 1
    finally:
        signal_all(nodes, signal.SIGKILL)
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    os.environ.pop("ANSER_PROFILE", None)
    os.environ.update(SETTINGS)
    sys.exit(main())
