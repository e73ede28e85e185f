"""The page of settings, from the comments of deploy/node.toml."""

import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from . import ROOT, TIMEOUT_S, markdown

SOURCE = "deploy/node.toml"
INTRODUCTION = """\
These are the settings of a node's file. [Configuration](configuration.md) shows how to change one, and
[node.toml](../node.toml) is a file to start from. Relative paths are relative to the file, and `~` is the
home directory. An unknown key aborts startup."""
SECTION = re.compile(r"\[(?P<name>\w+)\]")
ASSIGNMENT = re.compile(r"(?P<comment_mark># )?(?P<key>[a-z_]+) = (?P<value>.+)")
# Only Anser's own tests use it.
UNRELEASED_SECTION = "testing"


@dataclass
class Entry:
    """A comment, and the settings below it. Without settings, it describes the whole section."""

    description: str = ""
    assignments: list[re.Match[str]] = field(default_factory=list)

    def row(self) -> list[str]:
        keys = ", ".join(f"`{assignment['key']}`" for assignment in self.assignments)
        values = ", ".join(f"`{assignment['value']}`" for assignment in self.assignments)
        description = markdown.text(self.description)
        is_optional = all(assignment["comment_mark"] for assignment in self.assignments)
        if is_optional and "Default:" not in description:
            return [keys, f"{description} Default: {values}."]
        return [keys, f"{description} Example: {values}."]


def parse(source: str) -> dict[str, list[Entry]]:
    sections: dict[str, list[Entry]] = {}
    # The comment at the top of the file belongs to no section.
    entries = [Entry()]
    for line in source.splitlines():
        if section := SECTION.fullmatch(line):
            entries = sections.setdefault(section["name"], [Entry()])
        elif assignment := ASSIGNMENT.fullmatch(line):
            entries[-1].assignments.append(assignment)
        else:
            if not line or entries[-1].assignments:
                entries.append(Entry())
            entries[-1].description += line.removeprefix("#")
    return sections


def accepted_keys(binary: Path, header: str) -> set[str]:
    """Returns the keys that the binary suggests when it refuses an unknown one below a section's header."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        print(f"{header}\nunknown = 0", file=file, flush=True)
        command = [str(binary), "node", "--check", "--config", file.name]
        error = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S).stderr
    return set(re.findall(r"`(\w+)`", error.partition("expected")[2]))


def require_same(place: str, documented: set[str], accepted: set[str]) -> None:
    if missing := accepted - documented:
        sys.exit(f"{place}: add {', '.join(sorted(missing))}, which the binary accepts")
    if unknown := documented - accepted:
        sys.exit(f"{place}: remove {', '.join(sorted(unknown))}, which the binary refuses")


def render(binary: Path) -> list[str]:
    sections = parse((ROOT / SOURCE).read_text(encoding="utf-8"))
    require_same(SOURCE, set(sections), accepted_keys(binary, "") - {UNRELEASED_SECTION})
    blocks = ["# Settings", INTRODUCTION]
    for name, entries in sections.items():
        keys = {assignment["key"] for entry in entries for assignment in entry.assignments}
        require_same(f"{SOURCE}, [{name}]", keys, accepted_keys(binary, f"[{name}]"))
        blocks.append(f"## `[{name}]`")
        notes = [entry.description for entry in entries if entry.description and not entry.assignments]
        blocks += map(markdown.text, notes)
        rows = [entry.row() for entry in entries if entry.assignments]
        blocks.append(markdown.table(["setting", "meaning"], rows))
    return blocks
