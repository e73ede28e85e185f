"""The network: a namespace for each host, and a relay that delays, drops or delivers every packet.

Each namespace has only a TUN device, so no packet can leave the test. Not netem, since many kernels lack it.
"""

import ctypes
import fcntl
import itertools
import os
import random
import select
import socket
import struct
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from history import Event

LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
IFF_TUN_WITHOUT_HEADER = 0x1001
PACKET_BYTES_MAX = 2048
HOSTS = 256
# Smaller masks keep an ephemeral port above the well-known ones.
PORT_MASKS = 0x4000
RELAY_NICENESS = -10
WAN_DELAY_S = (0.005, 0.04)
LAN_LOSS = 0.0005
WAN_LOSS = 0.002
CONTROL_TIMEOUT_S = 1
CONTROL_ATTEMPTS = 30
# The fields of `struct controls` in `preload.c`.
CONTROLS = ["clock_ahead_ms", "sync_delay_ms", "bad_device", "bad_inode", "bad_offset"]
MISDIRECTED = b"misdirected"

Address = tuple[str, int]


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
    """A network namespace with one address, and the clock and disk faults of the programs that run there."""

    def __init__(self, name: str, address: str, site: str, zone: str, directory: Path) -> None:
        self.name = name
        self.address = address
        self.site = site
        self.zone = zone
        # The times at which its node, if it has one, could not serve the clients on this host.
        self.downtimes: list[Event] = []
        self.controls = directory / f"{name}.controls"
        self.controls.write_bytes(bytes(8 * len(CONTROLS)))
        self.environment = {
            "LD_PRELOAD": str(directory.parent / "preload.so"),
            "TORTURE_CONTROLS": str(self.controls),
        }
        with returning():
            check_call(LIBC.unshare(CLONE_NEWNET))
            self.namespace = current_namespace()
            self.device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", b"wire", IFF_TUN_WITHOUT_HEADER))
            setup = f"link set lo up\naddress add {address}/16 dev wire\nlink set wire up txqueuelen 4096\n"
            subprocess.run(["ip", "-batch", "-"], input=setup, text=True, check=True)

    @contextmanager
    def entered(self) -> Iterator[None]:
        """The sockets and processes that this thread creates meanwhile belong to this host."""
        with returning():
            check_call(LIBC.setns(self.namespace, CLONE_NEWNET))
            yield

    def change_address(self) -> None:
        """Replaces the address under the open sockets. Its last byte stays, since the relay routes by it."""
        prefix, subnet, number = self.address.rsplit(".", 2)
        address = f"{prefix}.{(int(subnet) + 1) % 256}.{number}"
        change = f"address delete {self.address}/16 dev wire\naddress add {address}/16 dev wire\n"
        with self.entered():
            subprocess.run(["ip", "-batch", "-"], input=change, text=True, check=True)
        self.address = address

    def shift_clock(self, ahead_s: float) -> None:
        self.set_control("clock_ahead_ms", round(ahead_s * 1000))

    def delay_syncs(self, delay_s: float) -> None:
        self.set_control("sync_delay_ms", round(delay_s * 1000))

    def break_sector(self, file: Path, offset: int) -> None:
        """Makes the reads of a file's byte fail, until a program overwrites it."""
        self.set_control("bad_offset", offset)
        self.set_control("bad_device", file.stat().st_dev)
        self.set_control("bad_inode", file.stat().st_ino)

    def mend_sector(self) -> None:
        self.set_control("bad_inode", 0)

    def set_control(self, name: str, value: int) -> None:
        with self.controls.open("r+b") as file:
            os.pwrite(file.fileno(), struct.pack("q", value), 8 * CONTROLS.index(name))


@dataclass(eq=False)
class Impairment:
    """Further delay and loss for the packets from one host to another, if `applies` accepts the two."""

    applies: Callable[[Host, Host], bool]
    delay_s: float = 0
    loss: float = 0


