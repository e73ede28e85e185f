"""The faults. Each is a task that injects itself, waits, and ends; any of them may overlap."""

import shutil
import tempfile
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple

import certificates
import damage
from cluster import TICK_S, Task
from history import Event, Failure, now, say
from machine import Machine, fail_power, metric_in
from network import Host, Impairment, checked_move
from scene import OUTAGE_S, Scene
from victims import Victim, is_volume

# Longer than two replacements and removals in a row, and than the retention of tombstones.
LONG_OUTAGE_S = (50, 75)
# After a cut of this length, a client's connection counts as failed. A key that holds 1 MiB of unconfirmed
# replies drops them once it has not heard from their receivers for almost a minute.
CONNECTION_FAILS_AFTER_S = 45
# Longer than the time for which a key remembers the results of ordinary writes.
MAJORITY_OUTAGE_S = (11, 25)
BATTERY_S = [0, 3, 6, 10]
BOOT_S = (0, 1)
SLOW_BOOT_S = (10, 20)
CLOCK_ERRORS_S = [0.3, 0.9, 3, 30, 1200]
LINK_DELAY_S = (0.05, 0.9)
LINK_LOSSES = [0, 0, 0.05, 0.3]
SYNC_DELAYS_S = [0.05, 0.2, 3]
BELOW_RESERVE_BYTES = 100 << 20
# A start that has met a full disk may take this long to fail. The fault's event includes this time.
FAILING_START_S = 2
# A node notices a changed file within 4 s. It may not renew meanwhile, so short certificates limit the time.
BAD_FILE_S = (6, 12)
# Longer than the admission of a new node.
AFTER_LEAVE_S = (12, 20)
REBOOT_GATE_S = 20
MAINTENANCE_S = (10, 30)
MOVES = (1, 4)
MOVE_INTERVAL_S = (0, 4)


def kill(scene: Scene) -> Task:
    machine = scene.machine()
    seconds = scene.duration()
    with scene.event(f"{machine.name} for {seconds} s"):
        machine.kill(seconds)
        yield seconds


def restart(scene: Scene) -> Task:
    machine = scene.machine()
    seconds = scene.duration()
    with scene.event(f"{machine.name} for {seconds} s"):
        machine.stop(seconds)
        yield seconds


def pause(scene: Scene) -> Task:
    machine = scene.machine()
    seconds = scene.duration()
    with scene.event(f"{machine.name} for {seconds} s"):
        machine.pause(seconds)
        yield seconds


def majority_outage(scene: Scene) -> Task:
    """One member keeps running, while the others are frozen or killed."""
    machines = scene.majority()
    seconds = scene.duration(MAJORITY_OUTAGE_S)
    is_frozen = scene.chance.random() < 0.5
    names = ", ".join(machine.name for machine in machines)
    with scene.event(f"{names} {'frozen' if is_frozen else 'killed'} for {seconds} s"):
        for machine in machines:
            if is_frozen:
                machine.pause(seconds)
            else:
                machine.kill(seconds)
        yield seconds


def lose_power(scene: Scene, scopes: list[str], is_damaging: bool) -> Task:
    """The machines of an area lose their power. One may have a weaker battery, and one is slow to boot."""
    centre = scene.member()
    name, contains = scene.area(centre.host, scopes)
    machines = [machine for machine in scene.cluster.machines if contains(machine.host)]
    others = [machine for machine in machines if machine is not centre]
    weak = scene.chance.choice(others or machines)
    slow = scene.chance.choice(others or machines)
    lead_s = scene.chance.choice(BATTERY_S) if others else 0
    seconds = scene.duration(SLOW_BOOT_S)
    details = f"{name}; {slow.name} boots after {seconds} s"
    with scene.event(details + (f", and {weak.name} fails {lead_s} s earlier" if lead_s else "")):
        if lead_s:
            fail_power([weak])
            weak.boot_at = now() + lead_s + damage.TAIL_WINDOW_S + 1
            yield lead_s
        victims = [Victim(machine, scene.chance) for machine in scene.cluster.members if is_damaging]
        if victims:
            yield damage.TAIL_WINDOW_S
        for victim in victims:
            victim.end_observation()
        machines = [machine for machine in machines if not machine.is_terminated]
        fail_power(machines)
        flip_bits(scene, [victim for victim in victims if victim.machine in machines])
        for machine in machines:
            machine.boot_at = now() + (seconds if machine is slow else scene.duration(BOOT_S))
        yield seconds


