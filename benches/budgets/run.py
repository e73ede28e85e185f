#!/usr/bin/env python3
"""Counts the instructions, allocations and actor steps of one operation on three nodes, under callgrind.

Exits with 1 if a count exceeds its budget in budgets.toml by more than 3 %, and with 2 if it cannot measure.
It needs Linux on x86-64, valgrind, cc, nm, and a plain release build. benches/README.md has the method.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests/kit"), str(ROOT / "tests/redis")]
import servers  # noqa: E402

import budgets  # noqa: E402
import callgrind  # noqa: E402
import cluster  # noqa: E402
import report  # noqa: E402
import sdk  # noqa: E402
from failure import Failure  # noqa: E402
from gateway import GatewayLoad  # noqa: E402
from meter import Meter  # noqa: E402
from preload import Preload  # noqa: E402
from rows import CYCLE_BATCHES, PREPARATIONS, ROWS, SdkRow  # noqa: E402

# With this many CPUs, a node has one shard and one request thread on any machine.
CPUS = 2
# Each tool, with its Debian package.
TOOLS = {"valgrind": "valgrind", "vgdb": "valgrind", "cc": "gcc", "nm": "binutils"}
STARTED = time.monotonic()


def progress(activity: str) -> None:
    print(f"[{time.monotonic() - STARTED:3.0f} s] {activity}", file=sys.stderr, flush=True)


def parse_options() -> argparse.Namespace:
    parser = servers.arguments(__doc__)
    client = ROOT / "target/release/budget-client"
    parser.add_argument("--client", type=Path, default=client, help="the build of client.rs")
    names = "\n".join(ROWS)
    parser.add_argument(
        "--only", nargs="+", choices=ROWS, default=ROWS, metavar="ROW", help=f"default: all of\n{names}"
    )
    parser.add_argument("--update", action="store_true", help="record the counts as the rows' budgets")
    parser.add_argument("--dumps", type=Path, metavar="DIRECTORY", help="keep dumps for callgrind_annotate")
    return parser.parse_args()


def needs_client(options: argparse.Namespace) -> bool:
    return any(isinstance(ROWS[name], SdkRow) for name in options.only)


def check_requirements(options: argparse.Namespace) -> None:
    for tool, package in TOOLS.items():
        if not shutil.which(tool):
            raise Failure(f"{tool} is missing; run `apt-get install {package}`")
    if not options.anser.is_file():
        raise Failure(f"{options.anser} is missing; run `cargo build --release`, or pass --anser")
    if needs_client(options) and not options.client.is_file():
        build = "cargo build --release -p anser-benches --bin budget-client"
        raise Failure(f"{options.client} is missing; run `{build}`, or pass --client")


def isolate_settings() -> None:
    """Gives the programs that this process starts the same settings on every machine."""
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:CPUS])
    for name in list(os.environ):
        if name.startswith("ANSER_"):
            del os.environ[name]


def write_keys(ports: list[int]) -> None:
    """Writes the keys of all rows, so that every selection of rows starts with the same data."""
    for preparation in PREPARATIONS:
        with closing(GatewayLoad(preparation, ports)) as load:
            for batch in range(CYCLE_BATCHES):
                load.send(batch)


def measure_row(
    name: str, running: cluster.Cluster, client: callgrind.Program | None, dumps: Path | None
) -> budgets.Sides:
    row = ROWS[name]
    if isinstance(row, SdkRow):
        assert client
        meter = Meter({"nodes": running.nodes, "client": [client]}, dumps)
        return meter.measure(name, sdk.SdkLoad(row, client))
    with closing(GatewayLoad(row, running.redis_ports)) as load:
        return Meter({"nodes": running.nodes}, dumps).measure(name, load)


def measure(options: argparse.Namespace, directory: Path) -> budgets.Table:
    names = [name for name in ROWS if name in options.only]
    preload = Preload(directory)
    progress("starting three nodes")
    with ExitStack() as stack:
        running = stack.enter_context(cluster.running(options.anser.resolve(), directory, preload))
        client = None
        if needs_client(options):
            progress("connecting the SDK's client")
            binary = options.client.resolve()
            client = stack.enter_context(sdk.running(binary, running.client_profile, directory, preload))
        preload.slow_clocks()
        progress("writing the keys")
        write_keys(running.redis_ports)
        measured = {}
        for number, name in enumerate(names, start=1):
            progress(f"counting {name} ({number} of {len(names)})")
            measured[name] = measure_row(name, running, client, options.dumps)
        return measured


def run(options: argparse.Namespace) -> int:
    check_requirements(options)
    recorded = budgets.parse(budgets.PATH.read_text())
    if options.dumps:
        options.dumps.mkdir(parents=True, exist_ok=True)
    isolate_settings()
    with tempfile.TemporaryDirectory(prefix="anser-budgets-") as directory:
        measured = measure(options, Path(directory))
    print(report.table(measured, recorded))

    if options.update:
        merged = recorded | measured
        budgets.PATH.write_text(budgets.render({name: merged[name] for name in ROWS if name in merged}))
        print(f"recorded in {budgets.PATH}")
        return 0
    violations = budgets.violations(measured, recorded)
    for violation in violations:
        print(f"FAILED {violation}")
    if violations:
        print("Find the cause with --dumps and callgrind_annotate, or accept the counts with --update.")
        return 1
    print(f"No count exceeds its budget by more than {budgets.TOLERANCE_PERCENT} %.")
    return 0


def main() -> int:
    # The nodes would otherwise outlive a run that is terminated.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        return run(parse_options())
    except (Failure, OSError, RuntimeError, subprocess.SubprocessError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
