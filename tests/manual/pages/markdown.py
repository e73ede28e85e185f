"""Writes plain text as Markdown."""

import re
from collections.abc import Iterable, Sequence

# Code, which stays as it is, or a character that would start markup.
CODE_OR_MARKUP = re.compile(r"(`[^`]+`)|([\\*<\[\]~$])")


def text(plain: str) -> str:
    """Joins the lines of a text, and escapes it. Backticks keep their meaning."""
    return CODE_OR_MARKUP.sub(lambda match: match[1] or f"\\{match[2]}", " ".join(plain.split()))


def code_block(language: str, code: str) -> str:
    return f"```{language}\n{code}\n```"


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    def line(cells: Sequence[str]) -> str:
        return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"

    return "\n".join([line(header), "|---" * len(header) + "|", *map(line, rows)])
