"""Describes the Cargo workspace: its packages, their dependencies and their test binaries."""

import json
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

ROOT_PACKAGE = "anser"
COMMAND_LINE = "anser-cli"
TEST_KIT = "anser-testkit"
CLUSTER_TESTS = "anser/cluster"

# The words by which a cluster test reaches the Redis gateway or the HTTP API.
GATEWAY_USE = re.compile(r"redis|gateway|api_?client|\bhttp_[a-z]+\.rs", re.IGNORECASE)


@dataclass(frozen=True)
class Package:
    name: str
    # Relative to the root, with a trailing slash. It is empty for the root package.
    directory: str
    # Only those in the workspace, including the dev-dependencies.
    dependencies: frozenset[str]


@dataclass(frozen=True)
class TestBinary:
    # `package/target`, with underscores in the target, as in the name of the executable.
    name: str
    # The packages that it exercises directly.
    uses: frozenset[str]


@dataclass(frozen=True)
class Workspace:
    packages: list[Package]
    test_binaries: list[TestBinary]
    # The modules of `tests/cluster` that use the gateway.
    gateway_modules: list[str]

    def owner(self, path: str) -> str | None:
        """Returns the package whose directory contains a file. The root package has no directory."""
        for package in self.packages:
            if package.directory and path.startswith(package.directory):
                return package.name
        return None

    def with_dependents(self, names: set[str]) -> set[str]:
        affected = set(names)
        while True:
            dependents = {package.name for package in self.packages if package.dependencies & affected}
            if dependents <= affected:
                return affected
            affected |= dependents


def load(root: Path) -> Workspace:
    command = ["cargo", "metadata", "--no-deps", "--offline", "--format-version=1"]
    metadata = json.loads(subprocess.check_output(command, cwd=root))
    names = {package["name"] for package in metadata["packages"]}
    packages = []
    test_binaries = []
    for package in metadata["packages"]:
        name = package["name"]
        manifest = Path(package["manifest_path"]).relative_to(metadata["workspace_root"])
        dependencies = {dependency["name"] for dependency in package["dependencies"]} & names
        if name == TEST_KIT:
            # The kit starts the binary, which its manifest cannot express.
            dependencies.add(COMMAND_LINE)
        packages.append(Package(name, str(manifest).removesuffix("Cargo.toml"), frozenset(dependencies)))
        for target in package["targets"]:
            if target["test"]:
                # The root package depends on nearly everything, but each of its tests uses only a part.
                uses = used_packages(Path(target["src_path"]), names) if name == ROOT_PACKAGE else {name}
                test_binaries.append(
                    TestBinary(f"{name}/{target['name'].replace('-', '_')}", frozenset(uses))
                )
    modules = sorted(path for path in (root / "tests/cluster").glob("*.rs") if path.stem != "main")
    gateway_modules = [path.stem for path in modules if GATEWAY_USE.search(f"{path.name} {source_of(path)}")]
    return Workspace(packages, test_binaries, gateway_modules)


def used_packages(main: Path, names: set[str]) -> set[str]:
    source = source_of(main)
    used = {crate.replace("_", "-") for crate in re.findall(r"\banser_[a-z]+\b", source)} & names
    if "CARGO_BIN_EXE" in source:
        used.add(COMMAND_LINE)
    return used


def source_of(module: Path) -> str:
    """Returns the text of a module and of its submodules."""
    directory = module.parent if module.name == "main.rs" else module.with_suffix("")
    return "\n".join(path.read_text(encoding="utf-8") for path in {module, *directory.rglob("*.rs")})
