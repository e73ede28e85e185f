"""Damages one node for a cell, and derives from the file's content which keys that may cost."""

import random
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import damage
from damage import BLOCK_BYTES, MEGABYTE
from history import Failure, Key

from cells import NARROW_HARMS, Aim, Cell, Content
from images import FLUSHED, GENERATIONS_SINCE_START, Image, generations_of_values
from testbed import Node
from traffic import LARGE_BYTES, MARK, mark_of

# Damage may cost a key whose mark is this close. That exceeds a large value, and a piece of the log.
REACH_BYTES = 96 << 10
HEADER_BYTES = 20
OLDER_COPIES = 2
HARMS: dict[str, damage.Harm] = {
    "flipped_bit": damage.flip_bit,
    "zeroed_block": damage.zero_block,
    "zeroed_megabyte": damage.zero_megabyte,
    "misdirected_block": damage.misdirect_block,
    "truncation": damage.truncate,
    "absence": damage.delete,
}


class Inapplicable(Exception):
    """The image has nothing that could suffer this damage."""


class Place(NamedTuple):
    file: Path
    offset: int


class Injury(NamedTuple):
    file: Path
    description: str
    # Whether it may cost data, if only ballast, and the keys that it may cost.
    is_costly: bool
    keys: set[Key]
    # Whether it has certainly hit something that the node needs.
    must_be_reported: bool


def newest_mark(key: Key) -> bytes:
    """The mark of the key's value, or for a counter or a deleted key that of its name."""
    return mark_of(key.operations[-1].value or key.name)


def is_large(key: Key) -> bool:
    return key.operations[-1].value.endswith(f"+{LARGE_BYTES}")


def hits_distinct_records(cell: Cell) -> bool:
    """Whether the damage stays within the log records of one key, which differs between the nodes."""
    is_aimed = cell.kind.content is Content.RECORDS and cell.kind.aim is Aim.KEY
    is_within_value = cell.scope == "all_three" and cell.harm in ("zeroed_block", "misdirected_block")
    return is_aimed and (cell.harm == "flipped_bit" or is_within_value)


