"""Decides which checks and test binaries `.ci/run` runs, for changed files or for a job of the workflow.

A file that no rule knows selects everything. A plan names what is skipped, so an unknown test binary runs.
"""

from dataclasses import dataclass, field

from workspace import CLUSTER_TESTS, TEST_KIT, Workspace

LANGUAGE_CHECKS = frozenset(
    {"python", "shell", "sentinel", "mutations", "console", "javascript", "alerts", "site", "helm"}
)
# The scripts that run the binary.
SCRIPT_CHECKS = frozenset({"torture", "redis", "manual", "clients"})
CHECKS = LANGUAGE_CHECKS | SCRIPT_CHECKS | {"format", "dependencies", "clippy", "rustdoc", "tests"}

# Cargo itself skips the unaffected crates in the lints and in rustdoc.
RUST_CHECKS = frozenset({"format", "clippy", "rustdoc", "tests", "mutations"})
TIDY_TESTS = "anser/tidy"
RELEASE_TESTS = "anser/releases"

JOBS = {
    "languages": LANGUAGE_CHECKS | {"format", "dependencies"},
    "lints": frozenset({"clippy", "rustdoc"}),
    "tests": frozenset({"tests"}),
    "cluster": frozenset({"tests"}),
    "scripts": SCRIPT_CHECKS,
}

# Code that a node runs only for the clients of its gateway. The gateway's other modules also serve the node.
GATEWAY_ONLY = (
    "node/evaluator/",
    "node/gateway/src/auth",
    "node/gateway/src/http",
    "node/gateway/src/redis",
    "node/gateway/src/store",
    "node/script/",
    "wire/resp/",
)
# The exceptions: the command line prints these documents too.
SHARED_WITH_CLI = ("node/gateway/src/http/documents", "node/gateway/src/http/json_text")


@dataclass(frozen=True)
class Impact:
    """What the change of one file can break."""

    checks: frozenset[str] = frozenset()
    # A changed package. Its dependents are affected too.
    package: str | None = None
    # Test binaries that read the file or are built from it.
    test_binaries: tuple[str, ...] = ()


@dataclass(frozen=True)
class Plan:
    checks: frozenset[str] = CHECKS
    skipped_binaries: frozenset[str] = frozenset()
    # The modules to which a test binary is restricted.
    filters: dict[str, list[str]] = field(default_factory=dict)

    def lines(self) -> list[str]:
        """Returns the plan as `.ci/run` and `.ci/run-test` read it."""
        lines = [f"omit {check}" for check in sorted(CHECKS - self.checks)]
        lines += [f"skip {binary}" for binary in sorted(self.skipped_binaries)]
        for binary, modules in self.filters.items():
            lines.append(" ".join(["filter", binary, *(f"{module}::" for module in modules)]))
        return lines


DIRECTORIES = {
    # The check of Python also compiles the C file, and parses the budgets.
    "benches/budgets/": Impact(RUST_CHECKS | {"python"}, package="anser-benches"),
    "deploy/helm/": Impact(frozenset({"helm"}), test_binaries=(RELEASE_TESTS,)),
    "deploy/prometheus/": Impact(frozenset({"alerts", "helm", "manual"})),
    "deploy/site/": Impact(frozenset({"site"})),
    "node/console/": Impact(RUST_CHECKS | {"console"}, package="anser-node"),
    "tests/clients/": Impact(frozenset({"javascript", "clients"})),
    "tests/cluster/": Impact(RUST_CHECKS, test_binaries=(CLUSTER_TESTS,)),
    "tests/manual/": Impact(frozenset({"site", "manual"})),
    "tests/mutations/": Impact(frozenset({"python", "mutations"})),
    "tests/budgets/": Impact(RUST_CHECKS, test_binaries=("anser/budgets",)),
    "tests/properties/": Impact(RUST_CHECKS, test_binaries=("anser/properties",)),
    "tests/redis/sentinel_clients/": Impact(frozenset({"python", "shell", "sentinel"})),
    # A cluster test restores a released backup.
    "tests/releases/": Impact(RUST_CHECKS, test_binaries=(RELEASE_TESTS, CLUSTER_TESTS)),
    "tests/scenarios/": Impact(frozenset({"mutations"}), test_binaries=("anser-sim/scenarios",)),
    "tests/shell/": Impact(RUST_CHECKS, test_binaries=("anser/shell",)),
    "tests/smoke/": Impact(RUST_CHECKS, test_binaries=("anser/smoke",)),
    "tests/tidy": Impact(RUST_CHECKS, test_binaries=(TIDY_TESTS,)),
    "wire/javascript/": Impact(frozenset({"javascript", "clients"})),
    "wire/python/": Impact(frozenset({"python", "clients"})),
}


