"""Keeps damage within what a cluster must survive without an operator.

Damage to the commit log may silently destroy the writes of a node's last second. A node is therefore observed
for longer than that before it stops, and its log is damaged only if it has run undisturbed meanwhile.
"""

import random
import re
from contextlib import suppress
from pathlib import Path

import damage
from history import now
from machine import Machine

LOG = "store/log/db"
# A log record has its key verbatim. These workloads write one key at a time.
WORKLOADS = (b"values", b"redis_strings", b"counters", b"collections", b"queues")
KEY_PATTERNS = [re.compile(name + rb"-\d+") for name in WORKLOADS]
RECENT_RECORDS = 40
RECORD_BITS_MAX = 3
LOG_SHARE = 0.7


def is_volume(file: Path) -> bool:
    return file.match("volumes/*/*")


class Victim:
    """A machine that is about to be damaged. Its observation begins now."""

    def __init__(self, machine: Machine, chance: random.Random) -> None:
        self.machine = machine
        self.chance = random.Random(chance.random())
        self.log = machine.data / LOG
        self.since = now()
        self.process = machine.process
        self.is_steady = self.is_undisturbed()
        self.old_records = self.records()

    def is_undisturbed(self) -> bool:
        machine = self.machine
        is_serving = machine.is_running and machine.has_served and machine.process is self.process
        return is_serving and machine.stalled_until < self.since and not machine.is_disk_full

    def end_observation(self) -> None:
        """Call this just before the node stops."""
        self.is_steady = self.is_steady and self.is_undisturbed()

    def records(self) -> set[tuple[int, bytes]]:
        """The offsets and names of the keys in the log."""
        content = b""
        with suppress(FileNotFoundError):
            content = self.log.read_bytes()
        return {(key.start(), key[0]) for pattern in KEY_PATTERNS for key in pattern.finditer(content)}

    def flip_bit(self, damaged_keys: set[bytes]) -> str:
        """Damages a redundant file, or a log record of a key that is not in the set yet."""
        records = sorted(one for one in self.old_records & self.records() if one[1] not in damaged_keys)
        if not self.is_steady or not records or self.chance.random() > LOG_SHARE:
            return self.flip_redundant_bit()
        offset, key = self.chance.choice(records[-RECENT_RECORDS:])
        damaged_keys.add(key)
        # A node can correct one bit of a record by itself. For more, it needs the other replicas.
        offsets = range(offset, offset + self.chance.randint(1, RECORD_BITS_MAX))
        flips = [damage.flip_bit(self.log, one, self.chance) for one in offsets]
        return f"{LOG}: {', '.join(flips)}, in a record of {key.decode()}"

    def flip_redundant_bit(self) -> str:
        """Every file but the log has a second copy, parity, or no data."""
        files = [file for file in damage.files_in(self.machine.data) if file != self.log]
        return self.apply(damage.flip_bit, damage.choose_file(files, self.chance))

    def harm(self, harm: damage.Harm, file: Path | None) -> str:
        """Damages this file, or any. The node must have acknowledged nothing during its observation."""
        if not self.is_steady or (file and not file.exists()):
            return self.flip_redundant_bit()
        files = damage.files_in(self.machine.data)
        if harm is damage.zero_megabyte:
            # In a volume, this loss could stay unnoticed until a later storm destroys a second copy.
            files = [one for one in files if not is_volume(one)]
        return self.apply(harm, file or damage.choose_file(files, self.chance))

    def apply(self, harm: damage.Harm, file: Path) -> str:
        description = harm(file, damage.choose_offset(file, self.chance), self.chance)
        return f"{file.relative_to(self.machine.data)}: {description}"
