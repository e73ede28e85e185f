#!/usr/bin/env python3
"""The soak test: fails if anything keeps growing in a cluster whose live data is constant.

Three nodes on loopback serve churn of every kind, while two of them are restarted and replaced. The test
measures the third node's memory, disk, files, threads and metric series, the bytes of long-lived keys, and
the CPU time of each kind of operation. Every step also checks its data. It needs only Linux and Python.

The first third of a run is warm-up. The final table has the floor of each measurement in four windows of the
rest. A measurement fails if its floor has risen by more than its allowance, and is still rising.

The test misses a leak within the allowance, such as 4 MiB of memory in an hour. A run of minutes, or at a low
rate, finds only fast growth of memory, disk space and CPU time. A client cannot see the metadata of
collections and linearizable keys, so that counts only as memory, disk space and CPU time. The test covers
neither several data centres nor TLS on the gateways. It stops nodes between requests, unlike the torture
test.
"""

import argparse
import csv
import signal
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / name) for name in ("kit", "redis")]
from servers import arguments

import gauges
from available import BlindWrites
from connections import Failure
from driver import Driver
from fleet import Fleet
from gauges import Gauges
from verdict import WINDOWS, Outcome, Verdict

SAMPLE_INTERVAL_S = 2
PROGRESS_LINES = 40
PROGRESS_INTERVAL_MIN_S = 20
FOUNDING_POLL_S = 0.05
# A run with fewer has not tested what they leave behind.
EVENTS_MIN = {"restarts": 4, "replacements": 1, "dropped keyspaces": 2}


def parse_options() -> argparse.Namespace:
    parser = arguments(__doc__)
    parser.add_argument("--seconds", type=float, default=7200, help="the duration (default: %(default)s)")
    parser.add_argument(
        "--rate",
        type=float,
        default=90,
        help="the most steps per second; try 20 in a debug build (default: 90)",
    )
    parser.add_argument("--calm", type=float, default=20, help="the seconds between faults (default: 20)")
    parser.add_argument(
        "--output",
        type=Path,
        default=Path(__file__).resolve().parents[2] / "target/soak",
        help="the parent of each run's directory of logs and samples (default: target/soak)",
    )
    options = parser.parse_args()
    if min(options.seconds, options.rate, options.calm) <= 0:
        parser.error("--seconds, --rate and --calm must be positive")
    if not options.anser.is_file():
        parser.error(f"{options.anser} does not exist; run `cargo build --release`, or pass --anser")
    return options


def print_progress(at_s: float, driver: Driver, measured: Gauges) -> None:
    counts = {"steps": driver.steps, "setbacks": driver.setbacks, **driver.fleet.events}
    names = [*gauges.ALLOWANCES, f"bytes: {BlindWrites.KEY}"]
    latest = [f"{name} {measured.series[name][-1].value:.0f}" for name in names if measured.series[name]]
    done = ", ".join(f"{count} {name}" for name, count in counts.items())
    print(f"{at_s:5.0f} s  {done} | {'; '.join(latest)}", flush=True)


def soak(options: argparse.Namespace, driver: Driver, measured: Gauges) -> None:
    fleet = driver.fleet
    operator = fleet.age(options.calm)
    progress_interval_s = max(options.seconds / PROGRESS_LINES, PROGRESS_INTERVAL_MIN_S)
    sample_at_s: float = SAMPLE_INTERVAL_S
    progress_at_s = progress_interval_s
    started = time.monotonic()
    while (at_s := time.monotonic() - started) < options.seconds:
        next(operator)
        fleet.supervise()
        driver.drop_stale_clients()
        workload = driver.next_workload()
        cpu_before_ms = gauges.fleet_cpu_ms(fleet)
        driver.step()
        measured.note_step(workload.name, cpu_before_ms)
        if at_s >= sample_at_s:
            measured.sample(time.monotonic() - started)
            sample_at_s = at_s + SAMPLE_INTERVAL_S
        if at_s >= progress_at_s:
            print_progress(at_s, driver, measured)
            progress_at_s += progress_interval_s
        # Late steps are not made up for, so that no burst follows a fault.
        time.sleep(max(0, started + at_s + 1 / options.rate - time.monotonic()))
    print_progress(at_s, driver, measured)


def print_table(verdicts: dict[str, Verdict]) -> None:
    width = max(map(len, verdicts))
    headings = [f"floor {window + 1}" for window in range(WINDOWS)] + ["allowance"]
    print(f"\n{'':{width}}", *(f"{heading:>9}" for heading in headings), " verdict")
    for name, verdict in verdicts.items():
        cells = [f"{number:.1f}" for number in (*verdict.floors, verdict.allowed_rise)]
        if not verdict.floors:
            cells = ["-"] * len(headings)
        print(f"{name:{width}}", *(f"{cell:>9}" for cell in cells), f" {verdict.outcome.value}")


def save_samples(measured: Gauges, file: Path) -> None:
    with file.open("w", newline="") as output:
        writer = csv.writer(output)
        writer.writerow(["series", "seconds", "value"])
        for name, series in measured.series.items():
            writer.writerows([name, f"{sample.at_s:.1f}", f"{sample.value:.3f}"] for sample in series)


def run(options: argparse.Namespace, fleet: Fleet) -> list[str]:
    """Returns the reasons why the test has failed."""
    for _ in fleet.found():
        fleet.supervise()
        time.sleep(FOUNDING_POLL_S)
    driver = Driver(fleet, fleet.logs / "setbacks.log")
    driver.prepare()
    measured = Gauges(fleet, options.seconds, [workload.name for workload in driver.workloads])
    try:
        soak(options, driver, measured)
    finally:
        save_samples(measured, fleet.logs / "samples.csv")
    verdicts = measured.verdicts()
    print_table(verdicts)
    if not measured.is_warm:
        print("\nThe warm-up was too small, so memory, disk and CPU time have wide allowances.")
    reasons = []
    for name, verdict in verdicts.items():
        if verdict.outcome is not Outcome.STEADY:
            reasons.append(f"{name}: {verdict.outcome.value.lower()}")
    for event, least in EVENTS_MIN.items():
        if fleet.events[event] < least:
            reasons.append(f"only {fleet.events[event]} {event}; raise --seconds, or lower --calm")
    return reasons


def main() -> int:
    options = parse_options()
    # Unwinding stops the nodes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    options.output.mkdir(parents=True, exist_ok=True)
    logs = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M-"), dir=options.output))
    print(f"The logs and samples are in {logs}", flush=True)
    with tempfile.TemporaryDirectory(prefix="anser-soak-") as directory:
        with closing(Fleet(options.anser.resolve(), Path(directory).resolve(), logs)) as fleet:
            try:
                reasons = run(options, fleet)
            except Failure as failure:
                reasons = [str(failure)]
    print()
    print("\n".join(f"FAILED: {reason}" for reason in reasons) or "passed")
    return 1 if reasons else 0


if __name__ == "__main__":
    sys.exit(main())