class RelayState(ctypes.Structure):
    """`struct network` in `relay.c`."""

    _fields_ = [
        ("is_open", ctypes.c_int32),
        ("devices", ctypes.c_int32 * HOSTS),
        ("delay_ms", ctypes.c_int32 * HOSTS * HOSTS),
        ("loss", ctypes.c_float * HOSTS * HOSTS),
        ("port_masks", ctypes.c_uint16 * HOSTS),
    ]


def deliver(sender: socket.socket, receiver: socket.socket, message: bytes, to: Address) -> Address:
    """Repeats a datagram until it arrives. Returns the source that its receiver sees."""
    receiver.settimeout(CONTROL_TIMEOUT_S)
    for _ in range(CONTROL_ATTEMPTS):
        sender.sendto(message, to)
        with suppress(TimeoutError):
            content, (address, port) = receiver.recvfrom(PACKET_BYTES_MAX)
            assert content != MISDIRECTED, "a host's previous address still reaches it"
            if content == message:
                return address, port
    raise AssertionError(f"the relay delivers no packet to {to}")


@contextmanager
def checked_move(host: Host, witness: Host) -> Iterator[None]:
    """The control for a new port or address: an open socket gets it, and loses the previous one."""
    with host.entered():
        moving = socket.socket(type=socket.SOCK_DGRAM)
    with witness.entered():
        fixed = socket.socket(type=socket.SOCK_DGRAM)
    with moving, fixed:
        fixed.bind((witness.address, 0))
        before = deliver(moving, fixed, b"before", fixed.getsockname())
        yield
        after = deliver(moving, fixed, b"after", fixed.getsockname())
        assert after != before, f"{host.name} still sends from {before}"
        # The relay keeps the order, so this datagram would arrive before the reply.
        fixed.sendto(MISDIRECTED, before)
        deliver(fixed, moving, b"reply", after)


class Network:
    def __init__(self, directory: Path, seed: int) -> None:
        self.directory = directory
        self.wan_delay_s = random.Random(seed).uniform(*WAN_DELAY_S)
        # By the last byte of their addresses.
        self.hosts: dict[int, Host] = {}
        self.impairments: list[Impairment] = []
        self.state = RelayState(is_open=True)
        self.devices = select.epoll()
        self.relay = threading.Thread(target=self.run_relay, args=(seed,), daemon=True)
        self.relay.start()

    def run_relay(self, seed: int) -> None:
        # Busy nodes must not starve the network, which would make them busier still.
        with suppress(PermissionError):
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), RELAY_NICENESS)
        library = ctypes.CDLL(str(self.directory.parent / "relay.so"))
        library.relay(ctypes.byref(self.state), self.devices.fileno(), seed)

    def add_host(self, name: str, site: str, zone: str) -> Host:
        number = len(self.hosts) + 1
        assert number < HOSTS - 1
        host = Host(name, f"10.0.0.{number}", site, zone, self.directory)
        self.hosts[number] = host
        self.update_links()
        self.state.devices[number] = host.device
        self.devices.register(host.device, select.EPOLLIN)
        return host

    @contextmanager
    def impaired(self, impairment: Impairment) -> Iterator[None]:
        self.impairments.append(impairment)
        self.update_links()
        yield
        self.impairments.remove(impairment)
        self.update_links()

    def update_links(self) -> None:
        for (row, source), (column, target) in itertools.product(self.hosts.items(), repeat=2):
            is_local = source.site == target.site
            delay_s = 0 if is_local else self.wan_delay_s
            loss = LAN_LOSS if is_local else WAN_LOSS
            for impairment in self.impairments:
                if impairment.applies(source, target):
                    delay_s += impairment.delay_s
                    loss += impairment.loss
            # The relay adds up to a millisecond.
            self.state.delay_ms[row][column] = round(delay_s * 1000)
            self.state.loss[row][column] = loss

    def change_ports(self, host: Host) -> None:
        """Gives every UDP socket of a host a new public port, like a NAT that has lost its mappings."""
        number = int(host.address.rpartition(".")[2])
        self.state.port_masks[number] = (self.state.port_masks[number] + 1) % PORT_MASKS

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
        self.state.is_open = False
        self.relay.join()
        self.devices.close()
        for host in self.hosts.values():
            os.close(host.device)
            os.close(host.namespace)
