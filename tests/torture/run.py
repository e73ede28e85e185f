#!/usr/bin/env python3
"""Tortures real nodes with random faults, and judges them by a ledger of what their clients were told.

It needs root, `unshare`, `ip`, `mount`, `mkfs.ext4` and `cc`. See README.md.
"""

import argparse
import os
import random
import shutil
import subprocess
import sys
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
sys.path.append(str(HERE.parent / "kit"))
import autoscaling  # noqa: E402
import availability  # noqa: E402
import heavy  # noqa: E402
import isolation  # noqa: E402
import storms  # noqa: E402
import workloads  # noqa: E402
from cluster import LAYOUTS, Cluster, Plan  # noqa: E402
from disk import check_power_failure  # noqa: E402
from faults import FAULTS  # noqa: E402
from history import Failure, now, say  # noqa: E402
from ledger import Totals  # noqa: E402
from strain import Strain  # noqa: E402
from trial import Load, Trial  # noqa: E402

# The validity of the nodes' certificates. With the short one, each node renews every minute.
CERTIFICATES_S = {"short_certificates": 120, "long_certificates": 90 * 86400}
WEIGHTS = (
    workloads.WEIGHTS
    | {name: fault.weight for name, fault in FAULTS.items()}
    | dict.fromkeys([*LAYOUTS, *CERTIFICATES_S], 1)
)
# A long run uses a new cluster, with the next seed, after this time.
CLUSTER_S = 600
SEEDS = 1_000_000


def listed(weights: dict[str, int]) -> str:
    return ", ".join(f"{name}={weight}" for name, weight in weights.items())


def parse_options() -> argparse.Namespace:
    epilog = f"The default weights are {listed(WEIGHTS)}. The heavy scenario has {listed(heavy.WEIGHTS)}."
    parser = argparse.ArgumentParser(description=__doc__, epilog=epilog)
    add = parser.add_argument
    add("--anser", type=Path, default=ROOT / "target/debug/anser", help="the binary of the nodes")
    add("--client", type=Path, default=ROOT / "target/debug/examples/torture-client", help="the SDK client")
    add("--seed", type=int, default=random.randrange(SEEDS), help="default: a random one")
    add("--seconds", type=int, default=120, help="the time after which no further storm begins")
    add("--rate", type=float, default=8, help="the workloads' steps per second; half in three sites")
    add("--weight", nargs="+", action="extend", default=[], metavar="NAME=N", help="0 turns one off")
    add("--only", nargs="+", default=[], metavar="NAME", help="turns off the others of the same kind")
    add("--scenario", choices=["storms", "heavy", "availability", "autoscaling"], default="storms")
    add("--largest", type=int, choices=range(4, 9), default=8, help="the size to which autoscaling grows")
    add("--request-threads", type=int, choices=range(1, 17), metavar="N", help="of each node, up to 16")
    add("--shards", type=int, choices=range(1, 9), metavar="N", help="of each node, up to 8")
    options = parser.parse_args()
    try:
        options.weights = choose_weights(options)
    except ValueError as error:
        parser.error(str(error))
    for program in (options.anser, options.client):
        if not program.is_file():
            parser.error(f"{program} is missing; build it as README.md describes")
    if os.geteuid() != 0:
        parser.error("it needs root, for namespaces and loop devices")
    return options


def choose_weights(options: argparse.Namespace) -> dict[str, int]:
    weights = WEIGHTS | (heavy.WEIGHTS if options.scenario == "heavy" else {})
    given = {name: weight for name, _, weight in (word.partition("=") for word in options.weight)}
    if unknown := {*given, *options.only} - set(WEIGHTS):
        raise ValueError(f"--help lists the names, and has none of {sorted(unknown)}")
    if not all(weight.isdigit() for weight in given.values()):
        raise ValueError("a weight has the form NAME=N, with a whole number")
    for kind in (workloads.WEIGHTS, FAULTS, LAYOUTS, CERTIFICATES_S):
        if set(kind) & set(options.only):
            weights |= {name: max(weights[name], 1) if name in options.only else 0 for name in kind}
    weights |= {name: int(weight) for name, weight in given.items()}
    for needed in (workloads.STEPS, LAYOUTS, CERTIFICATES_S):
        if not any(weights[name] for name in needed):
            raise ValueError(f"one of {', '.join(needed)} needs a weight")
    return weights


