#!/usr/bin/env python3
"""Requires that the simulator and the scenarios catch deliberate bugs.

All mutations are built at once in target/mutations, and ANSER_MUTATION switches one on. A mutant is caught if
a run fails an expected check, and the same run passes without the mutation. A crash or a timeout is no catch.
"""

import argparse
import os
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache

import catalogue
import scratch
from catalogue import Mutation

RUN_SECONDS_MAX = 120
DETAILS_LENGTH_MAX = 160

Command = tuple[str, ...]


@dataclass(frozen=True)
class Outcome:
    # "passed", "timeout", "crash", or the failed check: an invariant, or a scenario's "output".
    kind: str
    details: str = ""


@dataclass(frozen=True)
class Trial:
    """Runs of which one must catch a mutant."""

    mutation: Mutation
    runs: dict[str, Command]
    expected: list[str]


@dataclass(frozen=True)
class Verdict:
    status: str
    reason: str


@cache
def execute(command: Command, mutation: str = "") -> Outcome:
    environment = os.environ | {"ANSER_MUTATION": mutation}
    try:
        result = subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=RUN_SECONDS_MAX
        )
    except subprocess.TimeoutExpired:
        return Outcome("timeout")
    if result.returncode == 0:
        return Outcome("passed")
    if result.returncode == 1 and result.stdout:
        check, _, details = result.stdout.partition(": ")
        return Outcome(check, shorten(details))
    return Outcome("crash", shorten(result.stderr))


def shorten(text: str) -> str:
    return " ".join(text.split())[:DETAILS_LENGTH_MAX]


def judge(trial: Trial) -> Verdict:
    outcomes: Counter[str] = Counter()
    for label, command in trial.runs.items():
        outcome = execute(command, trial.mutation.name)
        if outcome.kind in ("timeout", "crash"):
            return Verdict("ERROR", f"{label}: {outcome.kind} {outcome.details}")
        if outcome.kind in trial.expected:
            control = execute(command)
            if control.kind != "passed":
                return Verdict("ERROR", f"{label} fails unmutated: {control.kind}: {control.details}")
            return Verdict("caught", f"{label}: {outcome.kind}: {outcome.details}")
        outcomes[outcome.kind] += 1
    summary = ", ".join(f"{count} {kind}" for kind, count in outcomes.most_common())
    return Verdict("SURVIVED", f"{trial.mutation.bug} Runs through {label}: {summary}")


def trials_of(mutation: Mutation, simulator: str) -> list[Trial]:
    trials = []
    if mutation.profile:
        options = ("--profile", mutation.profile, *mutation.options.split())
        seeds = map(str, range(mutation.seeds))
        runs = {f"{mutation.profile} seed {seed}": (simulator, seed, *options) for seed in seeds}
        trials.append(Trial(mutation, dict(runs), mutation.invariants))
    for scenario in mutation.scenarios:
        command = (simulator, str(catalogue.scenario_path(scenario)))
        trials.append(Trial(mutation, {f"scenario {scenario}": command}, ["output"]))
    return trials


def stale_references(mutation: Mutation) -> list[str]:
    problems = []
    for edit in mutation.edits:
        matches = len(scratch.locate(edit))
        if matches != 1:
            problems.append(f"{matches} matches under {edit.under} for `{edit.find}`")
    for scenario in mutation.scenarios:
        if not catalogue.scenario_path(scenario).exists():
            problems.append(f"no scenario {scenario}")
    for invariant in mutation.invariants:
        if not any(f'"{invariant}"' in text for text in scratch.sources("tests/sim/src").values()):
            problems.append(f"no invariant {invariant}")
    return problems


def are_caught(mutations: list[Mutation], jobs: int) -> bool:
    simulator = scratch.build_simulator()
    trials = [trial for mutation in mutations for trial in trials_of(mutation, simulator)]
    missed = set()
    with ThreadPoolExecutor(jobs) as pool:
        for trial, verdict in zip(trials, pool.map(judge, trials), strict=True):
            print(f"{verdict.status} {trial.mutation.name}: {verdict.reason}", flush=True)
            if verdict.status != "caught":
                missed.add(trial.mutation.name)
    print(f"{len(mutations) - len(missed)} of {len(mutations)} mutants caught")
    return not missed


def is_selected(mutation: Mutation, *names: str) -> bool:
    return any(name in f"/{mutation.name}" for name in names)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="run the mutations whose `/file/name` contains one of these")
    parser.add_argument("--check", action="store_true", help="only report stale anchors, without a build")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="the number of concurrent runs")
    arguments = parser.parse_args()

    mutations = catalogue.load()
    for name in arguments.names:
        if not any(is_selected(mutation, name) for mutation in mutations):
            parser.error(f"no mutation matches {name}")
    applicable = []
    for mutation in mutations:
        problems = stale_references(mutation)
        for problem in problems:
            print(f"STALE {mutation.name}: {problem}")
        if not problems:
            applicable.append(mutation)
    print(f"{len(applicable)} of {len(mutations)} mutations apply", flush=True)

    if not arguments.check:
        # Not only the selected mutations, since another selection would then need another build.
        scratch.write(applicable)
        names = arguments.names or [""]
        selected = [mutation for mutation in applicable if is_selected(mutation, *names)]
        if not are_caught(selected, arguments.jobs):
            return 1
    return 0 if applicable == mutations else 1


if __name__ == "__main__":
    sys.exit(main())
