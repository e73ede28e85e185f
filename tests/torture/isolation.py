"""Runs the test in private process, mount and network namespaces.

When the first process of a process namespace ends, the kernel kills all others. The mounts then vanish, and
release their loop devices. So nothing is left behind even after SIGKILL, and runs cannot disturb each other.
"""

import ctypes
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

# Set inside the namespaces, to the directory for the logs.
LOGS_VARIABLE = "TORTURE_LOGS"
INTERRUPTED = 130
PR_SET_PDEATHSIG = 1


def logs_directory() -> Path | None:
    """The directory for the logs, if this process is inside the namespaces."""
    if os.getpid() == 1 and LOGS_VARIABLE in os.environ:
        return Path(os.environ[LOGS_VARIABLE])
    return None


def create_work_directory(work: Path, anser: Path) -> None:
    """Creates the directory for the clusters, with the binary and the libraries that their hosts need."""
    # The disks' images live in memory, and vanish with the mount namespace.
    work.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "torture", work], check=True)
    for name in ("preload", "relay"):
        files: list[str | Path] = ["-o", work / f"{name}.so", Path(__file__).with_name(f"{name}.c")]
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", *files, "-ldl"], check=True)
    # A later build must not replace the program during the run.
    shutil.copy(anser, work / "anser")


def end_with_parent() -> None:
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def run_isolated(arguments: list[str]) -> int:
    """Runs this script again inside the namespaces. Keeps its logs only if it fails."""
    logs = tempfile.mkdtemp(prefix="anser-torture-")
    unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    test = subprocess.Popen(
        [*unshare, sys.executable, "-B", "-u", *arguments],
        env=os.environ | {LOGS_VARIABLE: logs},
        stdin=subprocess.DEVNULL,
        preexec_fn=end_with_parent,
        start_new_session=True,
    )
    try:
        status = test.wait()
    except KeyboardInterrupt:
        test.kill()
        test.wait()
        status = INTERRUPTED
    if status in (0, INTERRUPTED):
        shutil.rmtree(logs, ignore_errors=True)
    else:
        print(f"the logs and histories are in {logs}")
    return status
