#!/usr/bin/env python3
"""Sends the same random commands to Anser and to Redis 7.2, and compares the replies.

One of three nodes at a time is killed with SIGKILL between two commands, and restarts while the commands
continue. The connection changes its node and its protocol version at each kill. Replies must be identical,
including error texts, with these exemptions:

- the order of unordered replies, random choices and remaining TTLs;
- the rounding of decimal sums, increments of hexadecimal numbers and a script's result of 2^63, which are
  documented and counted;
- of streams: IDs from the clock, exact idle and delivery times, and the size of Redis' radix tree. No command
  reaches a limit on a reply's size, and trims with `~` meet only full nodes of that tree;
- of sketches: the encoding and the cached count. Registers and counts must be equal;
- the numbers of `MEMORY USAGE` and `WAITAOF`, and the pages of `SCAN` in a script;
- of `cmsgpack` and `struct`: the texts of errors, and the order of a map's keys.

The mode `paged` uses a linearizable keyspace, and keeps its collections large enough to be paged.

The other modes also run the cases of `boundaries.py`, which cross the gateway's limits, and those of
`conversations.py`, `sketches.py` and `blocking.py` in both protocols. All modes compare the types of scripts'
results, and packed bytes. Only linearizable keyspaces have streams.

It needs Redis 7.2, such as conda-forge's `redis-server=7.2`.
"""

import math
import sys
import time
from collections import Counter
from functools import partial

import blocking
import boundaries
import conversations
import packing
import results
import servers
import sketches
import streams
import subscriptions
from grammar import ALONE, KEYS, Grammar
from resp import Connection, Reply

UNORDERED = {"SMEMBERS", "SINTER", "SUNION", "SDIFF", "HKEYS", "HVALS", "KEYS", "SSCAN"}
UNORDERED_PAIRS = {"HGETALL", "HSCAN", "ZSCAN"}
# The command that lists all candidates of a random choice.
CANDIDATES = {
    "SPOP": ["SMEMBERS"],
    "SRANDMEMBER": ["SMEMBERS"],
    "HRANDFIELD": ["HGETALL"],
    "ZRANDMEMBER": ["ZRANGE", "0", "-1", "WITHSCORES"],
}
# The tolerance of times that depend on when a server ran a command.
SLACK = {"TTL": 5, "EXPIRETIME": 5, "PTTL": 5000, "PEXPIRETIME": 5000}
WHOLE_VALUE = {
    b"none": ["GET"],
    b"string": ["GET"],
    b"stream": ["XRANGE", "-", "+"],
    b"hash": ["HGETALL"],
    b"set": ["SMEMBERS"],
    b"zset": ["ZRANGE", "0", "-1", "WITHSCORES"],
    b"list": ["LRANGE", "0", "-1"],
}
SCRIPT = "return {redis.pcall(unpack(ARGV)), redis.call('TYPE', KEYS[1]), redis.call('EXISTS', KEYS[1])}"
GREATEST, LEAST = Reply(":", b"%d" % (2**63 - 1)), Reply(":", b"%d" % -(2**63))
MISMATCHES_MAX = 25
PUBSUB_COMMANDS_PER_KILL = 200
RESULTS_PER_KILL = 200
MODES = {**servers.DATABASES, "paged": servers.DATABASES["linearizable"]}
SHOWN_LENGTH_MAX = 600


def grouped(reply: Reply, size: int) -> list[tuple[Reply, ...]]:
    leaves = reply.leaves()
    return [tuple(leaves[at : at + size]) for at in range(0, len(leaves), size)]


def is_same(name: str, ours: Reply, theirs: Reply) -> bool:
    if ours == theirs or ours.kind != theirs.kind or len(ours.items) != len(theirs.items):
        return ours == theirs
    if name in ("XINFO", "XPENDING"):
        return streams.masked(ours) == streams.masked(theirs)
    if name == "GET":
        return sketches.registers(ours) == sketches.registers(theirs)
    if name in SLACK and ours.kind == ":":
        mine, other = int(ours.text), int(theirs.text)
        return min(mine, other) > 0 and abs(mine - other) <= SLACK[name]
    if name.endswith("SCAN") and ours.items:
        if ours.items[0] != theirs.items[0]:
            return False
        ours, theirs = ours.items[1], theirs.items[1]
    size = 2 if name in UNORDERED_PAIRS else 1
    is_unordered = name in UNORDERED | UNORDERED_PAIRS
    return is_unordered and sorted(grouped(ours, size)) == sorted(grouped(theirs, size))


