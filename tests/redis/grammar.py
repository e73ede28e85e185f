"""Generates random Redis commands, valid and invalid, on a few keys.

In a template, `<name>` is a random argument, `[a b]` is optional, `{a b}` is repeated one to three times, and
`a|b` is a choice.
"""

import random
import re
import time
from collections import Counter

TEMPLATES = {
    "string": """
        GET <key>; SET <key> <value>; SET <key> <value> [NX|XX] [GET] [EX|PX <ttl>] [KEEPTTL]
        SET <key> <value> EXAT <seconds>; SET <key> <value> PXAT <ms>; SETEX|PSETEX <key> <ttl> <value>
        SETNX|GETSET|APPEND <key> <value>; GETDEL|STRLEN <key>; GETEX <key> [PERSIST]; GETEX <key> EX|PX <ttl>
        GETEX <key> PXAT <ms>; GETRANGE|SUBSTR <key> <index> <index>; SETRANGE <key> <index> <value>
        GETBIT <key> <offset>; SETBIT <key> <offset> 0|1|1|2; BITCOUNT <key> [<index> <index> BYTE|BIT]
        BITCOUNT <key> <index> <index>; BITPOS <key> 0|1 [<index>] [<index>]; MGET {<key>}
        BITFIELD <key> {OVERFLOW WRAP|SAT|FAIL SET|INCRBY <width> <position> <integer>}
        BITFIELD|BITFIELD_RO <key> {GET <width> <position>} [INCRBY <width> <position> <integer>]
        BITPOS <key> 0|1 <index> <index> BYTE|BIT; MSET {<key> <value>}""",
    "counter": """
        INCR|DECR <key>; INCRBY|DECRBY <key> <integer>; INCRBYFLOAT <key> <decimal>; GET <key>
        SET <key> <integer> [KEEPTTL]; INCR <key>; APPEND <key> 0|7; GETDEL|STRLEN <key>""",
    "hash": """
        HSET|HMSET <key> {<name> <value>}; HSET <key> {<name> <integer>}; HSETNX <key> <name> <value>
        HDEL|HMGET <key> {<name>}; HINCRBY <key> <name> <integer>; HINCRBYFLOAT <key> <name> <decimal>
        HGET|HEXISTS|HSTRLEN <key> <name>; HGETALL|HKEYS|HVALS|HLEN <key>; HSCAN <key> 0 [MATCH <pattern>]
        HRANDFIELD <key> [<index>]; HRANDFIELD <key> <index> WITHVALUES""",
    "set": """
        SADD <key> {<name>}; SADD <key> {<name> <name>}; SREM|SMISMEMBER <key> {<name>}; SMEMBERS|SCARD <key>
        SISMEMBER <key> <name>; SSCAN <key> 0 [MATCH <pattern>]; SRANDMEMBER|SPOP <key> [<index>]
        SINTER|SUNION|SDIFF {<key>}; SINTERCARD 2 <key> <key> [LIMIT <count>]""",
    "sorted": """
        ZADD <key> {<score> <name>}; ZADD <key> {<score> <name> <score> <name>}; ZINCRBY <key> <score> <name>
        ZADD <key> [NX|XX] [GT|LT] [CH] {<score> <name>}; ZADD <key> [NX|XX] [GT|LT] INCR <score> <name>
        ZREM|ZMSCORE <key> {<name>}; ZSCORE <key> <name>; ZCARD <key>; ZRANK|ZREVRANK <key> <name> [WITHSCORE]
        ZCOUNT|ZCOUNT|ZREMRANGEBYSCORE <key> <bound> <bound>; ZREMRANGEBYRANK <key> <index> <index>
        ZRANGE <key> <index> <index> [REV] [WITHSCORES]; ZREVRANGE <key> <index> <index> [WITHSCORES]
        ZRANGE <key> <bound> <bound> BYSCORE [REV] [LIMIT <index> <index>] [WITHSCORES]
        ZRANGEBYSCORE|ZREVRANGEBYSCORE <key> <bound> <bound> [WITHSCORES] [LIMIT <index> <index>]
        ZSCAN <key> 0 [MATCH <pattern>]; ZRANDMEMBER <key> [<index>]; ZRANDMEMBER <key> <index> WITHSCORES
        ZPOPMIN|ZPOPMAX <key> [<count>]; ZMPOP 2 <key> <key> MIN|MAX [COUNT <count>]
        ZINTER|ZUNION 2 <key> <key> [WEIGHTS <count> <decimal>] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]
        ZDIFF 2 <key> <key> [WITHSCORES]; ZINTERCARD 2 <key> <key> [LIMIT <count>]""",
    # Redis defines ranges of names only for members that all have one score.
    "lexical": """
        ZADD <key> {0 <name> 0 <name>}; ZLEXCOUNT|ZLEXCOUNT|ZREMRANGEBYLEX <key> <edge> <edge>
        ZRANGEBYLEX|ZREVRANGEBYLEX <key> <edge> <edge> [LIMIT <index> <index>]
        ZRANGE <key> <edge> <edge> BYLEX [REV] [LIMIT <index> <index>]""",
    "list": """
        LPUSH|RPUSH <key> {<name>}; LPUSH|RPUSH <key> {<name> <name>}; LPUSHX|RPUSHX <key> {<name>}
        LINSERT <key> BEFORE|AFTER <name> <name>; LSET|LREM <key> <index> <name>; LLEN <key>
        LRANGE|LRANGE|LTRIM <key> <index> <index>; LRANGE <key> 0 -1; LINDEX <key> <index>
        LPOS <key> <name> [RANK <index>] [COUNT <count>] [MAXLEN <count>]; LPOP|RPOP <key> [<count>]
        LMPOP 2 <key> <key> LEFT|RIGHT [COUNT <count>]""",
    # Commands on strings would show the encoding, so a sketch gets only these.
    "sketch": """
        PFADD <key> {<value> <ms>}; PFADD <key> {<name>}; PFADD|PFCOUNT|PFMERGE <key>; PFCOUNT {<key>}
        PFMERGE <key> {<key>}""",
    "stream": """
        XADD <key> <next> {<value> <value>}; XADD <key> <next> f <value>; XADD <key> <next> f <value> f 2
        XADD <key> [NOMKSTREAM] MAXLEN [=] 5|20|200 <next> f v; XADD <key> [MINID <id>] <id> f v [odd]
        XLEN <key>; XDEL <key> {<id>}; XTRIM <key> MAXLEN [=] 0|5|20|200; XTRIM <key> MINID [=] <id>
        XRANGE <key> -|<end> +|<end> [COUNT <count>]; XREVRANGE <key> +|<end> -|<end> [COUNT <count>]
        XREAD [COUNT <count>] [BLOCK 1] STREAMS <key> $|<id>|<id>; XREAD STREAMS <key> <peer> <id> 0|$|>
        XSETID <key> <id> [ENTRIESADDED 3|500] [MAXDELETEDID <id>]
        XGROUP CREATE <key> <group> 0|$|<id> [MKSTREAM] [ENTRIESREAD <count>]
        XGROUP SETID <key> <group> 0|$|<id> [ENTRIESREAD <count>]; XGROUP DESTROY <key> g|h|h|none
        XGROUP CREATECONSUMER|DELCONSUMER <key> <group> ada|bob; XGROUP CREATE <key> g 0 MKSTREAM
        XREADGROUP GROUP <group> ada|bob [COUNT <count>] STREAMS <key> >
        XREADGROUP GROUP <group> ada|bob [COUNT <count>] [BLOCK 1] [NOACK] STREAMS <key> >|>|0|<id>|$
        XREADGROUP GROUP <group> ada|bob [COUNT <count>] STREAMS <key> <peer> >|0 >
        XACK <key> <group> {<id>}; XPENDING <key> <group>
        XPENDING <key> <group> [IDLE <idle>] -|<end> +|<end> 10|<count> [ada|bob]
        XCLAIM <key> <group> ada|bob <idle> {<id>} [IDLE 2000000000] [RETRYCOUNT <count>] [FORCE] [JUSTID]
        XCLAIM <key> <group> ada|bob <idle> {<id>} [TIME 1000|<ms>] [LASTID <id>]
        XAUTOCLAIM <key> <group> ada|bob <idle> -|<end> [COUNT <count>] [JUSTID]
        XINFO STREAM|GROUPS <key>; XINFO STREAM <key> FULL [COUNT <count>]; XINFO CONSUMERS <key> <group>""",
    "any": """
        DEL|UNLINK <key> [<key>]; EXISTS|TOUCH {<key>}; TYPE|PERSIST <key>; TTL|PTTL <key>
        EXPIRETIME|PEXPIRETIME <key>; EXPIRE|PEXPIRE <key> <ttl> [NX|XX] [GT|LT]
        EXPIREAT <key> <seconds> [NX|XX|GT|LT]; PEXPIREAT <key> <ms> [NX|XX|GT|LT]""",
    "slow": """
        BLPOP|BRPOP|BZPOPMIN|BZPOPMAX {<key>} 0.01; BLMPOP 0.01 1 <key> LEFT|RIGHT [COUNT <count>]
        BZMPOP 0.01 1 <key> MIN|MAX [COUNT <count>]; KEYS *|s*|?ash:[0-1]; DBSIZE; FUNCTION LIST|FLUSH""",
}
# The commands that only a linearizable keyspace has. An <other> key sometimes has another type.
TRANSACTIONAL = {
    "string": "MSETNX {<key> <value>}",
    "set": "SMOVE <key> <other> <name>; SINTERSTORE|SUNIONSTORE|SDIFFSTORE <key> {<other>}",
    "sorted": """ZINTERSTORE|ZUNIONSTORE <key> 2 <key> <other> [WEIGHTS <count> <count>] [AGGREGATE MIN|MAX]
        ZDIFFSTORE <key> 2 <key> <other> [WITHSCORES]; ZRANGESTORE <key> <other> <index> <index> [REV]
        ZRANGESTORE <key> <key> <bound> <bound> BYSCORE [REV] [LIMIT <index> <index>]""",
    "list": "LMOVE <key> <other> LEFT|RIGHT LEFT|RIGHT; RPOPLPUSH <other> <key>",
    "any": "RENAME|RENAMENX <key> <key>; COPY <key> <key> [REPLACE]",
    "slow": "BLMOVE <key> <key> LEFT|RIGHT LEFT|RIGHT 0.01; BRPOPLPUSH <key> <key> 0.01",
}
TYPES = ["string", "counter", "hash", "set", "sorted", "lexical", "list", "sketch", "stream"]
# Their keys and commands are not mixed with those of other types.
UNMIXED = ["lexical", "sketch"]
KEYS_PER_TYPE = 3
KEYS = [f"{kind}:{number}" for kind in TYPES for number in range(KEYS_PER_TYPE)]
INTEGERS = "0 1 -1 2 7 -12 100 4000000000 9223372036854775807 -9223372036854775808".split()
# Exact in binary and in decimal, so that sums of moderate size agree.
DECIMALS = "0 1 -1 0.5 -0.25 3.125 1e2 -2.5e1 +4 .5".split()
SCORES = "0 1 1 2 3 -1 1.5 0.1 -0.7 1e-7 3.3e10 1e17 1e300 inf -inf".split()
NAMES = ["a", "b", "c", "d", "e", "f", "g", "ab", "", "10", "9", "a b", "\r\n", "\0é"]
INVALID = ["", "x", "1.5", "-1", "0", " 1", "nan", "99999999999999999999", "NX", "(", "01"]
# With this padding, one or two edits cause a flush of a paged collection.
LONG_NAMES = [name + "." * 9000 * (index % 2) for index, name in enumerate(NAMES)]
# Together they are too large for a script to copy.
FILLERS = [f"{'abcdefg'[number % 7]}{number:0500}" for number in range(140)]
FILL_STREAM = "for i = 2, #ARGV do redis.pcall('XADD', KEYS[1], 'MAXLEN', 300, ARGV[1], 'f', ARGV[i]) end"
# Replies that cannot be compared inside a transaction or a pipeline, or commands that a transaction refuses.
ALONE = "SPOP SRANDMEMBER HRANDFIELD ZRANDMEMBER INCRBYFLOAT HINCRBYFLOAT LMPOP ZMPOP".split()


