"""A cluster that returns to copies of its data directories."""

import os
import re
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import processes
from servers import Cluster, free_ports

from rig import UNAVAILABLE, Repository, Rig, assert_refused, before, now_ms


def rolled_back_cluster(shared: Rig) -> None:
    """A writer believes a rollback only from most members, and keeps the keyspaces of a reused ID apart."""
    binary, port = shared.cluster.binary, free_ports()
    directory, copy = shared.directory / "rolled-back", shared.directory / "copy"
    store = shared.in_directory()

    @contextmanager
    def running() -> Iterator[Rig]:
        with processes.dev_cluster(binary, directory, "--port", str(port)) as description:
            cluster = Cluster(binary, directory, port, [node["node"] for node in description["nodes"]])
            rig = Rig(cluster, shared.server, shared.directory, shared.points)
            rig.numbers = shared.numbers
            yield rig

    with running():
        pass
    shutil.copytree(directory, copy)
    with running() as rig:
        vanished = Repository(rig, store, rig.create_keyspace())
        rig.load(vanished.keyspace, {"old": "value"})
        vanished.back_up()
        saved, earlier = rig.contents(vanished.keyspace), before(now_ms())
    shutil.rmtree(directory)
    copy.rename(directory)
    with running() as rig:
        present = Repository(rig, store, rig.create_keyspace())
        rig.load(present.keyspace, {"new": "value"})
        profile = directory / "one-node.toml"
        addresses = f'addresses = ["127.0.0.1:{port}"]\ndiscover = false'
        profile.write_text(re.sub(r"addresses = .*", addresses, (directory / "client.toml").read_text()))
        line = present.line("backup", f"--profile {profile}")
        with paused(directory, rig.cluster.names[1:]):
            assert_refused(rig.attempt(line), [UNAVAILABLE], "only 1 of 3 members")
        assert len(present.generations()) == 1

        assert "returned to an earlier state" in rig.attempt(line).stderr
        present.back_up()
        present.assert_current()
        vanished._replace(rig=rig).assert_restores(saved, earlier)


@contextmanager
def paused(directory: Path, nodes: list[str]) -> Iterator[None]:
    pids = [int((directory / node / "pid").read_text()) for node in nodes]
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
