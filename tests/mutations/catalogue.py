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
class Mutation:
    """A deliberate bug. Its profile and each of its scenarios must catch it."""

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

    def __post_init__(self) -> None:
        if not (self.profile or self.scenarios):
            raise ValueError(f"{self.name} needs a profile or a scenario")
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
            mutations[name] = Mutation(name=name, edits=edits, **table)
    return list(mutations.values())