class Comparison:
    """A connection to each server, and the results so far."""

    def __init__(self, anser: Connection, redis: Connection, grammar: Grammar) -> None:
        self.anser, self.redis, self.grammar = anser, redis, grammar
        self.counts: Counter[str] = Counter()
        self.names: set[str] = set()

    def step(self) -> None:
        """Runs one command, pipeline, transaction or script."""
        random = self.grammar.random
        key, chance = random.choice(self.grammar.keys), random.random()
        if self.grammar.is_paged and random.random() < 0.05:
            return self.single(self.grammar.filling(key))
        if chance < 0.94:
            return self.single(self.grammar.command())
        is_on_one_key = chance >= 0.98 and not (self.grammar.has_transactions and random.random() < 0.7)
        commands = [self.grammar.command(key if is_on_one_key else None) for _ in range(random.randint(1, 6))]
        commands = [
            c for c in commands if c[0] not in ALONE and c[0][0] != "B" and c[0] not in ("KEYS", "DBSIZE")
        ]
        if not self.grammar.has_transactions and chance >= 0.96:
            # Without a transaction, a block cannot read the sources of a merge in its turn.
            commands = [c for c in commands if c[0] != "PFMERGE"]
        if chance < 0.96:
            self.batch(commands)
        elif chance < 0.98:
            self.transaction(commands)
        elif chance < 0.99:
            others = [] if is_on_one_key else random.sample(KEYS, 2)
            self.batch([["WATCH", key, *others]])
            self.transaction(commands)
        else:
            is_scriptable = [c[0] not in UNORDERED | UNORDERED_PAIRS | set(SLACK) for c in commands]
            for command, is_fit in zip(commands, is_scriptable, strict=True):
                if is_fit:
                    self.script(key, command)

    def script(self, key: str, command: list[str]) -> None:
        # A map with several keys loses its order in Lua.
        has_map = command[0] == "XINFO" or "STREAMS" in command[:-3]
        protocol = 2 if has_map else self.grammar.random.choice([2, 3])
        call = ["EVAL", f"redis.setresp({protocol}) {SCRIPT}", "1", key, *command]
        ours, theirs = self.anser.call(*call), self.redis.call(*call)
        if (ours.items[:1], theirs.items[:1]) == ((GREATEST,), (LEAST,)):
            self.counts["script overflows"] += 1
            theirs = theirs._replace(items=(GREATEST, *theirs.items[1:]))
        self.record(call, ours, theirs, is_same(command[0], ours, theirs))

    def single(self, command: list[str]) -> None:
        if command[0] in CANDIDATES and len(command) > 1:
            return self.random_choice(command)
        ours, theirs = self.anser.call(*command), self.redis.call(*command)
        if command[0].endswith("FLOAT") and ours != theirs and ours.kind == theirs.kind == "$":
            if math.isclose(float(ours.text), float(theirs.text), rel_tol=1e-15):
                # Redis adds in binary, and Anser in decimal. Redis continues with Anser's sum.
                if command[0] == "INCRBYFLOAT":
                    self.redis.call("SET", command[1], ours.text, "KEEPTTL")
                else:
                    self.redis.call("HSET", command[1], command[2], ours.text)
                self.counts["rounded differently"] += 1
                theirs = ours
        if command[0] == "INCRBYFLOAT" and ours.is_error and not theirs.is_error:
            unchanged = self.anser.call("GET", command[1]).text
            if unchanged.lstrip(b"+-").startswith(b"0x"):
                self.redis.call("SET", command[1], unchanged, "KEEPTTL")
                self.counts["hexadecimal"] += 1
                theirs = ours
        self.record(command, ours, theirs, is_same(command[0], ours, theirs))

    def random_choice(self, command: list[str]) -> None:
        """The replies must have the same shape, and Anser must choose among the existing elements."""
        name, key = command[:2]
        listing, *options = CANDIDATES[name]
        candidates = self.redis.call(listing, key, *options)
        ours, theirs = self.anser.call(*command), self.redis.call(*command)
        size = 2 if len(command) == 4 else 1
        allowed = {element[:size] for element in grouped(candidates, 1 if name[0] == "S" else 2)}
        chosen = grouped(ours, size)
        may_repeat = len(command) > 2 and command[2].startswith("-")
        is_valid = set(chosen) <= allowed and (may_repeat or len(set(chosen)) == len(chosen))
        has_shape = (ours.kind, [i.kind for i in ours.items]) == (theirs.kind, [i.kind for i in theirs.items])
        if name == "SPOP" and chosen and not ours.is_error and not theirs.is_error:
            self.redis.call("SADD", key, *[member.text for member in theirs.leaves()])
            self.redis.call("SREM", key, *[member.text for member in ours.leaves()])
        self.record(command, ours, theirs, ours == theirs or (is_valid and has_shape))

    def batch(self, commands: list[list[str]]) -> None:
        replies = zip(commands, self.anser.pipeline(commands), self.redis.pipeline(commands), strict=True)
        for command, ours, theirs in replies:
            self.record(command, ours, theirs, is_same(command[0], ours, theirs))

    def transaction(self, commands: list[list[str]]) -> None:
        self.batch([["MULTI"], *commands])
        ours, theirs = self.anser.call("EXEC"), self.redis.call("EXEC")
        is_equal = ours == theirs
        if len(ours.items) == len(theirs.items) == len(commands) > 0:
            is_equal = all(map(is_same, [command[0] for command in commands], ours.items, theirs.items))
        self.record(["EXEC", *[word for command in commands for word in command]], ours, theirs, is_equal)

    def record(self, command: list[str], ours: Reply, theirs: Reply, is_equal: bool) -> None:
        self.names.add(command[0])
        self.counts["commands"] += 1
        self.counts["errors in both"] += ours.is_error and is_equal
        if is_equal:
            return
        self.counts["mismatches"] += 1
        for line in (
            f"command {self.counts['commands']}: {command}",
            f"  Anser: {ours}",
            f"  Redis: {theirs}",
        ):
            print(line[:SHOWN_LENGTH_MAX], flush=True)
        keys = [word for word in command if word in KEYS]
        if keys and theirs.text != b"QUEUED":
            # One difference must not cause many more.
            self.anser.call("DEL", *keys)
            self.redis.call("DEL", *keys)

    def pubsub(self, at_anser: Connection, at_redis: Connection) -> None:
        """Compares the frames of two subscribers, and closes their connections."""
        for _ in range(PUBSUB_COMMANDS_PER_KILL):
            is_subscriber, command = subscriptions.command(self.grammar.random)
            ours = subscriptions.exchange(at_anser, self.anser, is_subscriber, command)
            theirs = subscriptions.exchange(at_redis, self.redis, is_subscriber, command)
            self.record(command, ours, theirs, ours == theirs)
        at_anser.close()
        at_redis.close()

    def script_results(self) -> None:
        for _ in range(RESULTS_PER_KILL):
            self.batch([results.command(self.grammar.random), packing.command(self.grammar.random)])

    def reconnect(self, anser: Connection, redis: Connection) -> None:
        self.anser.close()
        self.redis.close()
        self.anser, self.redis = anser, redis

    def fixed_cases(self, ports: list[int], redis_port: int, database: int, protocol: int) -> None:
        to_redis = partial(Connection, redis_port, database, protocol)
        self.reconnect(Connection(ports[0], database, protocol), to_redis())
        is_linearizable = self.grammar.has_transactions
        suites = [
            conversations.compare(self.anser, self.redis, database, is_linearizable),
            sketches.compare(self.anser, self.redis, self.grammar.random),
        ]
        if is_linearizable:
            to_other_node = partial(Connection, ports[1], database, protocol)
            suites.append(blocking.compare(self.anser, self.redis, to_other_node, to_redis))
        for suite in suites:
            for command, ours, theirs in suite:
                self.record(command, ours, theirs, ours == theirs)

    def cross_limits(self, is_linearizable: bool) -> None:
        for case in boundaries.cases(is_linearizable):
            self.counts["cases beyond a limit" if case.is_refused else "cases within the limits"] += 1
            problem = boundaries.check(case, self.anser, self.redis)
            if problem:
                self.counts["mismatches"] += 1
                print(f"{case.name}: {problem}", flush=True)
        for server in (self.anser, self.redis):
            server.call("DEL", boundaries.KEY, boundaries.OTHER)

    def compare_values(self) -> None:
        for key in KEYS:
            name, *options = WHOLE_VALUE[self.redis.call("TYPE", key).text]
            self.batch([[name, key, *options], ["PEXPIRETIME", key]])
            if name == "XRANGE":
                self.single(["XINFO", "STREAM", key, "FULL", "COUNT", "0"])


