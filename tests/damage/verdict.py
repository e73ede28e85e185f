"""Runs one cell of the matrix: copies an image, damages it, and judges what the nodes make of it."""

import json
import math
import random
import time
import traceback
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from history import Failure, Key, now
from machine import fail_power

from cells import SCOPES, SPARE_SEGMENT, Aim, Cell, Content
from images import Image, copy_directory
from injection import Inapplicable, Injection, Injury, hits_distinct_records
from testbed import Node, Testbed, testbed
from traffic import STALENESS, Write, read_all, read_once, update_of, write_all

SCRUB_SETTING = "ANSER_LIMITS_SCRUB"
SCRUB_S = 2
# One in this many undamaged keys is written before the second start.
UPDATE_STRIDE = 10
REFUSED_START = 2


class Verdict(NamedTuple):
    # "ok", "skipped" or "FAILED".
    result: str
    details: str
    seconds: float


class CellRun:
    def __init__(self, bed: Testbed, cell: Cell, image: Image) -> None:
        self.bed = bed
        self.cell = cell
        self.image = image
        self.first = bed.nodes[0]
        self.keys = list(image.keys)
        self.injuries: dict[Node, Injury] = {}
        # The keys that were refused, and that an operator may give up.
        self.lost: list[Key] = []
        self.has_accepted_loss = False
        self.remarks: list[str] = []

    def run(self, chance: random.Random) -> str:
        self.inject(chance)
        steps = [self.start, self.read_damaged, self.heal, self.resume, self.start_again, self.finish]
        for step in steps:
            try:
                step()
                self.bed.check_nodes()
            except Failure as failure:
                injuries = [f"{node.name}, {injury.description}" for node, injury in self.injuries.items()]
                raise Failure("\n".join([f"{step.__name__}: {failure}", *injuries])) from failure
        return ", ".join(self.remarks) or "no effect"

    def inject(self, chance: random.Random) -> None:
        cell = self.cell
        aimed_at: set[Key] = set()
        for node in self.bed.nodes:
            copy_directory(self.image.directory / node.name, node.data)
            if len(self.injuries) < SCOPES[cell.scope].damaged_nodes:
                self.injuries[node] = Injection(cell, self.image, node, chance).run(aimed_at)
                node.note(self.injuries[node].description)
                node.disk.sync()
                # A start must find a missing or short volume without scrubbing.
                if cell.kind.content is Content.TABLES and cell.harm not in ("absence", "truncation"):
                    node.settings[SCRUB_SETTING] = f"{SCRUB_S}s"

    def is_majority(self, nodes: int) -> bool:
        return 2 * nodes > len(self.bed.nodes)

    def may_need_operator(self) -> bool:
        """Whether most copies of some data may be damaged."""
        if len(self.bed.nodes) > 1 and hits_distinct_records(self.cell):
            return False
        return self.is_majority(sum(injury.is_costly for injury in self.injuries.values()))

    def start(self) -> None:
        self.bed.launch()
        if self.cell.harm == "read_error" and self.cell.kind.content is Content.RECORDS:
            self.end_read_errors()
        self.bed.wait_until("all nodes serve", lambda: all(node.serves() for node in self.bed.nodes))

    def end_read_errors(self) -> None:
        """A read error may be transient, so a node must refuse to start instead of giving up a record."""
        for node, injury in self.injuries.items():
            if node.status_after_opening() == REFUSED_START:
                node.forget_process()
                node.host.mend_sector()
                node.start()
                self.remarks.append(f"{node.name} refused to start")
            self.injuries[node] = injury._replace(is_costly=False, keys=set())

    def read_damaged(self) -> None:
        """No answer is wrong, and only a key with damage in most of its copies may be refused."""
        injuries = self.injuries.values()
        exposed = [key for key in self.keys if self.is_majority(sum(key in one.keys for one in injuries))]
        # All replicas were equal. A quorum would hide the wrong answer of one, and repair it.
        read_all(self.bed, [key for key in self.keys if key not in exposed], "one")
        self.lost = list(read_once(self.first, exposed, "one"))

    def heal(self) -> None:
        """The nodes report the damage and repair it. An operator helps only where no repair can."""
        due = [node for node, injury in self.injuries.items() if injury.must_be_reported]
        self.bed.wait_until("the damage is reported", lambda: all(any(node.findings()) for node in due))
        if SCRUB_SETTING in self.first.settings and len(due) < len(self.injuries):
            # Nothing signals the end of a pass that finds no damage.
            time.sleep(2 * SCRUB_S)
        self.bed.wait_until("no hole, damaged volume or unreadable key remains", self.advance_healing)
        for node in self.bed.nodes:
            findings = node.findings()
            injury = self.injuries.get(node)
            if findings.holes and not (injury and injury.is_costly):
                raise Failure(f"{node.name} has opened {findings.holes:.0f} holes, but has lost no data")
            if any(findings):
                self.remarks.append(f"{node.name} reported it with {findings.holes:.0f} holes")

    def advance_healing(self) -> bool:
        if not self.bed.is_healed():
            if self.may_need_operator():
                report = json.loads(self.bed.operate("cluster accept-loss --yes --json"))
                self.has_accepted_loss |= report["accepted"]
            return False
        if any(self.keeps_damaged_volume(node) and any(node.findings()) for node in self.injuries):
            return False
        return not read_once(self.first, self.lost, excused=STALENESS if self.has_accepted_loss else ())

    def keeps_damaged_volume(self, node: Node) -> bool:
        return self.cell.kind.content is Content.TABLES and self.injuries[node].file.parent.exists()

    def resume(self) -> None:
        """The cluster takes writes. After a loss it gives a backup, and the lost keys can be used again."""
        renewed = []
        if self.has_accepted_loss:
            self.remarks.append(f"accepted the loss of {len(self.lost)} of {len(self.keys)} keys")
            self.keys = [key for key in self.keys if key not in self.lost]
            read_all(self.bed, self.keys)
            self.bed.operate("backup backup.anser")
            # The histories of the lost keys begin anew. A counter needs a known value for that.
            renewed = [replace(key, operations=[]) for key in self.lost]
            deleted = [key for number, key in enumerate(renewed) if key.kind == "counter" or number % 2]
            write_all(self.first, [Write(key, "delete") for key in deleted])
        write_all(self.first, [update_of(key) for key in renewed + self.keys[::UPDATE_STRIDE]])
        self.keys += renewed

    def start_again(self) -> None:
        """The repairs are complete and durable, so a start after a power failure finds nothing."""
        # Damage in a part of a volume that nothing has read yet may still come to light.
        repaired = [node for node in self.injuries if not self.keeps_damaged_volume(node)]
        if self.cell.kind == SPARE_SEGMENT:
            # The first start has made it a segment, which only this start reads.
            repaired = []
        fail_power(list(self.injuries))
        for node in self.injuries:
            node.settings.pop(SCRUB_SETTING, None)
        self.bed.launch()
        self.bed.wait_until("all nodes are ready, and have no hole", self.bed.is_healed)
        read_all(self.bed, self.keys)
        for node in repaired:
            if node.findings().files:
                raise Failure(f"{node.name} has found a damaged file again")

    def finish(self) -> None:
        """A node that has lost data has it again itself. After an accepted loss, every key is writable."""
        peers = self.bed.nodes[1:]
        if peers and self.cell.kind.aim is Aim.KEY and self.injuries[self.first].is_costly:
            # The node may have missed the latest writes through its power failure.
            self.bed.operate("repair")
            for peer in peers:
                peer.kill(math.inf)
            # Nothing else makes one replica of three answer for a linearizable key.
            self.bed.operate(f"cluster accept-loss --yes --without {' '.join(peer.name for peer in peers)}")
            read_all(self.bed, self.keys)
        if self.has_accepted_loss:
            write_all(self.first, [update_of(key) for key in self.keys])
            read_all(self.bed, self.keys)


def judge(work: Path, cell: Cell, image: Image, seed: int) -> Verdict:
    """Adds to the histories of the image's keys, so each call needs its own copy of them."""
    started = now()
    name = "-".join(cell.names)
    try:
        with testbed(work, name, [cell.commit_log] * SCOPES[cell.scope].nodes) as bed:
            try:
                details = CellRun(bed, cell, image).run(random.Random(f"{name} {seed}"))
            except Inapplicable as reason:
                return Verdict("skipped", str(reason), now() - started)
        return Verdict("ok", details, now() - started)
    except Exception as error:
        evidence = str(error) if isinstance(error, Failure) else f"{error!r}\n{traceback.format_exc()}"
        (work.with_name(name) / "failure.txt").write_text(f"{evidence}\n")
        return Verdict("FAILED", evidence.splitlines()[0], now() - started)