def power_failure(scene: Scene) -> Task:
    return lose_power(scene, ["host", "zone", "site", "all"], is_damaging=False)


def cut_link(scene: Scene) -> Task:
    first, second = (machine.host for machine in scene.chance.sample(scene.cluster.machines, 2))
    is_one_way = scene.chance.random() < 0.3
    links = [(first, second)] if is_one_way else [(first, second), (second, first)]
    details = f"from {first.name} to {second.name}" + ("" if is_one_way else " and back")
    seconds = scene.duration(LONG_OUTAGE_S if scene.chance.random() < 0.1 else OUTAGE_S)
    yield from scene.impair(details, Impairment(lambda *link: link in links, loss=1), seconds)


def cut_area(scene: Scene, scopes: list[str], bounds: tuple[float, float]) -> Task:
    """Cuts an area off, together with its clients."""
    name, contains = scene.area(scene.machine().host, scopes)
    impairment = Impairment(lambda source, target: contains(source) != contains(target), loss=1)
    seconds = scene.duration(bounds)
    if seconds > CONNECTION_FAILS_AFTER_S:
        failure = Event("long cut", name, now() + CONNECTION_FAILS_AFTER_S, now() + seconds)
        hosts = [*scene.cluster.applications, *(machine.host for machine in scene.cluster.machines)]
        for host in filter(contains, hosts):
            host.downtimes.append(failure)
    yield from scene.impair(name, impairment, seconds)


def cut(scene: Scene) -> Task:
    return cut_area(scene, ["host", "zone", "site"], OUTAGE_S)


def long_cut(scene: Scene) -> Task:
    return cut_area(scene, ["zone", "site"], LONG_OUTAGE_S)


def slow_link(scene: Scene) -> Task:
    """Congests the link of an area or of a client's host, in one direction or both."""
    is_client = scene.chance.random() < 0.5
    around = scene.chance.choice(scene.cluster.applications) if is_client else scene.machine().host
    name, contains = scene.area(around, ["host"] if is_client else ["host", "zone", "site"])
    direction = scene.chance.choice(["to", "from", "to and from"])

    def applies(source: Host, target: Host) -> bool:
        crosses = contains(source) != contains(target)
        return crosses and ("to" if contains(target) else "from") in direction.split()

    impairment = Impairment(applies, scene.chance.uniform(*LINK_DELAY_S), scene.chance.choice(LINK_LOSSES))
    details = f"{impairment.delay_s:.2f} s and {impairment.loss:.0%} loss {direction} {name}"
    yield from scene.impair(details, impairment, scene.duration())


def move_clients(scene: Scene, move: Callable[[Host], None]) -> Task:
    """The SDK clients of a host get new addresses, up to several times, and are not told."""
    host = scene.chance.choice(scene.cluster.applications)
    moves = scene.chance.randint(*MOVES)
    with scene.event(f"{host.name}, {moves} in a row"):
        for _ in range(moves):
            with checked_move(host, scene.cluster.office):
                move(host)
            yield scene.duration(MOVE_INTERVAL_S)


def new_client_port(scene: Scene) -> Task:
    return move_clients(scene, scene.cluster.network.change_ports)


def new_client_address(scene: Scene) -> Task:
    return move_clients(scene, Host.change_address)


