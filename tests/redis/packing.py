"""Generates scripts that pack values with `cmsgpack` or `struct`, and unpack the bytes again."""

import random

# Both sides of each boundary between two encodings.
INTEGERS = [
    f"{sign}2^{bits} - {less}"
    for sign in ("", "-")
    for bits in (0, 5, 7, 8, 15, 16, 31, 32, 52)
    for less in (0, 1)
]
FLOATS = "0.5 -0.1 1e-40 3.4e38 1e300 2^63 -2^63 2^64 1/0 -1/0".split()
STRINGS = ["'a\\0\\255'", *[f"('x'):rep({length})" for length in (0, 1, 31, 32, 255, 256, 65535, 65536)]]
OTHERS = ["true", "false", "nil", "{}", "type", "cycle()", *[f"array({n})" for n in (15, 16, 300)]]
# `@` stands for a nested value. A map has one element, since Lua's order of several is undefined.
TABLES = ["{@}", "{true, 'a', @}", "{key = @}", "{[2] = @}", "{[1.5] = @}", "{[0] = @}"]
DEPTH_MAX = 3
# The options of a format, and the arguments that each takes.
OPTIONS = {
    "b B h H i I l L T i1 I2 i3 I4 I7 i8": INTEGERS,
    "f d": FLOATS,
    "s c c2": ["'ab'", "'text'", "12"],
    "Bc0 I2c0 Lc0": ["4, 'text'", "0, ''", "3, 'a\\0b'"],
    "< > = x ! !2 !4": [""],
}
# Numbers return as text, since a reply would drop their fractions. Of an error, only the failure returns.
PRELUDE = """
local function array(length) local t = {} for i = 1, length do t[i] = i end return t end
local function cycle() local t = {} t[1] = t return t end
local function show(ok, ...)
    if not ok then return 'failed' end
    local shown = {}
    for i = 1, select('#', ...) do
        local value = select(i, ...)
        shown[i] = type(value) == 'number' and ('%.17g'):format(value) or cmsgpack.pack(value)
    end
    return shown
end
"""


def value(source: random.Random, depth: int = 0) -> str:
    if depth < DEPTH_MAX and source.random() < 0.4:
        return source.choice(TABLES).replace("@", value(source, depth + 1))
    return source.choice(source.choice([INTEGERS, FLOATS, STRINGS, OTHERS]))


def message_pack(source: random.Random) -> tuple[str, list[str]]:
    values = ", ".join(value(source) for _ in range(source.randint(1, 3)))
    reads = ["unpack, bytes", "unpack, bytes:sub(1, -2)", "unpack_one, bytes", "unpack_limit, bytes, 2, 0"]
    return f"cmsgpack.pack, {values}", [f"cmsgpack.{read}" for read in reads]


def structure(source: random.Random) -> tuple[str, list[str]]:
    groups = source.choices(list(OPTIONS), k=source.randint(1, 5))
    layout = repr("".join(source.choice(group.split()) for group in groups))
    arguments = filter(None, [layout, *[source.choice(OPTIONS[group]) for group in groups]])
    inputs = ["bytes", "bytes:sub(1, -2)", "'12345678' .. bytes, 9"]
    reads = [f"struct.size, {layout}", *[f"struct.unpack, {layout}, {data}" for data in inputs]]
    return f"struct.pack, {', '.join(arguments)}", reads


def command(source: random.Random) -> list[str]:
    pack, reads = source.choice([message_pack, structure])(source)
    shown = ", ".join(f"show(pcall({read}))" for read in reads)
    script = f"{PRELUDE} local ok, bytes = pcall({pack}) return ok and {{bytes, {shown}}}"
    # The leading comment identifies the case in a report, which shortens the script.
    return ["EVAL", f"-- {pack}{script}", "0"]