class Injection:
    def __init__(self, cell: Cell, image: Image, node: Node, chance: random.Random) -> None:
        self.cell = cell
        self.image = image
        self.node = node
        self.chance = chance
        self.files = cell.kind.files(node.data)
        self.generations = generations_of_values(image.keys)
        self.places: defaultdict[bytes, list[Place]] = defaultdict(list)
        if cell.kind.content is not Content.REDUNDANT:
            for file in self.files:
                for found in MARK.finditer(file.read_bytes()):
                    self.places[found[0]].append(Place(file, found.start()))

    def run(self, aimed_at: set[Key]) -> Injury:
        """Aims at a key that is not in the set yet, if the kind of file has keys, and adds it."""
        cell = self.cell
        files = [file for file in self.files if cell.harm == "absence" or damage.has_data(file)]
        if not files:
            raise Inapplicable("the image has no such file with data")
        if cell.harm == "older_copy":
            files = [file for file in files if self.older_copies(file)]
            if not files:
                raise Inapplicable("the file has never changed")
        if cell.kind.aim is not Aim.KEY:
            return self.injure(self.choose_place(files), cell.kind.is_verified and cell.harm != "older_copy")

        key = self.choose_key(files, aimed_at)
        aimed_at.add(key)
        places = self.places[newest_mark(key)]
        place = places[-1]
        if cell.kind.content is Content.TABLES:
            return self.injure(place, must_be_reported=len(places) == 1)
        if hits_distinct_records(cell):
            return self.destroy_records(key, place.file)
        injury = self.injure(place, must_be_reported=False)
        is_gone = not any(file.exists() and newest_mark(key) in file.read_bytes() for file in self.files)
        return injury._replace(must_be_reported=is_gone)

    def choose_place(self, files: list[Path]) -> Place:
        file = self.chance.choice(files)
        if self.cell.kind.aim is Aim.HEADER:
            return Place(file, self.chance.randrange(min(HEADER_BYTES, file.stat().st_size)))
        if self.cell.kind.aim is Aim.METADATA:
            file = min(reversed(files), key=lambda one: len(self.values_in(one)))
        return Place(file, damage.choose_offset(file, self.chance))

    def choose_key(self, files: list[Path], aimed_at: set[Key]) -> Key:
        """Chooses a key whose newest write depends on one of these files."""
        is_table = self.cell.kind.content is Content.TABLES
        keys = []
        for key, generations in self.image.keys.items():
            places = self.places[newest_mark(key)]
            if places and places[-1].file in files and (generations[-1] in FLUSHED) == is_table:
                keys.append(key)
        keys = [key for key in keys if key not in aimed_at]
        if is_table:
            # A second occurrence is garbage or parity, and cannot be told from the one that is read.
            keys = [key for key in keys if len(self.places[newest_mark(key)]) == 1] or keys
        elif hits_distinct_records(self.cell) and self.cell.harm != "flipped_bit":
            # A start packs the earlier records into shared pieces, which may split a value.
            rewritten = max(self.generations.values()) - GENERATIONS_SINCE_START
            keys = [key for key in keys if is_large(key) and self.image.keys[key][-1] > rewritten]
        if not keys:
            raise Failure(f"no key can be found in the files {self.cell.kind.pattern} of {self.node.name}")
        return self.chance.choice(keys)

    def older_copies(self, file: Path) -> list[Path]:
        """The file's earlier states. A file that is written once has those of its predecessors."""
        directories = [directory / self.node.name for directory in self.image.older]
        copies = [directory / file.relative_to(self.node.data) for directory in directories]
        relatives = [one for directory in directories for one in self.cell.kind.files(directory)]
        content = file.read_bytes()
        for candidates in (copies, relatives):
            if different := [one for one in candidates if one.exists() and one.read_bytes() != content]:
                return different[-OLDER_COPIES:]
        return []

    def apply(self, place: Place) -> str:
        file, offset = place
        if self.cell.harm == "read_error":
            # The link keeps a later file from getting the same inode.
            (self.node.disk.root / "bad-sector").hardlink_to(file)
            self.node.host.break_sector(file, offset)
            description = f"a read error at byte {offset}"
        elif self.cell.harm == "older_copy":
            older = self.chance.choice(self.older_copies(file))
            description = damage.replace_with(older.read_bytes())(file, offset, self.chance)
        else:
            description = HARMS[self.cell.harm](file, offset, self.chance)
        return f"{file.relative_to(self.node.data)}: {description}"

    def destroy_records(self, key: Key, file: Path) -> Injury:
        """Damages every copy of a key's newest write in the file, since sled may have written it again."""
        depth = 0 if self.cell.harm == "flipped_bit" else 2 * BLOCK_BYTES
        offsets = [place.offset + depth for place in self.places[newest_mark(key)] if place.file == file]
        descriptions = [self.apply(Place(file, offset)) for offset in offsets]
        description = f"{'; '.join(descriptions)}, in {key.keyspace.name}/{key.name}"
        return Injury(file, description, is_costly=True, keys={key}, must_be_reported=True)

    def injure(self, place: Place, must_be_reported: bool) -> Injury:
        content = self.cell.kind.content
        # Parity restores one block of a volume.
        exceeds_parity = content is Content.TABLES and self.cell.harm not in NARROW_HARMS
        is_costly = content is Content.RECORDS or exceeds_parity
        keys = self.keys_at_risk(place) if is_costly else set()
        return Injury(place.file, self.apply(place), is_costly, keys, must_be_reported)

    def extent(self, place: Place) -> range:
        """The bytes that the damage will cover."""
        size = place.file.stat().st_size
        if self.cell.harm in ("absence", "older_copy"):
            return range(size)
        if self.cell.harm == "truncation":
            return range(place.offset, size)
        length = BLOCK_BYTES if self.cell.harm in NARROW_HARMS else MEGABYTE
        start = place.offset - place.offset % length
        return range(start, start + length)

    def values_in(self, file: Path) -> list[bytes]:
        return [mark for mark in self.generations if any(place.file == file for place in self.places[mark])]

    def keys_at_risk(self, place: Place) -> set[Key]:
        extent = self.extent(place)
        reach = range(extent.start - REACH_BYTES, extent.stop + REACH_BYTES)

        def is_near(mark: bytes) -> bool:
            return any(file == place.file and offset in reach for file, offset in self.places[mark])

        if self.cell.kind.content is Content.RECORDS:
            unflushed = [
                key for key, generations in self.image.keys.items() if generations[-1] not in FLUSHED
            ]
            return {key for key in unflushed if is_near(mark_of(key.name)) or is_near(newest_mark(key))}

        # A small value that was written once is in one block. The entries of other keys cannot be located, so
        # any of them may be hit that was flushed together with a value in this volume.
        in_volume = {self.generations[mark] for mark in self.values_in(place.file)} or FLUSHED
        keys = set()
        for key, generations in self.image.keys.items():
            mark = newest_mark(key)
            is_located = (
                len(generations) == 1 and key.kind == "value" and not is_large(key) and self.places[mark]
            )
            is_at_risk = is_near(mark) if is_located else not in_volume.isdisjoint(generations)
            if is_at_risk:
                keys.add(key)
        return keys
