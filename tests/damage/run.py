#!/usr/bin/env python3
"""Applies every kind of damage to every kind of file in a data directory, and checks what that costs.

It needs root, `unshare`, `ip`, `mount`, `mkfs.ext4` and `cc`. See README.md.
"""

import argparse
import multiprocessing
import os
import random
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / "kit"), str(TESTS / "torture")]
import isolation  # noqa: E402
from disk import check_power_failure  # noqa: E402
from history import Failure, say  # noqa: E402

import images  # noqa: E402
import power_failures  # noqa: E402
from cells import COMMIT_LOGS, HARMS, KINDS, SCOPES, STOPS, Aim, Cell, all_cells, check_kinds  # noqa: E402
from testbed import create_certificates  # noqa: E402
from verdict import judge  # noqa: E402

DIMENSIONS = [tuple(SCOPES), COMMIT_LOGS, STOPS, tuple(kind.name for kind in KINDS), HARMS]
SEEDS = 1_000_000
POWER_FAILURES = 200


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def parse_options() -> argparse.Namespace:
    listed = "; ".join(", ".join(dimension) for dimension in DIMENSIONS)
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"The names of the dimensions are {listed}.")
    names = [name for dimension in DIMENSIONS for name in dimension]
    add = parser.add_argument
    add("--anser", type=Path, default=TESTS.parent / "target/debug/anser", help="the binary of the nodes")
    add("--seed", type=int, default=random.randrange(SEEDS), help="default: a random one")
    add(
        "--only", nargs="+", default=[], choices=names, metavar="NAME", help="omits the rest of its dimension"
    )
    add("--sample", type=positive, metavar="N", help="runs N of the cells, half of them aimed at keys")
    add("--jobs", type=positive, default=2, help="the cells that run at a time; default: 2")
    add("--list", action="store_true", help="only prints the cells")
    add(
        "--power-failures",
        type=positive,
        nargs="?",
        const=POWER_FAILURES,
        metavar="N",
        help=f"instead of the matrix, cuts the power of all nodes N times; default: {POWER_FAILURES}",
    )
    options = parser.parse_args()
    options.cells = choose_cells(set(options.only), options.sample, random.Random(options.seed))
    if not options.cells:
        parser.error("no cell has all those names")
    if not options.list and not options.anser.is_file():
        parser.error(f"{options.anser} is missing; run `cargo build`")
    if not options.list and os.geteuid() != 0:
        parser.error("it needs root, for namespaces and loop devices")
    return options


def choose_cells(only: set[str], sample: int | None, chance: random.Random) -> list[Cell]:
    allowed = {name for dimension in DIMENSIONS for name in only.intersection(dimension) or dimension}
    cells = [cell for cell in all_cells() if allowed.issuperset(cell.names)]
    if not sample:
        return cells
    chance.shuffle(cells)
    aimed = [cell for cell in cells if cell.kind.aim is Aim.KEY][: sample // 2]
    return (aimed + [cell for cell in cells if cell not in aimed])[:sample]


def run_matrix(work: Path, cells: list[Cell], jobs: int, seed: int) -> None:
    results: Counter[str] = Counter()
    problems = []
    # Forked workers share the origin of the histories' clock. Each task gets a copy of its arguments.
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("fork")) as workers:
        clusters = sorted({(SCOPES[cell.scope].nodes, cell.commit_log) for cell in cells})
        prepared = {cluster: workers.submit(images.prepare, work, *cluster, seed) for cluster in clusters}
        for (nodes, commit_log), preparation in prepared.items():
            directories = [
                data for image in preparation.result().values() for data in image.directory.iterdir()
            ]
            say(f"prepared a cluster of {nodes}, with the log in {commit_log}")
            for problem in check_kinds(directories, commit_log):
                say(f"FAILED  {problem}")
                problems.append(problem)
        running = {}
        for cell in cells:
            image = prepared[SCOPES[cell.scope].nodes, cell.commit_log].result()[cell.stop]
            running[workers.submit(judge, work, cell, image, seed)] = " ".join(cell.names)
        for finished in as_completed(running):
            verdict = finished.result()
            results[verdict.result] += 1
            say(f"{verdict.result:7} {running[finished]} ({verdict.seconds:.1f} s): {verdict.details}")
    say(", ".join(f"{count} {result}" for result, count in sorted(results.items())))
    if results["FAILED"]:
        problems.append("to repeat a failed cell, pass this seed, and its five names to --only")
    if problems:
        raise Failure("; ".join(dict.fromkeys(problems)))


def main() -> int:
    options = parse_options()
    if options.list:
        print("\n".join(" ".join(cell.names) for cell in options.cells))
        return 0
    logs = isolation.logs_directory()
    if not logs:
        return isolation.run_isolated([*sys.argv, "--seed", str(options.seed)])
    say(f"seed {options.seed}")
    work = logs / "work"
    try:
        isolation.create_work_directory(work, options.anser)
        check_power_failure(work / "control")
        create_certificates(work)
        if options.power_failures:
            power_failures.run(work, options.power_failures, options.seed)
        else:
            run_matrix(work, options.cells, options.jobs, options.seed)
    except Failure as failure:
        say(f"FAILED with seed {options.seed}: {failure}")
        return 1
    say("passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
