"""Sends batches through the SDK, by driving `client.rs` under callgrind."""

import select
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import callgrind
from failure import Failure
from preload import Preload
from rows import BATCH_OPERATIONS, VALUE, SdkRow, old_key

REPLY_WITHIN_S = 120


def wait_for_reply(client: callgrind.Program) -> None:
    output = client.process.stdout
    assert output
    readable, _, _ = select.select([output], [], [], REPLY_WITHIN_S)
    if not readable:
        raise Failure(f"the client has not replied in {REPLY_WITHIN_S} s; run again on a less busy machine")
    if output.readline() != "ok\n":
        raise Failure(f"the client has failed. Its log ends:\n{client.log_tail()}")


@contextmanager
def running(binary: Path, profile: Path, directory: Path, preload: Preload) -> Iterator[callgrind.Program]:
    """Yields the client, once it is connected."""
    with callgrind.running(binary, [str(profile), VALUE], directory / "client", preload) as client:
        wait_for_reply(client)
        yield client


class SdkLoad:
    """The operations of one row. The SDK chooses their nodes."""

    batch_operations = BATCH_OPERATIONS

    def __init__(self, row: SdkRow, client: callgrind.Program) -> None:
        self.row = row
        self.client = client

    def send(self, batch: int) -> None:
        first = batch * self.batch_operations
        keys = [old_key(number) for number in range(first, first + self.batch_operations)]
        print(self.row.operation, " ".join(keys), file=self.client.process.stdin, flush=True)
        wait_for_reply(self.client)
