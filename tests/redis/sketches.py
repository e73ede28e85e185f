"""Compares the registers and counts of HyperLogLog sketches, and moves sketches between the servers."""

import random
from collections.abc import Iterator

from resp import Connection, Observation, Reply

HEADER_BYTES = 16
REGISTERS = 16_384
# Redis changes to the dense encoding at about 1,700 elements.
SIZES = [0, 1, 100, 1500, 2000, 20_000, 100_000]
BATCH = 1000
# The hash reads eight bytes at a time, and treats the rest apart.
ELEMENT_BYTES = (0, 40)
OWN, FOREIGN, UNION = KEYS = ("visitors:own", "visitors:foreign", "visitors:union")


def registers(reply: Reply) -> Reply:
    """Replaces a sketch of either encoding with one byte per register. Other replies stay."""
    body = reply.text[HEADER_BYTES:]
    values = bytearray()
    if reply.text.startswith(b"HYLL\0"):
        for at in range(0, len(body), 3):
            word = int.from_bytes(body[at : at + 3], "little")
            values.extend(word >> shift & 63 for shift in (0, 6, 12, 18))
    elif reply.text.startswith(b"HYLL\1"):
        codes = iter(body)
        for code in codes:
            if code & 0x80:
                values.extend([(code >> 2 & 31) + 1] * ((code & 3) + 1))
            elif code & 0x40:
                values.extend(bytes(((code & 63) << 8 | next(codes)) + 1))
            else:
                values.extend(bytes(code + 1))
    return Reply("registers", bytes(values)) if len(values) == REGISTERS else reply


def compare(anser: Connection, redis: Connection, source: random.Random) -> Iterator[Observation]:
    def both(*command: str) -> Observation:
        return list(command), registers(anser.call(*command)), registers(redis.require(*command))

    def add(key: str, count: int) -> Iterator[Observation]:
        for start in range(0, count, BATCH):
            lengths = [source.randint(*ELEMENT_BYTES) for _ in range(min(BATCH, count - start))]
            yield both("PFADD", key, *[source.randbytes(length).decode("latin-1") for length in lengths])
            yield both("PFCOUNT", key)

    for size in SIZES:
        yield both("DEL", OWN)
        yield both("PFADD", OWN)
        yield from add(OWN, size)
        # Each server continues with the other's bytes, including their cached count.
        anser.require("SET", FOREIGN, redis.require("GET", OWN).text)
        redis.require("SET", FOREIGN, anser.require("GET", OWN).text)
        yield both("PFCOUNT", FOREIGN)
        yield from add(FOREIGN, 50)
        yield both("PFCOUNT", *KEYS)
        yield both("PFMERGE", UNION, OWN, FOREIGN)
        for key in KEYS:
            yield both("GET", key)
            yield both("PFCOUNT", key)
    yield both("DEL", *KEYS)
