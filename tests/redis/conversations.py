"""Fixed sequences of commands that the grammar cannot generate. Each runs alone, as a block and as a script.

A conversation starts without its keys, which are `c:1` to `c:3`. `@` stands for the selected database.
After `?`, only the shape of a reply is compared.
"""

import shlex
from collections.abc import Iterator

import boundaries
from resp import Connection, Observation, Reply

KEYS = ["c:1", "c:2", "c:3"]
GREATEST = 2**64 - 1
FILL = "EVAL \"for i = 1, 250 do redis.call('XADD', KEYS[1], i, 'f', i) end\" 1 c:1"
LIST = "EVAL \"local names = redis.call('KEYS', ARGV[1]) table.sort(names) return names\" 0"
SCAN = """EVAL "local names, cursor = {}, '0'
    redis.call('DEL', 'c:1') redis.call('SADD', 'c:3', 'new')
    repeat
        local page = redis.call('SCAN', cursor, unpack(ARGV))
        for _, name in ipairs(page[2]) do names[#names + 1] = name end
        cursor = page[1]
    until cursor == '0'
    table.sort(names) return names" 0"""
ANY_MODE = [
    "SET c:1 a; SELECT @; GET c:1",
    "GET ''; EXISTS ''; TYPE ''; TTL ''; HGETALL ''; LRANGE '' 0 -1; SCARD ''; PFCOUNT ''; DEL ''",
    "SET c:1 a; MGET '' c:1; EXISTS c:1 ''; UNLINK '' c:1",
    "MEMORY USAGE c:1; SET c:1 a; ? MEMORY USAGE c:1; HSET c:2 f v; ? MEMORY USAGE c:2 SAMPLES 0",
    "SET c:1 a; MEMORY USAGE c:1 SAMPLES; MEMORY USAGE c:1 SAMPLES x; MEMORY USAGE c:1 SAMPLES -1",
    "CLIENT NO-EVICT on; CLIENT NO-EVICT OFF; CLIENT NO-TOUCH ON; CLIENT NO-TOUCH off",
    "CLIENT NO-EVICT maybe; CLIENT NO-TOUCH maybe",
    "SET c:1 a; ? WAITAOF 0 0 0; WAITAOF 0 0 -1; WAITAOF 0 0 x; WAITAOF x 0 0",
    "SET c:1 text; PFADD c:1 a; PFCOUNT c:1; PFCOUNT c:2 c:1; PFMERGE c:2 c:1; PFMERGE c:1; EXISTS c:2",
    "RPUSH c:1 a; PFADD c:1 a; PFCOUNT c:1; PFMERGE c:2 c:1; PFADD c:3 a; LLEN c:3; INCR c:3",
    "PFADD c:1 a; TYPE c:1; GETRANGE c:1 0 3; ? APPEND c:1 damage; PFCOUNT c:1",
]
LINEARIZABLE = [
    "SET c:1 a; COPY c:1 c:2 DB @; COPY c:1 c:2 DB @; COPY c:1 c:2 REPLACE DB @; GET c:2",
    "SET c:1 a; COPY c:1 c:1 DB @; COPY c:1 c:2 DB x; COPY c:1 c:2 DB",
    "KEYS c:*; SET c:1 a; KEYS c:*; RENAME c:1 c:2; KEYS c:?; DEL c:2; KEYS c:*",
    f"MSET c:1 a c:2 b; {LIST} c:*; {LIST} c:[2-3]; {LIST} none",
    f"MSET c:1 a c:2 b; {SCAN} MATCH c:*; {SCAN} MATCH c:* COUNT 1; {SCAN} MATCH c:* TYPE set",
    "? XADD c:1 * f 1; ? XADD c:1 * f 2 f 3; ? XRANGE c:1 - +; XADD c:1 1 f v; ? MEMORY USAGE c:1",
    f"XADD c:1 {2**62}-{GREATEST - 1} f v; XADD c:1 * f v; XADD c:1 {2**62}-* f v; XADD c:1 * f v",
    f"XADD c:1 {GREATEST}-{GREATEST} f v; XADD c:1 * f v; XRANGE c:1 ({GREATEST}-{GREATEST} +",
    "XADD c:1 0-0 f v; EXISTS c:1; XADD c:1 0-* f v; XRANGE c:1 - (0-0; XDEL c:1 0-1; TYPE c:1",
    "XADD c:1 1 f v; XLEN ''; XRANGE '' - +; XREAD STREAMS '' c:1 0 0",
    f"{FILL}; XTRIM c:1 MAXLEN ~ 200; XTRIM c:1 MAXLEN ~ 120; XTRIM c:1 MINID ~ 220; XLEN c:1",
    f"{FILL}; XADD c:1 MAXLEN ~ 0 LIMIT 100 251 f v; XLEN c:1; XTRIM c:1 MAXLEN 0 LIMIT 1",
]


def shape(reply: Reply) -> Reply:
    return reply if reply.is_error else Reply(reply.kind, items=tuple(map(shape, reply.items)))


def forms(commands: list[list[str]], is_linearizable: bool) -> list[str]:
    names = {command[0] for command in commands}
    # An available keyspace has no atomic step across keys, and a transaction no command on all keys.
    has_block = is_linearizable and "KEYS" not in names
    has_script = is_linearizable and "EVAL" not in names
    return ["alone", *["block"] * has_block, *["script"] * has_script]


def replies(server: Connection, commands: list[list[str]], form: str) -> list[Reply]:
    server.require("DEL", *KEYS)
    if form == "alone":
        return [server.call(*command) for command in commands]
    if form == "block":
        reply = server.pipeline([["MULTI"], *commands, ["EXEC"]])[-1]
    else:
        reply = server.call(*boundaries.as_script(commands, KEYS[0]))
    return list(reply.items) if len(reply.items) == len(commands) else [reply] * len(commands)


def compare(
    anser: Connection, redis: Connection, database: int, is_linearizable: bool
) -> Iterator[Observation]:
    for text in ANY_MODE + LINEARIZABLE * is_linearizable:
        lines = text.replace("@", str(database)).split("; ")
        commands = [shlex.split(line.removeprefix("?")) for line in lines]
        for form in forms(commands, is_linearizable):
            both = [replies(server, commands, form) for server in (anser, redis)]
            for line, command, ours, theirs in zip(lines, commands, *both, strict=True):
                if line.startswith("?"):
                    ours, theirs = shape(ours), shape(theirs)
                yield [*command, f"({form})"], ours, theirs
    for server in (anser, redis):
        server.require("DEL", *KEYS)
