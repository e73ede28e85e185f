"""Starts three nodes that are each a data centre, with a delay between them.

All nodes run in the script's own network namespace. Each listens on a near address, and advertises a far
one, which is routed to a TUN device. A relay holds each packet back, and returns it to the near address.
Not `tc netem`, since many kernels of virtual machines are built without it.
"""

import fcntl
import multiprocessing
import os
import select
import struct
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import servers

sys.path.append(str(Path(__file__).resolve().parents[1] / "kit"))
import processes

NAMES = ["n1", "n2", "n3"]
# Both networks are reserved for benchmarks (RFC 2544).
NEAR = "198.18.0"
FAR = "198.19.0"
QUIC_PORT = 7400
FIRST_REDIS_PORT = 6400
DEVICE = "wan"
MTU = 1400
PACKETS_MAX = 16_384
# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
# The positions of the second bytes of the addresses in an IPv4 header.
SOURCE_NETWORK = 13
DESTINATION_NETWORK = 17


def relay(device: int, delay_s: float) -> None:
    """Returns each packet after a delay. Exchanging its networks keeps its checksums valid."""
    held: deque[tuple[float, bytearray]] = deque()
    while True:
        wait_s = max(0, held[0][0] - time.monotonic()) if held else None
        if select.select([device], [], [], wait_s)[0]:
            packet = bytearray(os.read(device, MTU))
            is_ipv4 = packet[0] >> 4 == 4
            if is_ipv4 and len(held) < PACKETS_MAX:
                source = packet[SOURCE_NETWORK]
                packet[SOURCE_NETWORK] = packet[DESTINATION_NETWORK]
                packet[DESTINATION_NETWORK] = source
                held.append((time.monotonic() + delay_s, packet))
        while held and held[0][0] <= time.monotonic():
            os.write(device, held.popleft()[1])


@contextmanager
def delayed_network(round_trip_s: float) -> Iterator[None]:
    assert servers.INSIDE_NAMESPACE in os.environ
    with open("/dev/net/tun", "r+b", buffering=0) as device:
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
        steps = [f"link set {DEVICE} mtu {MTU} txqueuelen {PACKETS_MAX} up"]
        steps += [f"address add {NEAR}.{node + 1}/32 dev {DEVICE}" for node in range(len(NAMES))]
        steps += [f"route add {FAR}.0/24 dev {DEVICE}"]
        for step in steps:
            subprocess.check_call(["ip", *step.split()])
        context = multiprocessing.get_context("fork")
        process = context.Process(target=relay, args=(device.fileno(), round_trip_s / 2), daemon=True)
        process.start()
        try:
            yield
        finally:
            process.kill()
            process.join()


def far_address(node: int) -> str:
    return f"{FAR}.{node + 1}:{QUIC_PORT}"


def write_configuration(cluster: servers.Cluster) -> None:
    directory = cluster.directory
    seeds = [far_address(node) for node in range(len(NAMES))]

    def write(name: str, text: str) -> None:
        tls = f"[tls]\nca = 'ca.pem'\ncert = '{name}.pem'\nkey = '{name}.key'\n"
        (directory / f"{name}.toml").write_text(text + tls)

    def issue(*words: str) -> None:
        subprocess.run([cluster.binary, "certs", *words], cwd=directory, check=True, capture_output=True)

    issue("ca", "--cluster", "sites")
    issue("operator", "client")
    write("client", f"[cluster]\naddresses = {seeds}\n")
    for node, (name, port) in enumerate(zip(NAMES, cluster.ports, strict=True)):
        issue("node", name)
        write(
            name,
            f"[node]\nname = '{name}'\ndc = 'dc{node + 1}'\nzone = '{name}'\ndata_dir = '{name}'\n"
            f"[listen]\nquic = '{NEAR}.{node + 1}:{QUIC_PORT}'\nadvertise = '{far_address(node)}'\n"
            f"redis = '127.0.0.1:{port}'\nhttp = '127.0.0.1:{port + 1}'\n"
            f"[cluster]\nseeds = {seeds}\n[limits]\nmemory = '256MiB'\n",
        )


@contextmanager
def three_sites(binary: Path, round_trip_s: float) -> Iterator[servers.Cluster]:
    """Runs the nodes with default settings, and with a linearizable keyspace. Needs a network namespace."""
    database = servers.DATABASES["linearizable"]
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        cleanup.enter_context(delayed_network(round_trip_s))
        cluster = servers.Cluster(binary.resolve(), directory, FIRST_REDIS_PORT, NAMES)
        write_configuration(cluster)
        for name in NAMES:
            process = processes.start_node(binary, directory / f"{name}.toml", directory / f"{name}.log")
            cleanup.callback(processes.kill, process)
        for node, name in enumerate(NAMES):
            servers.wait_for(f"{name} has started", lambda: cluster.metric(node, "anser_actors") > 0)  # noqa: B023
        members = [f"--member={name}={far_address(node)}" for node, name in enumerate(NAMES)]
        cluster.run("init", "--partitions", "16", *members)
        cluster.run("keyspace", "create", f"db{database}", "--mode", "linearizable")
        for node in range(len(NAMES)):
            cluster.wait_serving(node, database)
        yield cluster
