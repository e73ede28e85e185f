"""Builds a copy of the repository that contains every mutation, each behind a run-time switch."""

import os
import re
import subprocess
from collections import defaultdict
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from catalogue import ROOT, Edit, Mutation

SOURCE = ROOT / "target/mutations/source"
BUILD = ROOT / "target/mutations/build"
BUILD_ENVIRONMENT = {
    "CARGO_TARGET_DIR": str(BUILD),
    "CARGO_INCREMENTAL": "1",
    "CARGO_PROFILE_RELEASE_OPT_LEVEL": "1",
    # Mutations leave unreachable code and redundant parentheses.
    "RUSTFLAGS": "--cap-lints allow",
}

# Every mutated crate depends on the model.
SWITCH_FILE = ROOT / "wire/model/src/lib.rs"
SWITCH = """
extern crate self as anser_model;

pub fn is_mutant(name: &str) -> bool {
    extern crate std;
    static ACTIVE: std::sync::OnceLock<std::string::String> = std::sync::OnceLock::new();
    ACTIVE.get_or_init(|| std::env::var("ANSER_MUTATION").unwrap_or_default()) == name
}
"""


@dataclass(frozen=True)
class Span:
    path: Path
    start: int
    end: int


@cache
def sources(directory: str) -> dict[Path, str]:
    """Returns the Rust files under a directory, without tests."""
    texts = {}
    for path in sorted((ROOT / directory).rglob("*.rs")):
        if "tests" not in path.relative_to(ROOT / directory).with_suffix("").parts:
            texts[path] = path.read_text(encoding="utf-8").partition("mod tests {")[0]
    return texts


def pattern(anchor: str) -> str:
    """Returns a regular expression for an anchor in any layout. Its group is the marked expression."""
    marked = anchor if "«" in anchor else f"«{anchor}»"
    parts = []
    for opens, token, closes in re.findall(r"(«?)(\w+|\S)(»?)", marked):
        part = re.escape(token)
        if token.isidentifier():
            part = rf"\b{part}\b"
        elif token in ")]}":
            part = rf"(?:,\s*)?{part}"
        parts.append(("(" if opens else "") + part + (")" if closes else ""))
    return r"\s*".join(parts)


@cache
def locate(edit: Edit) -> list[Span]:
    """Returns every match of an edit's anchor."""
    expression = re.compile(pattern(edit.find))
    longest_word = max(re.findall(r"\w+", edit.find), key=len, default="")
    spans = []
    for path, text in sources(edit.under).items():
        # A search for a literal is far faster than the expression, and rules out most files.
        if longest_word not in text:
            continue
        for match in expression.finditer(text):
            spans.append(Span(path, match.start(1), match.end(1)))
    return spans


def mutated_files(mutations: list[Mutation]) -> dict[Path, str]:
    """Wraps each expression in a conditional. Several mutations may share or nest their expressions."""
    insertions: dict[Path, list[tuple[int, int, str]]] = defaultdict(list)
    for mutation in mutations:
        for edit in mutation.edits:
            [span] = locate(edit)
            guard = f'(if anser_model::is_mutant("{mutation.name}") {{ {edit.replace} }} else {{ '
            # Of two expressions with the same start, the longer one opens first.
            insertions[span.path].append((span.start, -span.end, guard))
            insertions[span.path].append((span.end, 0, " })"))
    texts = {SWITCH_FILE: SWITCH_FILE.read_text(encoding="utf-8") + SWITCH}
    for path, pending in insertions.items():
        text = texts.get(path) or path.read_text(encoding="utf-8")
        for offset, _, inserted in sorted(pending, reverse=True):
            text = text[:offset] + inserted + text[offset:]
        texts[path] = text
    return texts


def write(mutations: list[Mutation]) -> None:
    """Updates the copy. Unchanged files keep their timestamps, so that Cargo does not rebuild them."""
    mutated = mutated_files(mutations)
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    obsolete = {path for path in SOURCE.rglob("*") if path.is_file()}
    for name in subprocess.check_output(command, cwd=ROOT, text=True).split("\0"):
        original = ROOT / name
        if not original.is_file():
            continue
        content = mutated[original].encode() if original in mutated else original.read_bytes()
        copy = SOURCE / name
        obsolete.discard(copy)
        if not copy.exists() or copy.read_bytes() != content:
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)
    for path in obsolete:
        path.unlink()
        # Cargo would take the empty directory of a removed crate for a member of the workspace.
        if not any(path.parent.iterdir()):
            os.removedirs(path.parent)


def build_simulator() -> str:
    """Builds the simulator in the copy, and returns its executable."""
    command = ["cargo", "build", "--release", "--locked", "--quiet", "--package=anser-sim", "--example=trial"]
    if subprocess.run(command, cwd=SOURCE, env=os.environ | BUILD_ENVIRONMENT).returncode != 0:
        raise SystemExit(f"the mutated sources in {SOURCE} do not build")
    return str(BUILD / "release/examples/trial")
