"""A client of the Rust SDK: a process of `client.rs`, on a host of its own zone."""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import processes

from calls import Client, Refused, Request, Unknown, is_readable
from history import Failure
from network import Host

# The SDK ends every call within its timeout of 4 s, and a request makes at most two calls.
HUNG_AFTER_S = 90
CLOSES_WITHIN_S = 2


class SdkClient(Client):
    interface = "sdk"
    actions = frozenset("get put delete swap increment count add remove elements pop transfer audit".split())

    def __init__(self, host: Host, number: int, command: Callable[[Host], list[str]], log: Path) -> None:
        super().__init__(host, number)
        self.command = command
        self.log = log
        self.process: processes.Process | None = None

    def perform(self, request: Request) -> Any:
        self.send(request)
        return self.receive()

    def send(self, request: Request) -> None:
        if not self.process:
            self.connect()
        assert self.process and self.process.stdin
        line = json.dumps(vars(request) | {"keyspace": request.keyspace.name}) + "\n"
        # The missing answer reports a process that has ended.
        with suppress(BrokenPipeError):
            self.process.stdin.write(line.encode())
            self.process.stdin.flush()

    def connect(self) -> None:
        command = self.command(self.host)
        with self.host.entered(), self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command,
                env=os.environ | self.host.environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        try:
            self.receive()
        except (Refused, Unknown) as error:
            self.close()
            raise Refused(f"cannot connect: {error}") from error

    def receive(self) -> Any:
        assert self.process and self.process.stdout
        if not is_readable(self.process.stdout.fileno(), HUNG_AFTER_S):
            raise Failure(f"{self.name} has not answered for {HUNG_AFTER_S} s")
        line = self.process.stdout.readline()
        if not line:
            raise Failure(f"{self.name} has exited with status {self.process.wait()}; see {self.log}")
        answer = json.loads(line)
        if "ok" in answer:
            return answer["ok"]
        raise Unknown(answer["unknown"]) if "unknown" in answer else Refused(answer["refused"])

    def watch(self, request: Request) -> Iterator[list[str]]:
        """Yields the reports of a watch, until an error ends it or `interrupt` is called."""
        self.send(request)
        assert self.process and self.process.stdout
        for line in self.process.stdout:
            if not line.endswith(b"\n") or "ok" not in (answer := json.loads(line)):
                return
            yield answer["ok"]

    def interrupt(self) -> None:
        if process := self.process:
            process.kill()

    def close(self) -> None:
        if not self.process:
            return
        assert self.process.stdin and self.process.stdout
        with suppress(BrokenPipeError):
            self.process.stdin.close()
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(CLOSES_WITHIN_S)
        processes.kill(self.process)
        self.process.stdout.close()
        self.process = None
