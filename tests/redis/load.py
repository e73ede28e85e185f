"""Copies real Redis or Valkey servers with `anser load`, and compares the copies through the gateway.

Each server is checked with unusual keys, TLS, a user who may only read, --mirror, lost connections, replicas
and a Redis Cluster. The first one also shows what large collections cost. It then gets --keys mixed keys,
whose copy is interrupted, repeated and verified within the limit on memory.

It needs `openssl`, and servers that were built with TLS. The large copy has a million keys by default.
"""

import json
import os
import random
import socket
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from unittest.mock import patch

import servers
from load_command import Disturbance, Run, load
from load_contents import compare, fill
from resp import Command, Connection

MEMORY_BYTES_MAX = 128_000_000
COMPARED_KEYS = 5000
PASSWORD = "correct/horse@battery"
FAR_FUTURE_MS = 4_000_000_000_000
KEYSPACES = {"default": 0, "db2": 2}
# Enough keys that a copy is still running when a check disturbs it.
DISTURBED_KEYS = 20_000
SLOTS = 16_384
# The bytes of commit log per element of a large collection, whose elements have about 30 bytes.
LOGGED_BYTES_MAX = {"HSET": 400, "ZADD": 1000}


def mixed_key(number: int) -> bytes:
    return b"key:%d" % number if number % 7 else b"\xff\0\r\n%d" % number


def mixed_keys(count: int) -> Iterator[Command]:
    """Six strings for each hash, list, set and sorted set. Every third key expires."""
    generator = random.Random(1)
    for number in range(count):
        key = mixed_key(number)
        items = [generator.randbytes(12) for _ in range(6)]
        choices: list[Command] = [
            ["HSET", key, *items],
            ["RPUSH", key, *items, items[0]],
            ["SADD", key, *items],
            ["ZADD", key, repr(generator.random()), items[0], "-inf", items[1], "1e300", b""],
            ["SET", key, str(number)],
            ["SET", key, generator.randbytes(number % 200)],
        ]
        yield choices[min(number % 10, 5)]
        if number % 3 == 0:
            yield ["PEXPIREAT", key, str(FAR_FUTURE_MS + number)]


LARGE = {"large hash", "large list", "large set", "large zset"}


def large_collections(length: int) -> Iterator[Command]:
    for number in range(length):
        item = f"{number:0100}"
        yield ["HSET", "large hash", str(number), item]
        yield ["RPUSH", "large list", item]
        yield ["SADD", "large set", item]
        yield ["ZADD", "large zset", str(number / 3), item]
    yield ["PEXPIREAT", "large list", str(FAR_FUTURE_MS)]


def check_unusual_keys(cluster: servers.Cluster, port: int) -> None:
    source = Connection(port)
    fill(source, mixed_keys(500))
    fill(source, large_collections(12_000))
    fill(source, (["SADD", "long set", str(number)] for number in range(5000)))
    fill(source, (["RPUSH", "wide list", bytes([number]) * 500_000] for number in range(40)))
    source.call("SET", "like a set", '{"type":"set","items":["a"]}')
    impossible: list[Command] = [
        ["XADD", "huge entry", "*", "field", bytes(20_000_000)],
        ["SET", "", "the key is empty"],
        ["SET", "huge string", bytes(20_000_000)],
        ["HSET", "huge field", "field", bytes(20_000_000)],
    ]
    fill(source, impossible)
    refused = {str(command[1]) for command in impossible}
    source.call("HSET", "field expiry", "a", "1", "b", "2")
    if not source.call("HEXPIRE", "field expiry", "3600", "FIELDS", "1", "a").is_error:
        refused.add("field expiry")
    keys = {item.text for item in source.call("KEYS", "*").items}
    for keyspace, database in KEYSPACES.items():
        expected = refused | LARGE | {"wide list"} if keyspace == "default" else refused
        for options in ([], [], ["--verify"]):
            run = load(cluster, f"redis://127.0.0.1:{port}", "--keyspace", keyspace, *options)
            assert run.status == 2 and run.listed() == expected, run
        compare(source, Connection(cluster.ports[0], database), keys - {key.encode() for key in expected})
    changes: list[Command] = [
        ["LSET", "large list", "9000", "other"],
        ["HDEL", "large hash", "7"],
        ["EXPIRE", "large set", "3600"],
        ["ZINCRBY", "large zset", "1", f"{5:0100}"],
    ]
    fill(source, changes)
    run = load(cluster, f"redis://127.0.0.1:{port}", "--keyspace", "db2", "--verify")
    assert run.status == 5 and run.listed() == refused | LARGE, run


