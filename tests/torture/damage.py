"""Damages a file of a data directory. It knows nothing of the files' names or formats."""

import os
import random
import re
from collections.abc import Callable
from pathlib import Path

BLOCK_BYTES = 4096
MEGABYTE = 1 << 20
# A node may lose the writes of its last second to damage without noticing. This adds time for a busy machine.
TAIL_WINDOW_S = 2
# Most damage hits one of the files that were written last, as a failing disk or a power failure does.
NEWEST_SHARE = 0.6
NEWEST_FILES = 2
# Half of the damage lies this close to the end of a file's data.
END_BYTES = [1 << 10, 1 << 12, 1 << 15]
NONZERO = re.compile(rb"[^\0]")

# Damages a file at an offset, and returns a description.
Harm = Callable[[Path, int, random.Random], str]


def overwrite(file: Path, start: int, content: bytes) -> None:
    """Keeps the size of the file."""
    with file.open("r+b") as opened:
        os.pwrite(opened.fileno(), content[: file.stat().st_size - start], start)


def flip_bit(file: Path, offset: int, chance: random.Random) -> str:
    with file.open("rb") as opened:
        byte = os.pread(opened.fileno(), 1, offset)[0]
    overwrite(file, offset, bytes([byte ^ 1 << chance.randrange(8)]))
    return f"a flipped bit at byte {offset}"


def zero_block(file: Path, offset: int, _: random.Random) -> str:
    start = offset - offset % BLOCK_BYTES
    overwrite(file, start, bytes(BLOCK_BYTES))
    return f"a zeroed block at byte {start}"


def zero_megabyte(file: Path, offset: int, _: random.Random) -> str:
    start = offset - offset % MEGABYTE
    overwrite(file, start, bytes(MEGABYTE))
    return f"1 MiB of zeros at byte {start}"


def misdirect_block(file: Path, offset: int, chance: random.Random) -> str:
    """Replaces a block with another one of this file or, if it has none, of a file nearby."""
    start = offset - offset % BLOCK_BYTES
    original = file.read_bytes()[start : start + BLOCK_BYTES]
    neighbours = files_in(file.parent)
    for source in [file, *chance.sample(neighbours, len(neighbours))]:
        content = source.read_bytes()
        origins = range(0, len(content), BLOCK_BYTES)
        for origin in chance.sample(origins, len(origins)):
            block = content[origin : origin + len(original)].ljust(len(original), b"\0")
            if block != original and NONZERO.search(block):
                overwrite(file, start, block)
                return f"the block at byte {origin} of {source.name} misdirected to byte {start}"
    overwrite(file, start, chance.randbytes(BLOCK_BYTES))
    return f"a block of another program misdirected to byte {start}"


def truncate(file: Path, offset: int, _: random.Random) -> str:
    os.truncate(file, offset)
    return f"truncated to {offset} bytes"


def delete(file: Path, _offset: int, _chance: random.Random) -> str:
    file.unlink()
    return "deleted"


def replace_with(older: bytes) -> Harm:
    def replace(file: Path, _offset: int, _chance: random.Random) -> str:
        file.write_bytes(older)
        return f"replaced by an older copy of {len(older)} bytes"

    return replace


def files_in(directory: Path) -> list[Path]:
    return sorted(file for file in directory.rglob("*") if file.is_file())


def has_data(file: Path) -> bool:
    with file.open("rb") as opened:
        return any(NONZERO.search(block) for block in iter(lambda: opened.read(BLOCK_BYTES), b""))


def choose_file(files: list[Path], chance: random.Random) -> Path:
    """Chooses a file that has data."""
    files = list(filter(has_data, files))
    if chance.random() < NEWEST_SHARE:
        files.sort(key=lambda file: (file.stat().st_size > BLOCK_BYTES, file.stat().st_mtime_ns))
        return chance.choice(files[-NEWEST_FILES:])
    # Files whose paths differ only in numbers count as one, so that they do not crowd out the others.
    families: dict[str, list[Path]] = {}
    for file in files:
        families.setdefault(re.sub(r"\d+", "", str(file)), []).append(file)
    return chance.choice(chance.choice(list(families.values())))


def choose_offset(file: Path, chance: random.Random) -> int:
    """Chooses a byte that is not zero, since damage to preallocated space would test nothing."""
    content = file.read_bytes().rstrip(b"\0")
    reach = chance.choice([len(content), chance.choice(END_BYTES)])
    found = NONZERO.search(content, max(0, len(content) - 1 - int(chance.random() * reach)))
    return found.start() if found else 0
