"""Generates scripts that return every kind of Lua value, to compare their types in RESP2 and RESP3."""

import random

# `{}` stands for a nested value. A map or set has one element, since Lua's order of several is undefined.
TABLES = ["{{{}, {}}}", "{{map = {{key = {}}}}}", "{{map = {{[1.5] = {}}}}}", "{{{}, nil, {}}}"]
VALUES = """
    true; false; nil; 7; -2.9; 'text'; ''; {}; type; cjson.null
    {double = 1.5}; {double = 0 / 0}; {double = -1 / 0}; {double = 1e300}; {double = '1'}
    {big_number = '12345678901234567890'}; {big_number = '1\\r\\n2'}; {big_number = 12}
    {verbatim_string = {format = 'txt', string = 'a\\r\\nb'}}
    {verbatim_string = {format = 'md', string = ''}}
    {verbatim_string = {format = 'markdown', string = 'x'}}; {verbatim_string = {string = 'x'}}
    {set = {member = true}}; {set = {[true] = false}}; {set = {}}; {map = {}}; {double = 1, map = {}}
    {ok = 'FINE'}; {ok = 1}; {err = 'CODE text'}; {err = 'a\\r\\nb', ok = 'c'}
    redis.call('GET', KEYS[1]); redis.call('MGET', KEYS[1], KEYS[1]); redis.call('HGETALL', KEYS[1])
    redis.call('SMEMBERS', KEYS[1]); redis.call('ZSCORE', KEYS[1], 'a'); redis.call('LPOP', KEYS[1], 1)
    redis.call('PING'); redis.pcall('GET'); redis.call('TYPE', KEYS[1])
"""
DEPTH_MAX = 3


def value(source: random.Random, depth: int) -> str:
    if depth < DEPTH_MAX and source.random() < 0.4:
        return source.choice(TABLES).format(value(source, depth + 1), value(source, depth + 1))
    return source.choice(VALUES.strip().replace("\n", ";").split(";")).strip()


def command(source: random.Random) -> list[str]:
    """An `EVAL` on a key that is always absent."""
    return ["EVAL", f"redis.setresp({source.choice([2, 3])}) return {value(source, 0)}", "1", "absent"]
