"""Reads the mutations from the TOML files in this directory."""

import tomllib
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@dataclass(frozen=True)
class Edit:
    """Replaces one Rust expression."""

    # The directory whose sources, without their tests, contain `find` exactly once.
    under: str
    # The expression, or a longer text that has it between « and ». Its layout is ignored.
    find: str
    replace: str


@dataclass(frozen=True)
class UnitTest:
    package: str
    name: str
    # The package's integration test that contains it. By default, it is in the library.
    target: str | None = None


@dataclass(frozen=True)
class Mutation:
    """A deliberate bug. Its profile, each of its scenarios and its unit test must all catch it."""

    name: str
    bug: str
    edits: list[Edit]
    profile: str | None = None
    # Further arguments of `cargo sim`.
    options: str = ""
    # The number of seeds, from 0, of which one must violate one of the invariants.
    seeds: int = 400
    invariants: list[str] = field(default_factory=list)
    scenarios: list[str] = field(default_factory=list)
    test: UnitTest | None = None

    def __post_init__(self) -> None:
        if not (self.profile or self.scenarios or self.test):
            raise ValueError(f"{self.name} needs a profile, a scenario or a test")
        if bool(self.profile) != bool(self.invariants):
            raise ValueError(f"{self.name} needs both a profile and invariants, or neither")


def scenario_path(name: str) -> Path:
    return ROOT / "tests/scenarios" / f"{name}.txt"


def load() -> list[Mutation]:
    """Returns all mutations, each named `file/name`."""
    mutations: dict[str, Mutation] = {}
    for path in sorted(Path(__file__).parent.glob("*.toml")):
        if path.name == "pyproject.toml":
            continue
        for table in tomllib.loads(path.read_text(encoding="utf-8"))["mutation"]:
            name = f"{path.stem}/{table.pop('name')}"
            if name in mutations:
                raise ValueError(f"two mutations are named {name}")
            edits = [Edit(**edit) for edit in table.pop("edit")]
            test = UnitTest(**table.pop("test")) if "test" in table else None
            mutations[name] = Mutation(name=name, edits=edits, test=test, **table)
    return list(mutations.values())
