"""Runs the manual's examples against `anser dev`, on free ports.

A page's `console` blocks run in one shell. Each command must print the lines below it:

- `…` stands for any text within a line, and on a line of its own for any number of lines;
- runs of spaces count as one, since the widths of a table's columns vary;
- a command with the comment `# repeat until …` is repeated until its output matches;
- the warning of a site failover is ignored unless it is expected, since a busy machine can cause one.

A Python or JavaScript block with `prints:` comments is linted, type-checked and run.

It needs the requirements.txt of tests/redis and tests/http, the Python client, curl, jq, redis-cli and Deno.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from contextlib import chdir, closing
from pathlib import Path

from terminal import TIMEOUT_S, Terminal

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests/kit"), str(ROOT / "tests/redis")]
import processes  # noqa: E402
import servers  # noqa: E402

# The pages of a suite share a cluster. It has the options of the first page's `sh` block with `anser dev`.
SUITES = {
    "reference": [
        "README.md",
        "node/docs/reference/http.md",
        "node/docs/reference/queries.md",
        "node/docs/reference/watch.md",
        "node/docs/guides/mirror.md",
    ],
    "tutorial": ["node/docs/guides/tutorial.md"],
    "how-it-works": ["node/docs/guides/how-it-works.md"],
    "redis": ["node/docs/reference/redis.md"],
    "sessions": ["node/docs/guides/sessions.md"],
    "carts": ["node/docs/guides/carts.md"],
    "locks": ["node/docs/guides/locks.md"],
    "time-series": ["node/docs/guides/time-series.md"],
}
DOCUMENTED_BASE_PORT = 7400
DOCUMENTED_PORT = re.compile(r"(127\.0\.0\.1:|-p |port=)(74[01]\d)\b")
FAILOVER_NOTE = re.compile(r"^(warning: )?data centre .* serves this command.*\n", re.MULTILINE)
REPEAT_INTERVAL_S = 0.5
REPEAT_FOR_S = 90


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.DOTALL | re.MULTILINE)


def run(*command: str) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}"
    return done.stdout


def matches(expected: str, actual: str) -> bool:
    def lines(text: str) -> list[str]:
        return [re.sub(" +", " ", line.strip()) + "\n" for line in text.strip().splitlines()]

    def pattern(line: str) -> str:
        return "(?:.*\n)*" if line == "…\n" else ".*".join(map(re.escape, line.split("…")))

    if not FAILOVER_NOTE.search(expected):
        actual = FAILOVER_NOTE.sub("", actual)
    return re.fullmatch("".join(map(pattern, lines(expected))), "".join(lines(actual))) is not None


def compare(source: str, expected: str, actual: str) -> None:
    assert matches(expected, actual), f"{source}\nexpected:\n{expected}\nactual:\n{actual}"


def run_commands(page: str) -> int:
    transcript = "".join(blocks(page, "console"))
    steps = [step.split("\n", 1) for step in re.split(r"^\$ ", transcript, flags=re.MULTILINE)[1:]]
    with closing(Terminal()) as terminal:
        for command, expected in steps:
            deadline = time.monotonic() + (REPEAT_FOR_S if "# repeat until" in command else 0)
            actual = terminal.run(command)
            while not matches(expected, actual) and time.monotonic() < deadline:
                time.sleep(REPEAT_INTERVAL_S)
                actual = terminal.run(command)
            compare(command, expected, actual)
    return len(steps)


def run_programs(page: str, deno: str) -> int:
    tools = {
        "python": [
            [sys.executable, "-m", "ruff", "check", "--config", str(ROOT / "tests/manual/pyproject.toml")],
            [sys.executable, "-m", "mypy", "--strict", "--cache-dir", str(ROOT / "target/mypy")],
            [sys.executable],
        ],
        "js": [[deno, "lint", "--quiet"], [deno, "run", "--quiet", "--check", "--allow-net=127.0.0.1"]],
    }
    count = 0
    for language, commands in tools.items():
        for source in blocks(page, language):
            if expected := re.findall(r"prints: (.*)", source):
                file = Path("example.py" if language == "python" else "example.js")
                file.write_text(source if language == "python" else f"// @ts-check\n{source}")
                outputs = [run(*command, str(file)) for command in commands]
                compare(source, "\n".join(expected), outputs[-1])
                count += 1
    return count


def read_page(name: str, base_port: int) -> str:
    """Returns a page with the ports of the test's cluster."""
    shift = base_port - DOCUMENTED_BASE_PORT
    text = (ROOT / name).read_text(encoding="utf-8")
    return DOCUMENTED_PORT.sub(lambda match: f"{match[1]}{int(match[2]) + shift}", text)


def dev_options(page: str) -> list[str]:
    start = re.search(r"^```sh\nanser dev(.*)\n```", page, re.MULTILINE)
    return start[1].split() if start else []


def run_suite(names: list[str], binary: Path, deno: str) -> None:
    base_port = servers.free_ports()
    pages = [read_page(name, base_port) for name in names]
    options = ["--port", str(base_port), *dev_options(pages[0])]
    with (
        tempfile.TemporaryDirectory() as directory,
        chdir(directory),
        processes.dev_cluster(binary, Path("anser-dev"), *options),
    ):
        for name, page in zip(names, pages, strict=True):
            print(f"{name}: ", end="", flush=True)
            commands = run_commands(page)
            assert commands > 0, f"{name} has no example"
            print(f"{commands} commands and {run_programs(page, deno)} programs passed")


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("--deno", type=Path, default=ROOT / "target/deno/bin/deno")
    parser.add_argument("--only", nargs="+", choices=SUITES, default=SUITES, help="the suites to run")
    arguments = parser.parse_args()
    binary = arguments.anser.resolve()
    with tempfile.TemporaryDirectory() as tools:
        Path(tools, "anser").symlink_to(binary)
        os.environ["PATH"] = f"{tools}:{os.environ['PATH']}"
        os.environ.pop("ANSER_PROFILE", None)
        os.environ |= {"DENO_DIR": tools, "DENO_NO_UPDATE_CHECK": "1"}
        os.environ |= {"no_proxy": "127.0.0.1", "NO_PROXY": "127.0.0.1"}
        for suite in arguments.only:
            run_suite(SUITES[suite], binary, str(arguments.deno.resolve()))


if __name__ == "__main__":
    main()