class Run:
    def __init__(self, options: argparse.Namespace, logs: Path) -> None:
        self.options = options
        self.logs = logs
        self.work = logs / "work"
        self.totals = Totals()
        self.strain = Strain() if options.scenario == "heavy" else None
        self.seed: int = options.seed
        self.trial: Trial | None = None

    def prepare(self) -> None:
        isolation.create_work_directory(self.work, self.options.anser)
        (self.work / "hosts").touch()
        subprocess.run(["mount", "--bind", self.work / "hosts", "/etc/hosts"], check=True)
        shutil.copy(self.options.client, self.work / "client")
        check_power_failure(self.work / "control")
        say("control: a power failure drops unsynced data, and keeps synced data")

    def try_cluster(self, plan: Plan, scenario: Callable[[Trial], None]) -> None:
        say(f"seed {self.seed}: {plan.layout}, with certificates for {plan.certificate_s} s")
        directory = self.work / str(self.seed)
        logs = self.logs / str(self.seed)
        directory.mkdir()
        logs.mkdir()
        plan = plan._replace(request_threads=self.options.request_threads, shards=self.options.shards)
        cluster = Cluster(self.work / "anser", plan, self.seed, directory, logs)
        load = Load(self.work / "client", self.options.weights, self.options.rate)
        self.trial = Trial(cluster, load, self.seed)
        self.trial.start()
        scenario(self.trial)
        self.trial.finish()
        for key in self.trial.keys:
            self.totals.add(key, cluster.events)
        self.totals.acknowledged["mirrors"] += sum(mirror.compared_keys for mirror in self.trial.mirrors)
        for machine in cluster.launched:
            self.totals.exemptions.update(exemption.name for exemption in machine.exempt_exits)
        self.trial = None
        self.seed += 1
        shutil.rmtree(directory)

    def run_storms(self) -> None:
        weights = self.options.weights
        left_s = self.options.seconds
        while left_s > storms.EPISODE_S_MIN or self.seed == self.options.seed:
            started = now()
            chance = random.Random(f"plan {self.seed}")
            layout = chance.choices(list(LAYOUTS), [weights[name] for name in LAYOUTS])[0]
            validity_s = chance.choices(
                [*CERTIFICATES_S.values()], [weights[name] for name in CERTIFICATES_S]
            )[0]
            plan = Plan(layout, validity_s, storms.SHORT_TIMERS)
            if self.strain:
                plan = plan._replace(memory=heavy.MEMORY)
                scenario = partial(heavy.run, strain=self.strain, seconds=min(left_s, heavy.CLUSTER_S))
            else:
                scenario = partial(storms.run, seconds=min(left_s, CLUSTER_S))
            self.try_cluster(plan, partial(scenario, weights=weights, seed=self.seed))
            left_s -= now() - started

    def run(self) -> None:
        self.prepare()
        if self.options.scenario in ("storms", "heavy"):
            self.run_storms()
        elif self.options.scenario == "availability":
            for layout in availability.CASES:
                self.try_cluster(Plan(layout, CERTIFICATES_S["long_certificates"], {}), availability.run)
        else:
            plan = Plan("three_nodes", CERTIFICATES_S["short_certificates"], {})
            self.try_cluster(plan, partial(autoscaling.run, largest=self.options.largest))
        print(self.totals)
        problems = self.totals.problems(name for name in workloads.WEIGHTS if self.options.weights[name])
        if self.strain:
            print(self.strain)
            problems += self.strain.problems(self.options.weights)
        if problems:
            raise Failure("; ".join(problems))

    def explain(self, problem: str) -> None:
        say(f"FAILED with seed {self.seed}: {problem}")
        if self.trial:
            cluster = self.trial.cluster
            print("\n  ".join(["\nschedule:", *map(str, cluster.events)]))
            print(
                "\n  ".join(["machines:", *(f"{one.name}: {one.readiness.text}" for one in cluster.machines)])
            )
            (cluster.logs / "histories.txt").write_text("\n\n".join(map(str, self.trial.keys)))
        seed = self.seed if self.trial else self.options.seed
        print(f"to repeat the schedule, use the same options with --seed {seed}")


def main() -> int:
    options = parse_options()
    logs = isolation.logs_directory()
    if not logs:
        return isolation.run_isolated([*sys.argv, "--seed", str(options.seed)])
    run = Run(options, logs)
    try:
        run.run()
    except Exception as error:
        run.explain(str(error) if isinstance(error, Failure) else traceback.format_exc())
        # Without waiting for the threads. The kernel ends all processes of the namespace.
        os._exit(1)
    say("passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
