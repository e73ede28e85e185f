"""Builds and controls `preload.c`, the library that slows the clocks of the measured programs."""

import re
import struct
import subprocess
import time
from pathlib import Path

SOURCE = Path(__file__).with_name("preload.c")
# The fields of `struct origins`.
CLOCKS = [time.CLOCK_REALTIME, time.CLOCK_MONOTONIC, time.CLOCK_BOOTTIME]
ORIGINS = struct.Struct(f"{len(CLOCKS)}q")
# The clocks slow down this long after the choice, so that none runs backwards if the write is late.
NOTICE_NS = 500_000_000
# A wait that began before the clocks slowed down ends early. The frequent timers have done so by then.
EARLY_WAKEUPS_S = 1
RUSTIX_CLOCK = re.compile(r"^([0-9a-f]+) \w \S*rustix\S*vdso_wrappers\d+CLOCK_GETTIME", re.MULTILINE)


class Preload:
    """The compiled library, and the file through which all programs share their clocks."""

    def __init__(self, directory: Path) -> None:
        self.library = directory / "preload.so"
        self.origins = directory / "origins"
        self.origins.write_bytes(bytes(ORIGINS.size))
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", self.library, SOURCE, "-ldl"], check=True)

    def environment(self, program: Path) -> dict[str, str]:
        """Returns the variables that load the library into `program`."""
        variables = {
            "LD_PRELOAD": str(self.library),
            "BUDGET_PROGRAM": str(program),
            "BUDGET_ORIGINS": str(self.origins),
        }
        symbols = subprocess.check_output(["nm", "--no-sort", program], text=True)
        if pointer := RUSTIX_CLOCK.search(symbols):
            variables["BUDGET_RUSTIX_CLOCK"] = pointer[1]
        return variables

    def slow_clocks(self) -> None:
        """Slows the clocks of all programs for the rest of the run."""
        origins = [time.clock_gettime_ns(clock) + NOTICE_NS for clock in CLOCKS]
        # The file is mapped, so it must not be truncated.
        with self.origins.open("r+b") as file:
            file.write(ORIGINS.pack(*origins))
        time.sleep(NOTICE_NS / 1e9 + EARLY_WAKEUPS_S)