def shift_clock(scene: Scene, host: Host) -> Task:
    error_s = scene.chance.choice(CLOCK_ERRORS_S) * scene.chance.choice([-1, 1])
    seconds = scene.duration()
    with scene.event(f"{host.name} by {error_s:+} s for {seconds} s"):
        host.shift_clock(error_s)
        yield seconds
        host.shift_clock(0)


def wrong_clock(scene: Scene) -> Task:
    is_client = scene.chance.random() < 0.25
    return shift_clock(
        scene, scene.chance.choice(scene.cluster.applications) if is_client else scene.machine().host
    )


def slow_disk(scene: Scene) -> Task:
    machine = scene.machine()
    delay_s = scene.chance.choice(SYNC_DELAYS_S)
    seconds = scene.duration()
    with scene.event(f"{machine.name}, {delay_s} s for each sync, for {seconds} s"):
        machine.host.delay_syncs(delay_s)
        machine.note_stall(seconds + delay_s)
        yield seconds
        machine.host.delay_syncs(0)


def fill_disks(
    scene: Scene, machines: list[Machine], free_bytes: int, seconds: float, extension: Iterable[float] = ()
) -> Task:
    names = ", ".join(machine.name for machine in machines)
    with scene.event(f"{names}, {free_bytes >> 20} MiB free, for {seconds} s"):
        for machine in machines:
            machine.disk.fill(free_bytes)
            machine.is_disk_full = machine.is_disk_full or free_bytes == 0
        yield seconds
        yield from extension
        for machine in machines:
            if not machine.is_terminated:
                machine.disk.free()
        yield FAILING_START_S
        for machine in machines:
            machine.is_disk_full = machine.is_disk_full and machine.disk.filler.exists()


def nearly_full_disk(scene: Scene) -> Task:
    return fill_disks(scene, [scene.machine()], BELOW_RESERVE_BYTES, scene.duration())


def nearly_full_majority(scene: Scene, extension: Iterable[float] = ()) -> Task:
    machines = scene.majority()
    return fill_disks(scene, machines, BELOW_RESERVE_BYTES, scene.duration(MAJORITY_OUTAGE_S), extension)


def full_disk(scene: Scene) -> Task:
    return fill_disks(scene, [scene.machine()], 0, scene.duration())


def note_damage(scene: Scene, machine: Machine, description: str) -> None:
    machine.disk.sync()
    with scene.event(f"{machine.name}, {description}"):
        machine.note(description)


def flip_bits(scene: Scene, victims: list[Victim]) -> None:
    """Flips a bit on each of these stopped machines. No key loses more than one copy."""
    damaged_keys: set[bytes] = set()
    for victim in victims:
        note_damage(scene, victim.machine, victim.flip_bit(damaged_keys))


def damage_machine(scene: Scene, machine: Machine, harm: damage.Harm, file: Path | None = None) -> Task:
    """Kills a node, and damages any part of a file before it starts again."""
    # The node is cut off first, so that the damage destroys no write that it has only just acknowledged.
    victim = Victim(machine, scene.chance)
    isolation = Impairment(lambda *link: machine.host in link, loss=1)
    seconds = scene.duration()
    with scene.event(f"{machine.name} is cut off, and then killed for {seconds} s"):
        with scene.cluster.network.impaired(isolation):
            yield damage.TAIL_WINDOW_S
            victim.end_observation()
            machine.kill(seconds)
        if not machine.is_terminated:
            note_damage(scene, machine, victim.harm(harm, file))
        yield seconds


def bit_rot(scene: Scene) -> Task:
    harms = [damage.flip_bit, damage.zero_block, damage.zero_megabyte, damage.misdirect_block]
    return damage_machine(scene, scene.member(), scene.chance.choice(harms))


def lost_file(scene: Scene) -> Task:
    return damage_machine(scene, scene.member(), scene.chance.choice([damage.truncate, damage.delete]))


