"""The network: a namespace for each host, and a relay that delays, drops or delivers every packet.

Each namespace has only a TUN device, so no packet can leave the test. Not netem, since many kernels lack it.
"""

import ctypes
import fcntl
import heapq
import itertools
import os
import random
import select
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
IFF_TUN_WITHOUT_HEADER = 0x1001
PACKET_BYTES_MAX = 2048
PACKETS_IN_FLIGHT_MAX = 50_000
HOSTS_MAX = 250
IDLE_POLL_S = 0.2
LAN_DELAY_S = 0.001
LAN_LOSS = 0.0005
WAN_LOSS = 0.002
CONTROL_TIMEOUT_S = 1
CONTROL_ATTEMPTS = 30


def check_call(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def current_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


@contextmanager
def returning() -> Iterator[None]:
    """Moves this thread back to its network namespace at the end."""
    previous = current_namespace()
    try:
        yield
    finally:
        check_call(LIBC.setns(previous, CLONE_NEWNET))
        os.close(previous)


class Host:
    """A network namespace with one address, and the clock and disk speed of the programs that run there."""

    def __init__(self, name: str, address: str, site: str, zone: str, directory: Path) -> None:
        self.name = name
        self.address = address
        self.site = site
        self.zone = zone
        self.controls = directory / f"{name}.controls"
        self.controls.write_bytes(bytes(16))
        self.environment = {
            "LD_PRELOAD": str(directory.parent / "preload.so"),
            "TORTURE_CONTROLS": str(self.controls),
        }
        with returning():
            check_call(LIBC.unshare(CLONE_NEWNET))
            self.namespace = current_namespace()
            self.device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", b"wire", IFF_TUN_WITHOUT_HEADER))
            setup = f"link set lo up\naddress add {address}/24 dev wire\nlink set wire up txqueuelen 4096\n"
            subprocess.run(["ip", "-batch", "-"], input=setup, text=True, check=True)

    @contextmanager
    def entered(self) -> Iterator[None]:
        """The sockets and processes that this thread creates meanwhile belong to this host."""
        with returning():
            check_call(LIBC.setns(self.namespace, CLONE_NEWNET))
            yield

    def shift_clock(self, ahead_s: float) -> None:
        self.set_control(0, ahead_s)

    def delay_syncs(self, delay_s: float) -> None:
        self.set_control(1, delay_s)

    def set_control(self, index: int, seconds: float) -> None:
        """Sets a field of the structure in `preload.c`."""
        with self.controls.open("r+b") as file:
            os.pwrite(file.fileno(), struct.pack("q", round(seconds * 1000)), 8 * index)


@dataclass(eq=False)
class Impairment:
    """Further delay and loss for the packets from one host to another, if `applies` accepts the two."""

    applies: Callable[[Host, Host], bool]
    delay_s: float = 0
    loss: float = 0


class Network:
    def __init__(self, directory: Path, seed: int) -> None:
        self.directory = directory
        self.random = random.Random(seed)
        self.wan_delay_s = self.random.uniform(0.005, 0.04)
        self.by_address: dict[bytes, Host] = {}
        self.by_device: dict[int, Host] = {}
        self.impairments: tuple[Impairment, ...] = ()
        self.in_flight: list[tuple[float, int, int, bytes]] = []
        self.sequence = itertools.count()
        self.devices = select.epoll()
        self.is_open = True
        self.relay = threading.Thread(target=self.run, daemon=True)
        self.relay.start()

    def add_host(self, name: str, site: str, zone: str) -> Host:
        assert len(self.by_address) < HOSTS_MAX
        host = Host(name, f"10.0.0.{len(self.by_address) + 1}", site, zone, self.directory)
        self.by_address[socket.inet_aton(host.address)] = host
        self.by_device[host.device] = host
        self.devices.register(host.device, select.EPOLLIN)
        return host

    @contextmanager
    def impaired(self, impairment: Impairment) -> Iterator[None]:
        self.impairments += (impairment,)
        try:
            yield
        finally:
            self.impairments = tuple(other for other in self.impairments if other is not impairment)

    def run(self) -> None:
        while self.is_open:
            wait_s = self.in_flight[0][0] - time.monotonic() if self.in_flight else IDLE_POLL_S
            for device, _ in self.devices.poll(max(wait_s, 0)):
                self.route(self.by_device[device], os.read(device, PACKET_BYTES_MAX))
            now = time.monotonic()
            while self.in_flight and self.in_flight[0][0] <= now:
                _, _, device, packet = heapq.heappop(self.in_flight)
                # A device that refuses a packet loses it, like any other link.
                with suppress(OSError):
                    os.write(device, packet)

    def route(self, source: Host, packet: bytes) -> None:
        is_ipv4 = packet[0] >> 4 == 4
        target = self.by_address.get(packet[16:20])
        if not is_ipv4 or not target or len(self.in_flight) >= PACKETS_IN_FLIGHT_MAX:
            return
        is_local = source.site == target.site
        delay_s = LAN_DELAY_S if is_local else self.wan_delay_s
        loss = LAN_LOSS if is_local else WAN_LOSS
        for impairment in self.impairments:
            if impairment.applies(source, target):
                delay_s += impairment.delay_s
                loss += impairment.loss
        if self.random.random() >= loss:
            due = time.monotonic() + delay_s
            heapq.heappush(self.in_flight, (due, next(self.sequence), target.device, packet))

    def check_cut(self, source: Host, target: Host) -> None:
        """The control for cuts: a packet that is sent during one is lost, and a later one arrives."""
        with source.entered():
            sender = socket.socket(type=socket.SOCK_DGRAM)
        with target.entered():
            receiver = socket.socket(type=socket.SOCK_DGRAM)
        with sender, receiver:
            receiver.bind((target.address, 0))
            receiver.settimeout(CONTROL_TIMEOUT_S)

            def is_delivered() -> bool:
                sender.sendto(b"control", receiver.getsockname())
                with suppress(TimeoutError):
                    return bool(receiver.recv(PACKET_BYTES_MAX))
                return False

            with self.impaired(Impairment(lambda one, _: one is source, loss=1)):
                assert not is_delivered(), "a packet has crossed a cut"
            assert any(is_delivered() for _ in range(CONTROL_ATTEMPTS)), "the relay delivers no packet"

    def close(self) -> None:
        self.is_open = False
        self.relay.join()
        self.devices.close()
        for host in self.by_device.values():
            os.close(host.device)
            os.close(host.namespace)
