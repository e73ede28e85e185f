"""Prints the plan of `.ci/run --changed` or `.ci/run --job`, and describes it on standard error."""

import argparse
import subprocess
import sys
from pathlib import Path

import selection
import workspace
from selection import Plan
from workspace import Workspace

ROOT = Path(__file__).resolve().parents[2]
DEFAULT_BASES = ("@{upstream}", "origin/main", "main")


def merge_base(root: Path, revision: str) -> str | None:
    command = ["git", "merge-base", "--end-of-options", revision, "HEAD"]
    result = subprocess.run(command, cwd=root, capture_output=True, text=True)
    return result.stdout.strip() if result.returncode == 0 else None


def changed_files(root: Path, commit: str) -> list[str]:
    """Returns the files that differ from a commit, also untracked ones, and both names of a moved one."""
    commands = [
        ["git", "diff", "-z", "--name-only", "--no-renames", commit, "--"],
        ["git", "ls-files", "-z", "--others", "--exclude-standard"],
    ]
    listing = "".join(subprocess.check_output(command, cwd=root, text=True) for command in commands)
    return sorted(set(listing.split("\0")) - {""})


def plan_changes(base: str, crates: Workspace) -> Plan:
    for revision in [base] if base else DEFAULT_BASES:
        if commit := merge_base(ROOT, revision):
            paths = changed_files(ROOT, commit)
            note(f"files changed since {commit[:12]}, the merge base with {revision}: {len(paths)}")
            unknown = [path for path in paths if selection.impact_of(path, crates) is None]
            if unknown:
                note(f"{unknown[0]} can affect everything")
            return selection.for_changes(paths, crates)
    if base:
        raise SystemExit(f"{base} has no merge base with HEAD; name a branch or a commit")
    note("there is no upstream and no main branch, so everything runs")
    return Plan()


def describe(plan: Plan, crates: Workspace) -> None:
    note(f"checks: {' '.join(sorted(plan.checks)) or 'none'}")
    if "tests" in plan.checks:
        binaries = {binary.name for binary in crates.test_binaries} - plan.skipped_binaries
        note(f"test binaries: {' '.join(sorted(binaries))}")
        for binary, modules in plan.filters.items():
            note(f"modules of {binary}: {' '.join(modules)}")


def note(text: str) -> None:
    print(text, file=sys.stderr)


def main() -> None:
    parser = argparse.ArgumentParser(prog=".ci/run", description=__doc__, allow_abbrev=False)
    choice = parser.add_mutually_exclusive_group(required=True)
    choice.add_argument("--changed", nargs="?", const="", metavar="BASE")
    choice.add_argument("--job", choices=selection.JOBS)
    arguments = parser.parse_args()

    crates = workspace.load(ROOT)
    plan = (
        selection.for_job(arguments.job, crates) if arguments.job else plan_changes(arguments.changed, crates)
    )
    describe(plan, crates)
    for line in plan.lines():
        print(line)


if __name__ == "__main__":
    main()