def older_file(scene: Scene) -> Task:
    """One file loses the writes of several seconds."""
    machine = scene.member()
    try:
        # A volume is written only once.
        files = [file for file in damage.files_in(machine.data) if not is_volume(file)]
        file = damage.choose_file(files, scene.chance)
        older = file.read_bytes()
    except FileNotFoundError:
        # The running node has just deleted a file.
        return
    yield scene.duration()
    yield from damage_machine(scene, machine, damage.replace_with(older), file)


def bit_rot_everywhere(scene: Scene) -> Task:
    victims = [Victim(machine, scene.chance) for machine in scene.cluster.members]
    yield damage.TAIL_WINDOW_S
    victims = [victim for victim in victims if not victim.machine.is_terminated]
    seconds = scene.duration()
    with scene.event(f"all members killed for {seconds} s"):
        for victim in victims:
            victim.end_observation()
            victim.machine.kill(seconds)
        flip_bits(scene, victims)
        yield seconds


def damaging_power_failure(scene: Scene) -> Task:
    """All machines lose their power, which flips a bit on each member."""
    return lose_power(scene, ["all"], is_damaging=True)


def lost_disk(scene: Scene) -> Task:
    machine = scene.member()
    seconds = scene.duration()
    with scene.event(f"{machine.name} starts with an empty disk after {seconds} s"):
        machine.kill(seconds)
        shutil.rmtree(machine.data)
        machine.disk.sync()
        yield seconds


def lost_machine(scene: Scene) -> Task:
    """A machine ends without its hook. The cluster must replace and remove its member."""
    machine = scene.member()
    seconds = scene.duration()
    with scene.event(f"{machine.name}; its successor is launched after {seconds} s"):
        scene.cluster.terminate(machine)
        yield seconds
        scene.cluster.launch_beside(machine)


def replace_member(scene: Scene, has_launch_hook: bool) -> Task:
    """A new machine joins, and then an old one leaves."""
    old = scene.member()
    new = scene.cluster.launch_beside(old)
    with scene.event(f"{new.name} joins, and then {old.name} leaves"):
        if has_launch_hook:
            yield from scene.cluster.launch_hook(new)
        while not new.has_joined and not new.is_terminated:
            yield TICK_S
        # A machine that was lost meanwhile has a successor of its own, so the new one is surplus.
        yield from scene.cluster.retire(new if old.is_terminated else old)


def join_and_leave(scene: Scene) -> Task:
    return replace_member(scene, has_launch_hook=False)


def instance_refresh(scene: Scene) -> Task:
    return replace_member(scene, has_launch_hook=True)


def early_leave(scene: Scene) -> Task:
    """A new machine runs its termination hook around the time of its admission, and ends only later."""
    new = scene.cluster.launch_beside(scene.member())
    # It gets no clients, and no successor if it is removed.
    new.is_leaving = True
    seconds = scene.duration()
    with scene.event(f"{new.name} is launched, and leaves after {seconds} s"):
        yield seconds
        yield from scene.cluster.termination_hook(new)
        if scene.chance.random() < 0.5:
            new.kill(0)
        yield scene.duration(AFTER_LEAVE_S)
        # A former member may be ready after a restart, until it learns of its removal again.
        if new.is_running and new.has_withdrawn() and new.page("/ready").status == 200:
            raise Failure(f"{new.name} has joined after `anser leave` succeeded")
        yield from scene.cluster.shut_down(new)


def gated_reboot(scene: Scene) -> Task:
    """A machine reboots as soon as it is safe to stop. Other faults, or the layout, may never permit that."""
    machine = scene.member()
    seconds = scene.duration()
    if (yield from scene.cluster.hook(machine, "health", "--safe-to-stop", within_s=REBOOT_GATE_S)):
        with scene.event(f"{machine.name} for {seconds} s"):
            machine.stop(seconds)
            yield seconds
    else:
        say(f"{scene.name}: {machine.name} was not safe to stop")


