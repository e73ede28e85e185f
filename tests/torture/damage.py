"""Damages a file of a data directory. It knows nothing of the files' names or formats."""

import os
import random
from collections.abc import Callable
from pathlib import Path

BLOCK_BYTES = 4096
# Most damage hits the file that was written last, as a failing disk or a power failure does.
NEWEST_SHARE = 0.6
# Damage to that file lies this close to the end of its data.
TAIL_BYTES = [1 << 10, 1 << 12, 1 << 15]

Harm = Callable[[Path, int, random.Random], str]


def flip_bit(file: Path, offset: int, chance: random.Random) -> str:
    with file.open("r+b") as opened:
        byte = os.pread(opened.fileno(), 1, offset)[0]
        os.pwrite(opened.fileno(), bytes([byte ^ 1 << chance.randrange(8)]), offset)
    return f"a flipped bit at byte {offset}"


def zero_block(file: Path, offset: int, _: random.Random) -> str:
    start = offset - offset % BLOCK_BYTES
    with file.open("r+b") as opened:
        os.pwrite(opened.fileno(), bytes(min(BLOCK_BYTES, file.stat().st_size - start)), start)
    return f"a zeroed block at byte {start}"


def truncate(file: Path, offset: int, _: random.Random) -> str:
    os.truncate(file, offset)
    return f"truncated to {offset} bytes"


def delete(file: Path, _offset: int, _chance: random.Random) -> str:
    file.unlink()
    return "deleted"


def damage(files: list[Path], harm: Harm, chance: random.Random) -> tuple[Path, str]:
    """Damages one of the files durably. Returns it, and a description of the damage."""
    # Some files are preallocated, and damage to their unused end would test nothing.
    lengths = {file: len(file.read_bytes().rstrip(b"\0")) for file in files}
    files = [file for file in files if lengths[file]]
    if chance.random() < NEWEST_SHARE:
        file = max(files, key=lambda one: (lengths[one] > BLOCK_BYTES, one.stat().st_mtime_ns))
        offset = chance.randrange(max(0, lengths[file] - chance.choice(TAIL_BYTES)), lengths[file])
    else:
        file = chance.choice(files)
        offset = chance.randrange(lengths[file])
    description = harm(file, offset, chance)
    synced = os.open(file if file.exists() else file.parent, os.O_RDONLY)
    os.fsync(synced)
    os.close(synced)
    return file, f"{description} of {lengths[file]}"
