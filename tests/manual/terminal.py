"""A shell whose output goes to a terminal, since `anser` and `redis-cli` print differently into a pipe."""

import os
import select
import signal
import subprocess
import time
import tty

END_OF_OUTPUT = "--- end of output ---"
TIMEOUT_S = 180


class Terminal:
    """One Bash process, which keeps its variables and functions between commands."""

    def __init__(self) -> None:
        self.screen, device = os.openpty()
        tty.setraw(device)
        self.shell = subprocess.Popen(
            ["bash"],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=device,
            stderr=device,
            # No progress bars and no colours.
            env=os.environ | {"TERM": "dumb", "NO_COLOR": "1"},
            start_new_session=True,
        )
        os.close(device)

    def run(self, command: str) -> str:
        """Returns the command's stdout and stderr."""
        assert self.shell.stdin
        # The subshell preserves `$?` for the next command.
        ending = f"(status=$?; echo -n '{END_OF_OUTPUT}'; exit $status)"
        self.shell.stdin.write(f"{{ {command}\n}} </dev/null; {ending}\n".encode())
        deadline = time.monotonic() + TIMEOUT_S
        output = b""
        while END_OF_OUTPUT.encode() not in output:
            remaining_s = deadline - time.monotonic()
            if remaining_s <= 0 or not select.select([self.screen], [], [], remaining_s)[0]:
                raise TimeoutError(f"{command} did not finish:\n{output.decode()}")
            output += os.read(self.screen, 65_536)
        return output.decode().replace(END_OF_OUTPUT, "")

    def close(self) -> None:
        """Kills the shell and its background jobs."""
        os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.communicate()
        os.close(self.screen)
