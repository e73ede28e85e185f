"""Runs the examples of the README and of the pages on the HTTP API, groups and watches.

A page's `console` blocks run in one shell. Each command must print the lines below it, in which `…` stands
for any text. A Python or JavaScript block with `prints:` comments is linted, type-checked and run.
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests/redis"))
import servers  # noqa: E402

PAGES = ["README.md", "node/docs/http.md", "node/docs/groups.md", "node/docs/watch.md"]
DOCUMENTED_BASE_PORT = 7400
SEPARATOR = "--- next command ---"
TIMEOUT_S = 180


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.DOTALL | re.MULTILINE)


def run(*command: str) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}"
    return done.stdout


def compare(source: str, expected: str, actual: str) -> None:
    pattern = ".*".join(re.escape(part) for part in expected.strip().split("…"))
    assert re.fullmatch(pattern, actual.strip()), f"{source}\nexpected:\n{expected}\nactual:\n{actual}"


def run_commands(page: str) -> int:
    transcript = "".join(blocks(page, "console"))
    steps = [step.split("\n", 1) for step in re.split(r"^\$ ", transcript, flags=re.MULTILINE)[1:]]
    script = "".join(f"{command}\necho '{SEPARATOR}'\n" for command, _ in steps)
    outputs = run("bash", "-c", script).split(SEPARATOR)[:-1]
    for (command, expected), actual in zip(steps, outputs, strict=True):
        compare(command, expected, actual)
    return len(steps)


def run_programs(page: str, deno: str) -> int:
    tools = {
        "python": [
            [sys.executable, "-m", "ruff", "check", "--config", str(ROOT / "tests/http/pyproject.toml")],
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


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("--deno", type=Path, default=ROOT / "target/deno/bin/deno")
    arguments = parser.parse_args()
    binary = arguments.anser.resolve()
    deno = str(arguments.deno.resolve())
    with servers.anser(binary) as cluster, tempfile.TemporaryDirectory() as scratch:
        os.chdir(scratch)
        Path("anser").symlink_to(binary)
        os.environ["PATH"] = f"{scratch}:{os.environ['PATH']}"
        os.environ["ANSER_PROFILE"] = str(cluster.directory / "client.toml")
        os.environ |= {"DENO_DIR": scratch, "DENO_NO_UPDATE_CHECK": "1"}
        os.environ |= {"no_proxy": "127.0.0.1", "NO_PROXY": "127.0.0.1"}
        shift = cluster.ports[0] - DOCUMENTED_BASE_PORT
        for name in PAGES:
            text = (ROOT / name).read_text(encoding="utf-8")
            page = re.sub(r"(?<=127\.0\.0\.1:)740\d", lambda port: str(int(port[0]) + shift), text)
            commands = run_commands(page)
            assert commands > 0, f"{name} has no example"
            print(f"{name}: {commands} commands and {run_programs(page, deno)} programs passed")


if __name__ == "__main__":
    main()
