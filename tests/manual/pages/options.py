"""The page of commands and options, from the binary's help."""

import re
import subprocess
from pathlib import Path

from . import TIMEOUT_S, markdown

INTRODUCTION = """\
This is the help of every command, as `anser COMMAND --help` prints it. [Command line](cli.md) explains keys,
profiles and exit statuses."""
# A heading, and the indented lines below it. Blank lines may separate its entries.
SECTION = re.compile(r"\n*(?!Example)(?P<heading>[A-Z].*):\n(?P<entries>(?:\n* +.*\n)+)")
# A description follows on the same line, or on further lines that are indented deeper.
ENTRY = re.compile(r"^ {2,6}(?P<name>\S.*?)(?P<description>(?:  .*)?\n(?:(?: {7}.*)?\n)*)", re.MULTILINE)
# A description's paragraphs, and the items of its list of values, keep their own lines.
LINE_BREAK = re.compile(r"\n\s*\n|\n +- ")
# Every command has them.
OMITTED = {"help", "-h, --help"}


def describe(binary: Path, words: list[str]) -> list[str]:
    """Returns the blocks of a command, and those of its subcommands."""
    # The usage line repeats the name under which the binary is started.
    command = ["anser", *words, "--help"]
    output = subprocess.check_output(command, executable=binary, text=True, timeout=TIMEOUT_S)
    about, _, rest = output.partition("Usage: ")
    usage, _, rest = rest.partition("\n\n")
    blocks = [f"{'###' if len(words) > 1 else '##'} {' '.join(['anser', *words])}"]
    blocks += map(markdown.text, about.strip().split("\n\n"))
    blocks.append(markdown.code_block("text", re.sub(r"\n +", "\n", usage)))

    subcommands = []
    while section := SECTION.match(rest):
        rest = rest[section.end() :]
        heading = section["heading"]
        rows = []
        for entry in ENTRY.finditer(section["entries"]):
            name = entry["name"]
            if name in OMITTED:
                continue
            label = f"`{name}`"
            if heading.lower().endswith("commands"):
                subcommands.append(name)
                label = f"[{label}](#{'-'.join(['anser', *words, name])})"
            parts = LINE_BREAK.split(entry["description"].strip())
            rows.append([label, "<br>".join(map(markdown.text, parts))])
        if rows:
            blocks.append(markdown.table([markdown.text(heading), "Meaning"], rows))

    if notes := rest.strip("\n"):
        blocks.append(markdown.code_block("text", notes))
    for name in subcommands:
        blocks += describe(binary, [*words, name])
    return blocks


def render(binary: Path) -> list[str]:
    return ["# Commands and options", INTRODUCTION, *describe(binary, [])]
