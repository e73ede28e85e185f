"""Runs programs under callgrind, and controls their counters through `vgdb`."""

import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from failure import Failure
from preload import Preload

OPTIONS = [
    "--quiet",
    "--tool=callgrind",
    # Programs start several times faster without instrumentation.
    "--instr-atstart=no",
    # valgrind runs one thread at a time. Its default lock can starve a thread.
    "--fair-sched=yes",
    "--read-inline-info=no",
    "--compress-strings=no",
]
COMMAND_WITHIN_S = 120
IDLE_WITHIN_S = 120
IDLE_POLL_S = 0.005
LOG_LINES_SHOWN = 10


class Program:
    """A running program. Its log, its dumps and the pipes of `vgdb` have paths that start with `prefix`."""

    def __init__(self, process: subprocess.Popen[str], prefix: Path) -> None:
        self.process = process
        self.prefix = prefix
        self.name = prefix.name

    def check_running(self) -> None:
        status = self.process.poll()
        if status is not None:
            raise Failure(f"{self.name} has exited with status {status}. Its log ends:\n{self.log_tail()}")

    def log_tail(self) -> str:
        lines = self.prefix.with_suffix(".log").read_text().splitlines()
        return "\n".join(lines[-LOG_LINES_SHOWN:])

    def instrument(self) -> None:
        """Starts to count. It has no effect on a program that already counts."""
        self.command("instrumentation", "on")

    def reset(self) -> None:
        self.command("zero")

    def dump(self) -> str:
        """Returns the profile since the last reset."""
        self.command("dump")
        [path] = self.prefix.parent.glob(f"{self.name}.dump.*")
        text = path.read_text()
        path.unlink()
        return text

    def command(self, *words: str) -> None:
        command = ["vgdb", f"--vgdb-prefix={self.prefix}.vgdb", f"--pid={self.process.pid}", *words]
        result = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_WITHIN_S)
        if result.returncode != 0:
            self.check_running()
            raise Failure(f"vgdb cannot reach {self.name}; check that ptrace is permitted:\n{result.stderr}")

    def is_busy(self) -> bool:
        """Whether a thread runs, or waits for a CPU or the disk."""
        for thread in Path(f"/proc/{self.process.pid}/task").iterdir():
            try:
                status = (thread / "stat").read_text()
            except (FileNotFoundError, ProcessLookupError):
                # The thread has ended.
                continue
            state = status.rpartition(")")[2].split()[0]
            if state in ("R", "D"):
                return True
        return False


@contextmanager
def running(binary: Path, arguments: Sequence[str], prefix: Path, preload: Preload) -> Iterator[Program]:
    """Runs a program with pipes as its standard input and output, and kills it at the end."""
    variables = [f"{name}={value}" for name, value in preload.environment(binary).items()]
    paths = [f"--callgrind-out-file={prefix}.dump", f"--vgdb-prefix={prefix}.vgdb"]
    command = ["env", *variables, "valgrind", *OPTIONS, *paths, str(binary), *arguments]
    pipe = subprocess.PIPE
    with (
        prefix.with_suffix(".log").open("w") as log,
        subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=log, text=True) as process,
    ):
        try:
            yield Program(process, prefix)
        finally:
            process.kill()


def wait_until_idle(programs: Sequence[Program], quiet_s: float) -> None:
    """Waits until no program has been seen busy for `quiet_s`."""
    deadline = time.monotonic() + IDLE_WITHIN_S
    busy_at = time.monotonic()
    while time.monotonic() < busy_at + quiet_s:
        if time.monotonic() > deadline:
            raise Failure(
                f"the nodes are still busy after {IDLE_WITHIN_S} s; look for a loop that never waits"
            )
        time.sleep(IDLE_POLL_S)
        if any(program.is_busy() for program in programs):
            busy_at = time.monotonic()