def maintenance(scene: Scene) -> Task:
    """Automatic replacement and removal pause. The cluster heals only if they resume afterwards."""
    seconds = scene.chance.randint(*MAINTENANCE_S)
    is_ended_early = scene.chance.random() < 0.5
    window_s = 2 * seconds if is_ended_early else seconds
    with scene.event(f"for {seconds} s of a window of {window_s} s"):
        yield from scene.cluster.insist(f"cluster maintenance --for {window_s}s")
        yield seconds
        if is_ended_early:
            yield from scene.cluster.insist("cluster maintenance --off")


def bad_certificate(scene: Scene) -> Task:
    """A running node gets an unusable certificate, key or CA file, and must keep its certificate."""
    machine = scene.member()
    flaw = scene.chance.choice(certificates.FLAWS)
    seconds = scene.duration(BAD_FILE_S)
    if machine.bad_file:
        return
    with tempfile.TemporaryDirectory(dir=scene.cluster.directory) as directory:
        content = flaw.content(certificates.Workshop(scene.cluster, machine, Path(directory)))
    if not machine.spoil_file(flaw.file, content):
        return
    with scene.event(f"{flaw.file} of {machine.name} {flaw.description} for {seconds} s"):
        yield seconds
        if machine.is_running:
            metrics = machine.page("/metrics")
            expires_at_s = metric_in(metrics, "anser_certificate_expiry_seconds", absent=0)
            if certificates.is_bad_expiry(expires_at_s):
                raise Failure(f"{machine.name} has adopted a certificate that {flaw.description}")
            # The report is not required: the node may have been frozen, or have renewed or restarted.
            if metric_in(metrics, "anser_certificate_rejected", absent=0):
                say(f"{scene.name}: {machine.name} has refused the file")
        machine.restore_file()


def forced_renewal(scene: Scene) -> Task:
    with scene.event("all members"):
        yield from scene.cluster.insist("cluster renew-certificates")


def wrong_issuer_clock(scene: Scene) -> Task:
    return shift_clock(scene, scene.cluster.office)


class Fault(NamedTuple):
    inject: Callable[[Scene], Task]
    weight: int
    # A storm has at most one fault of each group. The manual promises to survive one loss of data at a time.
    group: str = ""


FAULTS = {
    "kill": Fault(kill, 4),
    "restart": Fault(restart, 1),
    "pause": Fault(pause, 2),
    "majority_outage": Fault(majority_outage, 1, "majority"),
    "power_failure": Fault(power_failure, 2),
    "cut_link": Fault(cut_link, 2),
    "cut": Fault(cut, 3),
    "long_cut": Fault(long_cut, 1, "long"),
    "slow_link": Fault(slow_link, 3),
    "new_client_port": Fault(new_client_port, 2),
    "new_client_address": Fault(new_client_address, 2),
    "wrong_clock": Fault(wrong_clock, 2),
    "slow_disk": Fault(slow_disk, 1),
    "nearly_full_disk": Fault(nearly_full_disk, 1),
    "nearly_full_majority": Fault(nearly_full_majority, 1, "disks"),
    "full_disk": Fault(full_disk, 1),
    "bit_rot": Fault(bit_rot, 2, "loss"),
    "lost_disk": Fault(lost_disk, 1, "loss"),
    "lost_machine": Fault(lost_machine, 1, "loss"),
    "join_and_leave": Fault(join_and_leave, 1, "members"),
    "damaging_power_failure": Fault(damaging_power_failure, 2, "loss"),
    "bit_rot_everywhere": Fault(bit_rot_everywhere, 1, "loss"),
    "lost_file": Fault(lost_file, 1, "loss"),
    "older_file": Fault(older_file, 1, "loss"),
    "early_leave": Fault(early_leave, 1, "members"),
    "wrong_issuer_clock": Fault(wrong_issuer_clock, 1),
    "bad_certificate": Fault(bad_certificate, 3),
    "forced_renewal": Fault(forced_renewal, 1, "renewal"),
    "instance_refresh": Fault(instance_refresh, 1, "members"),
    "gated_reboot": Fault(gated_reboot, 1, "reboot"),
    "maintenance": Fault(maintenance, 1, "maintenance"),
}
