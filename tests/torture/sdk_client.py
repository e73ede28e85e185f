"""A client of the Rust SDK: a process of `client.rs`, on a host of its own zone."""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import processes

from calls import Client, Refused, Request, Unknown, is_readable
from history import Doubt, Failure, now
from network import Host

# `TIMEOUT` of `client.rs`. A pop has the timeout of its request instead, up to the SDK's limit.
TIMEOUT_S = 4
TIMEOUT_MAX_S = 300
# The SDK starts no attempt that would have too little time, so a call can time out this much earlier.
EARLY_TIMEOUT_S = 1
# Beyond the timeout. The SDK ends every call within that, and a request makes at most two calls.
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
        timeout_s = min(request.timeout_s, TIMEOUT_MAX_S) if request.action == "pop" else TIMEOUT_S
        self.send(replace(request, timeout_s=timeout_s))
        sent = now()
        try:
            return self.receive(timeout_s)
        except Unknown as error:
            if now() - sent > timeout_s - EARLY_TIMEOUT_S:
                error.doubt = Doubt.LEFT
            raise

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
            self.receive(TIMEOUT_S)
        except (Refused, Unknown) as error:
            self.close()
            raise Refused(f"cannot connect: {error}") from error

    def receive(self, timeout_s: float) -> Any:
        assert self.process and self.process.stdout
        if not is_readable(self.process.stdout.fileno(), timeout_s + HUNG_AFTER_S):
            raise Failure(f"{self.name} has not answered for {timeout_s + HUNG_AFTER_S} s")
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
