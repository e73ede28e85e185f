"""Copies real Redis or Valkey servers with `anser load`, and compares the copies through the gateway.

Each server is checked with unusual keys, TLS and a user who may only read. The first one then gets --keys
mixed keys, whose copy is interrupted, repeated and verified within the limit on memory.
"""

import json
import os
import random
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import servers
from resp import Command, Connection

MEMORY_BYTES_MAX = 128_000_000
RUN_SECONDS_MAX = 3600
EXPIRY_TOLERANCE_MS = 2000
COMPARED_KEYS = 5000
PASSWORD = "correct/horse@battery"
FAR_FUTURE_MS = 4_000_000_000_000
KEYSPACES = {"default": 0, "db2": 2}


class Run(NamedTuple):
    status: int
    output: str
    errors: str
    memory_bytes: int

    def listed(self) -> set[str]:
        """The keys that were reported as failed."""
        return {line.split('"')[1] for line in self.errors.splitlines() if line.startswith("not ")}


def load(cluster: servers.Cluster, *words: str, password: str = "", stop_after_s: float = 0) -> Run:
    command = [str(cluster.binary), "load", "--json", "--profile", str(cluster.directory / "client.toml")]
    environment = os.environ | {"REDISCLI_AUTH": password}
    with tempfile.TemporaryFile("w+") as errors:
        process = subprocess.Popen([*command, *words], env=environment, stdout=subprocess.PIPE, stderr=errors)
        deadline = time.monotonic() + (stop_after_s or RUN_SECONDS_MAX)
        memory_bytes = 0
        while process.poll() is None and time.monotonic() < deadline:
            memory_bytes = max(memory_bytes, peak_memory(process.pid))
            time.sleep(0.02)
        process.send_signal(signal.SIGINT)
        output = process.communicate(timeout=30)[0].decode()
        errors.seek(0)
        run = Run(process.returncode, output, errors.read(), memory_bytes)
    assert "horse" not in run.output + run.errors, run
    return run


def peak_memory(pid: int) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmHWM"))


def fill(source: Connection, commands: Iterable[Command]) -> None:
    unsent = iter(commands)
    while batch := list(islice(unsent, 1000)):
        assert not any(reply.is_error for reply in source.pipeline(batch))


def contents(server: Connection, key: bytes) -> object:
    """A key's type and value, read without the code under test."""
    kind = server.call("TYPE", key).text
    if kind == b"list":
        length = int(server.call("LLEN", key).text)
        step = 1000 if length > 1000 else 4
        starts = range(0, length, step)
        return kind, [server.call("LRANGE", key, str(start), str(start + step - 1)) for start in starts]
    scan = {b"hash": "HSCAN", b"set": "SSCAN", b"zset": "ZSCAN"}.get(kind)
    if not scan:
        return kind, server.call("GET", key)
    strings: list[bytes] = []
    cursor = None
    while cursor != b"0":
        following, page = server.call(scan, key, cursor or "0", "COUNT", "1000").items
        cursor = following.text
        strings += [item.text for item in page.items]
    if kind == b"set":
        return kind, set(strings)
    pairs = zip(strings[::2], strings[1::2], strict=True)
    return kind, {name: float(text) if kind == b"zset" else text for name, text in pairs}


def compare(source: Connection, copy: Connection, keys: Iterable[bytes]) -> None:
    for key in keys:
        assert contents(source, key) == contents(copy, key), key
        expiry = source.call("PEXPIRETIME", key)
        if expiry.is_error:
            difference = int(source.call("PTTL", key).text) - int(copy.call("PTTL", key).text)
            assert abs(difference) < EXPIRY_TOLERANCE_MS, key
        else:
            assert expiry == copy.call("PEXPIRETIME", key), key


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
        ["XADD", "stream", "*", "field", "value"],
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


def check_rotating_list(cluster: servers.Cluster, port: int) -> None:
    """Its length stays the same while its items move."""
    source = Connection(port, 5)
    fill(source, (["RPUSH", "queue", str(number)] for number in range(100_000)))
    with ThreadPoolExecutor() as pool:
        copy = pool.submit(load, cluster, f"redis://127.0.0.1:{port}/5", "--keyspace", "db2")
        while not copy.done():
            source.call("RPOPLPUSH", "queue", "queue")
    assert copy.result().listed() == {"queue"}, copy.result()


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
    options = parser.parse_args()
    for binary in options.servers:
        with servers.anser(options.anser, "--nodes", "1") as cluster, servers.redis_server(binary) as port:
            check_unusual_keys(cluster, port)
            check_rotating_list(cluster, port)
            check_tls_and_login(cluster, binary)
        print(f"{binary}: unusual keys, TLS and logins passed", flush=True)
    if options.keys:
        with servers.anser(options.anser) as cluster, servers.redis_server(options.servers[0]) as port:
            check_many_keys(cluster, port, options.keys)


if __name__ == "__main__":
    main()