def check_streams(cluster: servers.Cluster, port: int) -> None:
    source = Connection(port, 9)
    for key, length in (("events", 10), ("many events", 6000)):
        fill(
            source, (["XADD", key, f"{number}-1", "f", bytes(200), "f", b"\xff"] for number in range(length))
        )
        commands: list[Command] = [
            ["XGROUP", "CREATE", key, "workers", "0"],
            ["XGROUP", "CREATE", key, b"\xff", "$"],
            ["XGROUP", "CREATECONSUMER", key, "workers", "idle"],
            ["XREADGROUP", "GROUP", "workers", "ada", "COUNT", str(length // 2), "STREAMS", key, ">"],
            ["XCLAIM", key, "workers", "grace", "0", "0-1", "IDLE", "3600000"],
            ["XDEL", key, "1-1", f"{length - 1}-1"],
            ["PEXPIREAT", key, str(FAR_FUTURE_MS)],
        ]
        fill(source, commands)
    fill(source, [["XADD", "trimmed", "MAXLEN", "0", "*", "f", "v"], ["PFADD", "sketch", "ada", "grace"]])
    fill(source, [["XGROUP", "CREATE", "unused", "workers", "$", "MKSTREAM"]])
    streams = {"events", "many events", "trimmed", "unused"}
    words = [f"redis://127.0.0.1:{port}/9", "--keyspace"]
    refused = load(cluster, *words, "default")
    assert refused.listed() == streams and "needs a linearizable keyspace" in refused.errors, refused
    for options in ([], [], ["--verify"]):
        load(cluster, *words, "db2", *options).expect(0)
    copy = Connection(cluster.ports[0], KEYSPACES["db2"])
    compare(source, copy, [key.encode() for key in streams])
    assert len(copy.call("XPENDING", "events", "workers", "IDLE", "3500000", "-", "+", "9").items) == 1
    assert copy.call("PFCOUNT", "sketch").text == b"2"
    fill(source, [["XACK", "events", "workers", "2-1"], ["XDEL", "many events", "4000-1"]])
    assert load(cluster, *words, "db2", "--verify").listed() == {"events", "many events"}


def check_tls_and_login(cluster: servers.Cluster, binary: str) -> None:
    cluster.run("keyspace", "create", "db1")
    certificate = str(cluster.directory / "redis.pem")
    key = str(cluster.directory / "redis.key")
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=redis"
    names = ["-addext", "subjectAltName=IP:127.0.0.1", "-out", certificate, "-keyout", key]
    subprocess.run([*request.split(), *names], check=True, capture_output=True)
    tls_port = servers.free_ports() + 1
    settings = ["--tls-port", str(tls_port), "--tls-protocols", "TLSv1.2", "--tls-key-file", key]
    settings += ["--tls-cert-file", certificate, "--tls-ca-cert-file", certificate]
    with servers.redis_server(binary, *settings) as port:
        source = Connection(port, 3)
        fill(source, mixed_keys(100))
        fill(source, [["ACL", "SETUSER", "reader", "on", f">{PASSWORD}", "~*", "+@read", "+select"]])
        url = f"rediss://reader:@127.0.0.1:{tls_port}/3"
        tls = ["--source-ca", certificate, "--source-cert", certificate, "--source-key", key]
        for words, password, status, expected in [
            ([url, *tls], PASSWORD, 0, '"loaded":100'),
            ([url.replace(":@", f":{PASSWORD}@"), *tls, "--verify"], "", 0, '"verified":100'),
            ([url, *tls], "wrong horse", 6, "refused the user name or the password"),
            ([url, *tls[2:]], PASSWORD, 7, "invalid peer certificate"),
            ([url, *tls[:2]], PASSWORD, 7, "--source-cert"),
            ([url.replace("rediss", "redis")], PASSWORD, 7, "rediss://"),
        ]:
            run = load(cluster, *words, "--keyspace", "db1", password=password)
            assert run.status == status and expected in run.output + run.errors, run
        issued = str(cluster.directory / "issued.pem")
        issuer = ["-CA", certificate, "-CAkey", key, "-key", key, "-subj", "/CN=server", "-out", issued]
        for name, status in (("IP:127.0.0.1", 0), ("DNS:other", 7)):
            extensions = ["-addext", f"subjectAltName={name}", "-addext", "basicConstraints=CA:FALSE"]
            subprocess.run(["openssl", "req", "-new", *issuer, *extensions], check=True, capture_output=True)
            fill(source, (["CONFIG", "SET", "tls-cert-file", file] for file in (certificate, issued)))
            run = load(cluster, url, *tls, "--keyspace", "db1", password=PASSWORD)
            assert run.status == status, run


def check_tls_cluster(cluster: servers.Cluster, binary: str) -> None:
    """Its primaries are announced by IP address, and the URL has a host name."""
    cluster.run("keyspace", "create", "named")
    ca = str(cluster.directory / "cluster-ca.pem")
    key = str(cluster.directory / "cluster.key")
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca"
    subprocess.run([*request.split(), "-out", ca, "-keyout", key], check=True, capture_output=True)

    def issue(name: str) -> str:
        file = str(cluster.directory / f"{name}.pem")
        issuer = ["-CA", ca, "-CAkey", key, "-key", key, "-subj", "/CN=server", "-out", file]
        extensions = ["-addext", f"subjectAltName={name}", "-addext", "basicConstraints=CA:FALSE"]
        subprocess.run(["openssl", "req", "-new", *issuer, *extensions], check=True, capture_output=True)
        return file

    settings = ["--cluster-enabled", "yes", "--tls-cluster", "yes", "--tls-auth-clients", "no"]
    settings += ["--tls-cert-file", issue("DNS:localhost"), "--tls-key-file", key, "--tls-ca-cert-file", ca]
    base = servers.free_ports()
    with (
        servers.redis_server(binary, *settings, "--tls-port", str(base + 1), port=base),
        servers.redis_server(binary, *settings, "--tls-port", str(base + 3), port=base + 2),
    ):
        nodes = [Connection(base), Connection(base + 2)]
        for node, slots in zip(nodes, (range(8192), range(8192, 16384)), strict=True):
            node.call("CLUSTER", "ADDSLOTS", *map(str, slots))
        nodes[0].call("CLUSTER", "MEET", "127.0.0.1", str(base + 3))
        servers.wait_for(
            "the cluster has formed",
            lambda: all(b"cluster_state:ok" in node.call("CLUSTER", "INFO").text for node in nodes),
        )
        for node in nodes:
            for command in numbered_keys(40):
                node.call(*command)
        for name, expected in [
            ("IP:127.0.0.1", '"loaded":40'),
            ("DNS:other", "invalid peer certificate"),
            ("DNS:localhost", '"loaded":40'),
        ]:
            fill(nodes[1], [["CONFIG", "SET", "tls-cert-file", issue(name)]])
            run = load(cluster, f"rediss://localhost:{base + 1}", "--source-ca", ca, "--keyspace", "named")
            assert expected in run.output + run.errors, (name, run)


def check_rotating_list(cluster: servers.Cluster, port: int) -> None:
    """Its length stays the same while its items move. Its earlier copy stays intact."""
    source = Connection(port, 5)
    fill(source, (["RPUSH", "queue", str(number)] for number in range(100_000)))
    words = [f"redis://127.0.0.1:{port}/5", "--keyspace", "db2"]
    load(cluster, *words).expect(0)
    with ThreadPoolExecutor() as pool:
        copy = pool.submit(load, cluster, *words)
        while not copy.done():
            source.call("RPOPLPUSH", "queue", "queue")
    assert copy.result().listed() == {"queue"}, copy.result()
    assert Connection(cluster.ports[0], KEYSPACES["db2"]).call("LLEN", "queue").text == b"100000"


def numbered_keys(count: int) -> Iterator[Command]:
    return (["SET", f"key:{number}", str(number)] for number in range(count))


def new_keyspace(cluster: servers.Cluster, name: str) -> list[str]:
    """Creates a keyspace with one key that no source has, and returns the options that select it."""
    cluster.run("keyspace", "create", name)
    cluster.run("put", f"{name}/stale", "1")
    return ["--keyspace", name]


def has_stale_key(cluster: servers.Cluster, target: list[str]) -> bool:
    return "stale" in cluster.run("scan", f"{target[-1]}/stale")


def add_user(source: Connection, *rules: str) -> None:
    fill(source, [["ACL", "SETUSER", "reader", "reset", "on", f">{PASSWORD}", "+@read", *rules]])


def check_unusable_data(cluster: servers.Cluster, port: int) -> None:
    source = Connection(port, 6)
    fill(source, [["PFADD", "visitors", "ada"], ["GEOADD", "places", "13.4", "52.5", "Berlin"]])
    library = "#!lua name=shop\nredis.register_function('one', function() return 1 end)"
    has_functions = not source.call("FUNCTION", "LOAD", library).is_error
    run = load(cluster, f"redis://127.0.0.1:{port}/6", "--keyspace", "db2")
    run.expect(0, '"places", may be geospatial')
    assert "visitors" not in run.errors, run
    assert ("has functions" in run.errors) == has_functions, run


def check_mirror(cluster: servers.Cluster, binary: str) -> None:
    target = new_keyspace(cluster, "mirrored")
    with servers.redis_server(binary) as port:
        source = Connection(port)
        words = [f"redis://127.0.0.1:{port}", *target, "--mirror"]
        load(cluster, *words).expect(2, "the source is empty", "deleted nothing")
        fill(source, [*numbered_keys(DISTURBED_KEYS), ["XADD", "stream", "*", "field", "value"]])
        load(cluster, *words).expect(2, "deleted nothing")
        source.call("DEL", "stream")
        add_user(source, "~key:*", "~stale")
        restricted = f"redis://reader:@127.0.0.1:{port}"
        load(cluster, restricted, *words[1:], password=PASSWORD).expect(6, "cannot see all keys")
        verified = load(cluster, *words, "--verify")
        assert verified.status == 5 and verified.listed() == {"stale"} and has_stale_key(cluster, target)

        def write_meanwhile() -> None:
            cluster.run("put", "mirrored/new", "1")
            source.call("SET", "returned", "1")

        cluster.run("put", "mirrored/returned", "1")
        run = load(cluster, *words, disturbance=Disturbance([source], write_meanwhile))
        run.expect(0, '"deleted":1,"kept":1', 'not deleted: "new"')
        load(cluster, *words, "--verify").expect(5, f"1 of {DISTURBED_KEYS + 2} keys", '"new"')

        def flush_during_the_copy() -> None:
            source.call("FLUSHALL")

        load(cluster, *words, disturbance=Disturbance([source], flush_during_the_copy)).expect(2, "is empty")
        assert int(cluster.run("scan", target[-1], "--count")) == DISTURBED_KEYS + 2


def check_lost_connections(cluster: servers.Cluster, binary: str) -> None:
    with ExitStack() as running:
        port = running.enter_context(servers.redis_server(binary))
        fill(Connection(port), numbered_keys(DISTURBED_KEYS))
        add_user(Connection(port), "~*")

        def disconnect() -> None:
            Connection(port).call("CLIENT", "KILL", "TYPE", "normal")

        def restart(keys: int) -> None:
            running.close()
            running.enter_context(servers.redis_server(binary, port=port))
            fill(Connection(port), numbered_keys(keys))

        def copy(keyspace: str, login: str, action: Callable[[], None]) -> Run:
            words = [f"redis://{login}127.0.0.1:{port}", *new_keyspace(cluster, keyspace)]
            return load(cluster, *words, disturbance=Disturbance([Connection(port)], action))

        for keyspace, login, action, starts_again in [
            ("continued", "", disconnect, False),
            ("unidentified", f"reader:{PASSWORD}@", disconnect, True),
            ("restarted", "", lambda: restart(DISTURBED_KEYS), True),
        ]:
            run = copy(keyspace, login, action)
            run.expect(0, "connecting again", f'"loaded":{DISTURBED_KEYS},')
            assert ("scan starts again" in run.errors) == starts_again, run
            assert int(cluster.run("scan", keyspace, "--count")) == DISTURBED_KEYS + 1
        copy("emptied", "", lambda: restart(0)).expect(3, "restarted without its data")


def check_replica(cluster: servers.Cluster, binary: str) -> None:
    target = new_keyspace(cluster, "replicated")
    with socket.create_server(("127.0.0.1", 0)) as silent, ExitStack() as running:
        following = ["--replicaof", "127.0.0.1", str(silent.getsockname()[1])]
        port = running.enter_context(servers.redis_server(binary, *following))
        replica = Connection(port)
        add_user(replica, "~*")
        url = f"redis://127.0.0.1:{port}"
        without_info = f"redis://reader:{PASSWORD}@127.0.0.1:{port}"

        def await_link(state: bytes) -> None:
            field = b"master_link_status:" + state
            servers.wait_for(field.decode(), lambda: field in replica.call("INFO", "replication").text)

        for options in ([], ["--verify"]):
            load(cluster, url, *target, *options).expect(3, "has not synced")
        load(cluster, without_info, *target).expect(3, "may not have synced")
        with servers.redis_server(binary, "--repl-diskless-sync-delay", "0") as primary:
            fill(Connection(primary), numbered_keys(100))
            replica.call("REPLICAOF", "127.0.0.1", str(primary))
            await_link(b"up")
            load(cluster, url, *target).expect(0, '"loaded":100')
            load(cluster, without_info, *target, "--mirror").expect(3, "may be stale", "deleted nothing")
        await_link(b"down")
        load(cluster, url, *target).expect(0, "has lost its primary")
        load(cluster, url, *target, "--mirror").expect(3, "deleted nothing")
    assert has_stale_key(cluster, target)


def form_cluster(ports: list[int]) -> list[Connection]:
    """Divides the slots among the servers, and fills them. The first one has slot 0, which stays empty."""
    nodes = [Connection(port) for port in ports]
    for index, node in enumerate(nodes):
        slots = range(index * SLOTS // len(nodes), (index + 1) * SLOTS // len(nodes))
        fill(
            node, [["CLUSTER", "SET-CONFIG-EPOCH", str(index + 1)], ["CLUSTER", "ADDSLOTS", *map(str, slots)]]
        )
    fill(nodes[0], (["CLUSTER", "MEET", "127.0.0.1", str(port)] for port in ports[1:]))

    def is_formed() -> bool:
        return all(b"cluster_state:ok" in node.call("CLUSTER", "INFO").text for node in nodes)

    servers.wait_for("the Redis Cluster has formed", is_formed)
    for node in nodes:
        # Each server refuses the keys of the others.
        node.pipeline([["SET", f"{{{number % 100}}}:{number}", "1"] for number in range(DISTURBED_KEYS)])
    assert nodes[0].call("CLUSTER", "COUNTKEYSINSLOT", "0").text == b"0"
    return nodes


def check_redis_cluster(cluster: servers.Cluster, binary: str) -> None:
    target = new_keyspace(cluster, "sharded")
    with ExitStack() as running, ExitStack() as last:
        settings = ["--cluster-enabled", "yes", "--cluster-require-full-coverage", "yes"]
        ports = [
            stack.enter_context(servers.redis_server(binary, *settings)) for stack in (running, running, last)
        ]
        nodes = form_cluster(ports)
        words = [f"redis://127.0.0.1:{ports[0]}", *target, "--mirror"]
        receiver = nodes[1].call("CLUSTER", "MYID").text

        add_user(nodes[0], "~*")
        load(cluster, f"redis://reader:{PASSWORD}@127.0.0.1:{ports[0]}", *target).expect(6, "+cluster|slots")
        fill(nodes[0], [["CLUSTER", "SETSLOT", "0", "MIGRATING", receiver]])
        load(cluster, *words).expect(5, "are moving or have moved")
        fill(nodes[0], [["CLUSTER", "SETSLOT", "0", "STABLE"]])

        def move_slot() -> None:
            fill(nodes[1], [["CLUSTER", "SETSLOT", "0", "NODE", receiver], ["CLUSTER", "BUMPEPOCH"]])
            fill(nodes[0], [["CLUSTER", "SETSLOT", "0", "NODE", receiver]])

        load(cluster, *words, disturbance=Disturbance(nodes, move_slot)).expect(5, "are moving or have moved")
        assert has_stale_key(cluster, target)
        load(cluster, *words).expect(0, f'"loaded":{DISTURBED_KEYS},', '"deleted":1,')
        load(cluster, f"redis://127.0.0.1:{ports[2]}", *words[1:], "--verify").expect(0)
        last.close()
        load(cluster, *words).expect(7, f"primary redis://127.0.0.1:{ports[2]}")
    assert int(cluster.run("scan", target[-1], "--count")) == DISTURBED_KEYS


def check_cost(cluster: servers.Cluster, port: int, length: int) -> None:
    """Measures the commit log that one large collection writes when it is loaded, restored and imported."""
    source = Connection(port, 7)
    backup = str(cluster.directory / "large.anser")
    export = cluster.directory / "large.jsonl"
    generator = random.Random(2)
    for command, bytes_max in LOGGED_BYTES_MAX.items():
        source.call("FLUSHDB")
        pairs = ([str(generator.randrange(10**6)), f"player:{number:012}"] for number in range(length))
        fill(source, ([command, "large", *(pair if command == "ZADD" else pair[::-1])] for pair in pairs))
        url = f"redis://127.0.0.1:{port}/7"
        first = f"{command.lower()}-loaded"
        for way, words in [
            ("loaded", ["load", url, "--keyspace"]),
            ("restored", ["restore", backup, "--keyspace", first, "--into"]),
            ("imported", ["load", str(export), "--keyspace"]),
        ]:
            keyspace = f"{command.lower()}-{way}"
            cluster.run("keyspace", "create", keyspace, "--mode", "linearizable")
            before = cluster.metric(0, "anser_log_bytes_total")
            cluster.run(*words, keyspace)
            load(cluster, url, "--keyspace", keyspace, "--verify").expect(0)
            logged = (cluster.metric(0, "anser_log_bytes_total") - before) / length
            print(f"{keyspace}: {logged:.0f} bytes of commit log for each of {length} elements", flush=True)
            assert logged < bytes_max
            if keyspace == first:
                cluster.run("backup", backup, "--keyspace", first)
                export.write_text(cluster.run("export", first))


def check_long_members(cluster: servers.Cluster, port: int) -> None:
    """The rows of long members are twice their size, which must fit the limits of a request."""
    fill(
        Connection(port, 8),
        (["ZADD", "long", str(number % 97), f"{number:01000}"] for number in range(12_000)),
    )
    for options in ([], ["--verify"]):
        load(cluster, f"redis://127.0.0.1:{port}/8", "--keyspace", "db2", *options).expect(0)


def check_many_keys(cluster: servers.Cluster, port: int, count: int) -> None:
    source = Connection(port)
    fill(source, mixed_keys(count))
    fill(source, large_collections(count // 10))
    words = [f"redis://127.0.0.1:{port}", "--keyspace", "db2"]
    interrupted = load(cluster, *words, stop_after_s=count / 100_000)
    assert interrupted.status == 130, interrupted
    print(interrupted.errors, end="")
    for verb, options in (("loaded", []), ("verified", ["--verify"])):
        run = load(cluster, *words, *options)
        assert run.status == 0 and json.loads(run.output)[verb] == count + len(LARGE), run
        print(f"{run.output.strip()} in {run.memory_bytes / 1e6:.0f} MB", flush=True)
        assert 0 < run.memory_bytes < MEMORY_BYTES_MAX
    sample = [mixed_key(number) for number in random.sample(range(count), min(count, COMPARED_KEYS))]
    compare(source, Connection(cluster.ports[0], KEYSPACES["db2"]), sample + [key.encode() for key in LARGE])


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("servers", nargs="+", help="binaries of Redis or Valkey, from 6.2 and with TLS")
    parser.add_argument("--keys", type=int, default=1_000_000, help="the size of the large copy; 0 skips it")
    parser.add_argument("--elements", type=int, default=300_000, help="the size of a large collection")
    options = parser.parse_args()
    for binary in options.servers:
        with servers.anser(options.anser, "--nodes", "1") as cluster, servers.redis_server(binary) as port:
            check_unusual_keys(cluster, port)
            check_streams(cluster, port)
            check_rotating_list(cluster, port)
            check_tls_and_login(cluster, binary)
            check_tls_cluster(cluster, binary)
            check_unusable_data(cluster, port)
            for check in (check_mirror, check_lost_connections, check_replica, check_redis_cluster):
                check(cluster, binary)
        print(f"{binary}: passed", flush=True)
    with servers.redis_server(options.servers[0]) as port:
        with servers.anser(options.anser, "--nodes", "1") as cluster:
            check_cost(cluster, port, options.elements)
            check_long_members(cluster, port)
        with (
            patch.dict(os.environ, ANSER_LIMITS_MAX_VALUE="1MiB"),
            servers.anser(options.anser, "--nodes", "1") as cluster,
        ):
            check_long_members(cluster, port)
    if options.keys:
        with servers.anser(options.anser) as cluster, servers.redis_server(options.servers[0]) as port:
            check_many_keys(cluster, port, options.keys)


if __name__ == "__main__":
    main()
