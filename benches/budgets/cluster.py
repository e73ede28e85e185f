"""Starts three nodes under callgrind, on loopback."""

import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

import processes
import servers
from resp import Connection

import callgrind
from failure import Failure
from preload import Preload
from rows import DATABASES

SERVES_WITHIN_S = 300
# Nodes avoid a peer that was slow to start. They must stop doing so before their clocks slow down.
RECOVERY_S = 10


class Cluster(NamedTuple):
    nodes: list[callgrind.Program]
    redis_ports: list[int]
    client_profile: Path


def accepts_writes(node: callgrind.Program, port: int) -> bool:
    node.check_running()
    for database in DATABASES.values():
        with closing(Connection(port, database)) as connection:
            if connection.call("SET", "probe", "value").is_error:
                return False
    return True


@contextmanager
def running(anser: Path, directory: Path, preload: Preload) -> Iterator[Cluster]:
    """Yields a cluster with a keyspace of each kind, once it serves."""
    if "BUDGET_RUSTIX_CLOCK" not in preload.environment(anser):
        raise Failure(f"{anser} has no symbol for the clock of rustix; use a release build, not stripped")

    # `anser dev` only creates the cluster, since it cannot start nodes under valgrind.
    root = directory / "cluster"
    linearizable = f"db{DATABASES['linearizable']}"
    options = ["--port", str(servers.free_ports()), "--linearizable", linearizable]
    with processes.dev_cluster(anser, root, *options) as description:
        members = description["nodes"]
        create = ["keyspace", "create", f"db{DATABASES['timestamp']}", "--set-order", "timestamp"]
        operator = ["--profile", str(root / "operator.toml")]
        subprocess.run([str(anser), *create, *operator], check=True, stdout=subprocess.DEVNULL)

    with ExitStack() as stack:
        cluster = Cluster(nodes=[], redis_ports=[], client_profile=Path(description["profile"]))
        for member in members:
            name = member["node"]
            # A supervised node also stops if this script is killed.
            arguments = ["node", "--supervised", "--config", str(root / name / "node.toml")]
            node = stack.enter_context(callgrind.running(anser, arguments, directory / name, preload))
            cluster.nodes.append(node)
            # A gateway has the port number of its node's QUIC endpoint.
            cluster.redis_ports.append(int(member["quic"].rpartition(":")[2]))
        for node, port in zip(cluster.nodes, cluster.redis_ports, strict=True):
            servers.wait_for(f"{node.name} serves", partial(accepts_writes, node, port), SERVES_WITHIN_S)
        time.sleep(RECOVERY_S)
        try:
            yield cluster
        except OSError:
            # A crash explains more than the broken connection does.
            for node in cluster.nodes:
                node.check_running()
            raise