def run(cluster: servers.Cluster, redis_port: int, mode: str, total: int, every: int, seed: int) -> bool:
    database, started = MODES[mode], time.monotonic()
    grammar = Grammar(seed, has_transactions=mode != "available", is_paged=mode == "paged")
    comparison = Comparison(Connection(cluster.ports[0], database), Connection(redis_port, database), grammar)
    counts, random = comparison.counts, comparison.grammar.random
    if mode != "paged":
        comparison.cross_limits(is_linearizable=mode == "linearizable")
        for protocol in (2, 3):
            comparison.fixed_cases(cluster.ports, redis_port, database, protocol)
        total += counts["commands"]
    while counts["commands"] < total and counts["mismatches"] < MISMATCHES_MAX:
        victim, node = random.sample(range(len(cluster.ports)), 2)
        protocol = random.choice([2, 3])
        comparison.reconnect(
            Connection(cluster.ports[node], database, protocol), Connection(redis_port, database, protocol)
        )
        comparison.compare_values()
        comparison.script_results()
        pid = cluster.kill(victim)
        counts["kills"] += 1
        until = counts["commands"] + every
        while counts["commands"] < until and counts["mismatches"] < MISMATCHES_MAX:
            comparison.step()
        comparison.pubsub(
            *(Connection(port, database, protocol) for port in (cluster.ports[node], redis_port))
        )
        cluster.wait_restarted(victim, pid, database)
    comparison.compare_values()
    summary = ", ".join(f"{count} {name}" for name, count in counts.items() if name != "mismatches")
    seconds = time.monotonic() - started
    print(f"{mode}: {counts['mismatches']} mismatches; {summary}; {seconds:.0f} s")
    print(f"{mode}: {len(comparison.names)} different commands", flush=True)
    return counts["mismatches"] == 0


def main() -> int:
    parser = servers.arguments(__doc__)
    parser.add_argument("--redis", default="redis-server", help="the binary of Redis 7.2")
    parser.add_argument("--commands", type=int, default=100_000, help="per mode; default: 100,000")
    parser.add_argument("--kill-every", type=int, default=4_000, metavar="COMMANDS")
    parser.add_argument("--mode", choices=list(MODES), help="default: all")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with servers.anser(options.anser) as cluster, servers.redis_server(options.redis) as port:
        if b"redis_version:7.2." not in Connection(port).call("INFO", "server").text:
            parser.error("--redis must name Redis 7.2, since other versions reply differently")
        # Anser follows the small encoding of sorted sets, which has no negative zero, at any size.
        for limit in ("entries", "value"):
            Connection(port).call("CONFIG", "SET", f"zset-max-listpack-{limit}", "100000")
        # Redis ends a blocked command only on a tick.
        Connection(port).call("CONFIG", "SET", "hz", "100")
        modes = [options.mode] if options.mode else list(MODES)
        passed = [run(cluster, port, m, options.commands, options.kill_every, options.seed) for m in modes]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