def impact_of(path: str, workspace: Workspace) -> Impact | None:
    """Returns `None` for a file that can affect everything."""
    if path.startswith(".ci/") or path.endswith("Cargo.toml"):
        return None
    if path.endswith(".md"):
        # Pages contain doctests, and `anser-resp` checks the tables of commands.
        checks = frozenset({"manual", "rustdoc"})
        if path == "deploy/README.md":
            # A test of the clients runs its commands.
            checks |= {"clients"}
        return Impact(checks, test_binaries=(TIDY_TESTS, "anser-resp/anser_resp"))
    if path.endswith((".py", "pyproject.toml", "requirements.txt")):
        # The scripts import each other across directories.
        return Impact(LANGUAGE_CHECKS | SCRIPT_CHECKS)
    if path.endswith(".sh"):
        return Impact(LANGUAGE_CHECKS)
    for directory, impact in DIRECTORIES.items():
        if path.startswith(directory):
            return impact
    package = workspace.owner(path)
    return Impact(RUST_CHECKS, package=package) if package else None


def for_changes(paths: list[str], workspace: Workspace) -> Plan:
    checks: set[str] = set()
    binaries: set[str] = set()
    packages: set[str] = set()
    gateway_packages: set[str] = set()
    for path in paths:
        impact = impact_of(path, workspace)
        if impact is None:
            return Plan()
        # The manual may link to any file.
        checks |= impact.checks | {"site"}
        binaries.update(impact.test_binaries)
        if path.endswith(".rs"):
            binaries.add(TIDY_TESTS)
        if impact.package:
            is_gateway_only = path.startswith(GATEWAY_ONLY) and not path.startswith(SHARED_WITH_CLI)
            (gateway_packages if is_gateway_only else packages).add(impact.package)

    affected = workspace.with_dependents(packages | gateway_packages)
    if TEST_KIT in affected:
        checks |= SCRIPT_CHECKS
    needs_whole_cluster = CLUSTER_TESTS in binaries | exercising(packages, workspace)
    binaries |= exercising(packages | gateway_packages, workspace)
    if binaries:
        checks.add("tests")
    filters = {}
    if CLUSTER_TESTS in binaries and not needs_whole_cluster:
        filters[CLUSTER_TESTS] = workspace.gateway_modules
    skipped = {binary.name for binary in workspace.test_binaries} - binaries
    return Plan(frozenset(checks), frozenset(skipped), filters)


def exercising(changed: set[str], workspace: Workspace) -> set[str]:
    """Returns the test binaries that run code of the changed packages."""
    affected = workspace.with_dependents(changed)
    return {binary.name for binary in workspace.test_binaries if binary.uses & affected}


def for_job(job: str, workspace: Workspace) -> Plan:
    binaries = frozenset(binary.name for binary in workspace.test_binaries)
    skipped = {"tests": frozenset({CLUSTER_TESTS}), "cluster": binaries - {CLUSTER_TESTS}}
    return Plan(JOBS[job], skipped.get(job, frozenset()))