def avoid_wrong_saturation(words: list[str]) -> None:
    """Redis saturates -2^63 to the maximum of a narrower signed field, so it is no reference for that."""
    for at in range(len(words)):
        match words[at : at + 5]:
            case ["SAT", "SET", width, _, "-9223372036854775808"] if width[0] == "i" and width != "i64":
                words[at + 4] = str(-(2**62))


class Grammar:
    """A reproducible source of commands."""

    def __init__(self, seed: int, has_transactions: bool, is_paged: bool = False) -> None:
        self.random = random.Random(seed)
        self.templates = {kind: re.split(r"[;\n]", text.strip()) for kind, text in TEMPLATES.items()}
        self.has_transactions = has_transactions
        self.is_paged = is_paged
        if has_transactions:
            for kind, text in TRANSACTIONAL.items():
                self.templates[kind] += re.split(r"[;\n]", text)
        self.start_s = int(time.time())
        self.types = [kind for kind in TYPES if has_transactions or kind != "stream"]
        self.keys = [key for key in KEYS if key.split(":")[0] in self.types]
        # The time in the latest entry ID of each key.
        self.clocks: Counter[str | None] = Counter()

    def command(self, key: str | None = None) -> list[str]:
        """A command on `key`, or on random keys."""
        chance = self.random.random
        owner = key.split(":")[0] if key else self.random.choice(self.types)
        # The commands of groups need a long history to have any effect.
        if not key and "stream" in self.types and chance() < 0.2:
            owner = "stream"
        kind = "any" if chance() < 0.1 else owner
        if chance() < 0.04 and owner not in UNMIXED:
            kind = self.random.choice([other for other in self.types if other not in UNMIXED])
        if chance() < 0.002 and not key:
            kind = "slow"
        template = self.random.choice(self.templates[kind])
        is_large_stream = kind == "stream" and self.is_paged
        if is_large_stream and ("XREADGROUP" in template or "XAUTOCLAIM" in template):
            # Anser cuts these replies at 32 KiB.
            template = template.replace("[COUNT <count>]", "COUNT 1|3|40")
        if kind == "stream":
            # The IDs depend on the key, so it is chosen first.
            template = template.replace("<peer>", self.word("<key>", owner, key))
            key = self.word("<key>", owner, key)
        template = re.sub(r" \[([^]]*)\]", lambda m: " " + m[1] if chance() < 0.4 else "", template)
        template = re.sub(r"\{(.*?)\}", lambda m: " ".join([m[1]] * self.random.randint(1, 3)), template)
        words = [self.word(word, owner, key) for word in template.split()]
        if words[0] == "BITFIELD":
            avoid_wrong_saturation(words)
        if chance() < 0.03 and kind not in ("slow", "lexical") and not is_large_stream:
            self.corrupt(words)
        if self.is_paged and "SCAN" in words[0]:
            words += ["COUNT", "1000"]
        return words

    def filling(self, key: str) -> list[str]:
        """A command that takes a collection past the threshold of paging."""
        kind = key.split(":")[0]
        if kind in ("sorted", "lexical"):
            scores = SCORES if kind == "sorted" else ["0"]
            return ["ZADD", key, *[word for name in FILLERS for word in (self.random.choice(scores), name)]]
        if kind == "stream":
            self.clocks[key] += 1
            return ["EVAL", FILL_STREAM, "1", key, f"{self.clocks[key]}-*", *FILLERS]
        name = {"hash": "HSET", "set": "SADD", "list": "RPUSH"}.get(kind)
        return [name, key, *FILLERS] if name else ["TYPE", key]

    def corrupt(self, words: list[str]) -> None:
        """Drops or replaces an argument. Keys, cursors and the units of expiry times stay as they are."""
        if "SCAN" in words[0] or any(word in ("EX", "PX", "PXAT", "EXAT") for word in words):
            return
        at = self.random.randrange(len(words))
        if at == len(words) - 1 and at > 0 and self.random.random() < 0.5:
            words.pop()
        elif at > 0 and words[at] not in KEYS:
            words[at] = self.random.choice(INVALID)

    def word(self, template: str, owner: str, key: str | None) -> str:
        choice, between = self.random.choice, self.random.randint
        # An expiry time is past or far away, so that no key expires between the two servers' replies.
        at_s = 1 if between(0, 9) == 0 else self.start_s + between(10**5, 10**8)
        match template := choice(template.split("|")):
            case "<key>":
                return key or f"{owner}:{between(0, KEYS_PER_TYPE - 1)}"
            case "<other>":
                is_foreign = between(0, 9) == 0
                return self.word("<key>", choice(["string", "set", "list"]) if is_foreign else owner, key)
            case "<value>":
                return choice([*NAMES, *INTEGERS, "some longer text"])
            case "<name>" if self.is_paged:
                return choice(choice([LONG_NAMES, LONG_NAMES, FILLERS]))
            case "<index>" if self.is_paged and between(0, 1) == 0:
                return str(between(-len(FILLERS), len(FILLERS)))
            case "<width>":
                return choice("u1 i1 u4 i5 u8 i16 u32 u63 i64 u64".split())
            case "<position>":
                return choice([str(between(0, 80)), f"#{between(0, 3)}"])
            case "<name>":
                return choice(NAMES)
            case "<integer>":
                return choice(INTEGERS) if between(0, 4) == 0 else str(between(-9, 9))
            case "<decimal>":
                return choice(DECIMALS)
            case "<score>":
                return choice(SCORES)
            case "<bound>":
                return choice(["", "("]) + choice([*SCORES, "-inf", "+inf"])
            case "<edge>":
                return choice(["-", "+", "[" + choice(NAMES), "(" + choice(NAMES)])
            case "<index>":
                return str(between(-7, 7))
            case "<count>":
                return str(between(0, 3))
            case "<offset>":
                return str(between(0, 70))
            case "<pattern>":
                return choice(["*", "a*", "?", "[a-c]", "[^a]*", "\\a"])
            case "<ttl>":
                return str(between(-1, 0) if between(0, 9) == 0 else between(10**8, 10**10))
            case "<seconds>":
                return str(at_s)
            case "<ms>":
                return str(at_s * 1000 + between(0, 999))
        return self.stream_word(template, key)

    def stream_word(self, template: str, key: str | None) -> str:
        choice = self.random.choice
        match template:
            case "<next>":
                self.clocks[key] += choice([0, 1, 1])
                return f"{self.clocks[key]}{choice(['', '-1', '-*', '-*', '-*'])}"
            case "<id>":
                time_ms = max(0, self.clocks[key] - self.random.randint(0, 5))
                return f"{time_ms}{choice(['', '-0', '-0', '-1', '-70'])}"
            case "<end>":
                return choice(["", "("]) + self.stream_word("<id>", key)
            case "<group>":
                return choice("gggh")
            case "<idle>":
                # Only a claim with `IDLE` or `TIME` makes an entry this old.
                return choice(["0", "0", "1000000000"])
        return template
