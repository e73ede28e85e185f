#!/usr/bin/env python3
"""Runs unmodified Redis clients against a keyspace of each mode.

The Python clients are in requirements.txt. `redis-cli`, `redis-benchmark` and `ruby` come from Debian's
packages redis-tools and ruby-redis. The Rust client is tested by `cargo test-all --test cluster redis`.
"""

import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import servers

with servers.requirements(__doc__):
    import django.conf
    import limits
    import redis
    from django.core.cache import CacheHandler

RUBY = """
r = Redis.new(url: ARGV[0])
r.hset("user", "name", "Ada", "visits", 1)
p r.multi { |m| m.hincrby("user", "visits", 2); m.expire("user", 60) }
p r.pipelined { |m| m.rpush("jobs", %w[a b]); m.zadd("board", 1.5, "x"); m.zscore("board", "x") }
p [r.hgetall("user").to_a, r.blpop("jobs", timeout: 1), r.scan_each.sort]
"""
RUBY_OUTPUT = """[3, true]
[2, true, 1.5]
[[["name", "Ada"], ["visits", "3"]], ["jobs", "a"], ["board", "jobs", "user"]]
"""


def expect(found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"{found!r} instead of {expected!r}")


def output(*command: str, stdin: str = "") -> str:
    return subprocess.run(
        command, input=stdin, text=True, stdout=subprocess.PIPE, check=True, timeout=300
    ).stdout


def redis_py(urls: list[str]) -> None:
    for protocol in (2, 3):
        client: Any = redis.Redis.from_url(urls[0], protocol=protocol, decode_responses=True)
        client.flushdb()
        for transaction in (True, False):
            pipeline = client.pipeline(transaction=transaction)
            pipeline.delete("visits", "cart").incr("visits").expire("visits", 60).hset("cart", "tea", 2)
            expect(pipeline.hgetall("cart").execute()[1:], [1, True, 1, {"tea": "2"}])
        client.zadd("board", {"ada": 1.5, "bob": 2})
        expect([list(pair) for pair in client.zrange("board", 0, 0, withscores=True)], [["ada", 1.5]])
        expect(sorted(client.scan_iter()), ["board", "cart", "visits"])
        with client.pipeline() as watching:
            watching.watch("visits")
            client.incr("visits")
            watching.multi()
            try:
                watching.set("visits", 0).execute()
            except redis.WatchError:
                pass
        expect(client.get("visits"), "2")


def redis_py_lock(urls: list[str]) -> None:
    """Clients of all nodes read and rewrite a counter while they hold the lock."""
    rounds = 10

    def work(url: str) -> None:
        client: Any = redis.Redis.from_url(url)
        for _ in range(rounds):
            with client.lock("lock", timeout=30, sleep=0.01, blocking_timeout=60) as lock:
                expect((lock.owned(), lock.extend(5), lock.reacquire()), (True, True, True))
                client.set("guarded", int(client.get("guarded") or 0) + 1)

    with ThreadPoolExecutor(len(urls)) as pool:
        list(pool.map(work, urls))
    expect(redis.Redis.from_url(urls[0]).mget("guarded", "lock"), [b"%d" % (rounds * len(urls)), None])


def django_cache(urls: list[str]) -> None:
    for backend in ("django.core.cache.backends.redis.RedisCache", "django_redis.cache.RedisCache"):
        cache = CacheHandler({"default": {"BACKEND": backend, "LOCATION": urls[0]}})["default"]
        cache.set("page", {"title": "Home"}, 60)
        expect(
            (cache.get("page"), cache.has_key("page"), cache.get("other")), ({"title": "Home"}, True, None)
        )
        expect((cache.add("page", 1), cache.add("hits", 1), cache.incr("hits", 4)), (False, True, 5))
        expect((cache.decr("hits"), cache.get_or_set("new", "x"), cache.touch("new", None)), (4, "x", True))
        cache.set_many({"a": 1, "b": [2]}, 60)
        expect(cache.get_many(["a", "b", "c"]), {"a": 1, "b": [2]})
        cache.delete_many(["a", "b"])
        expect((cache.get("a"), cache.delete("page"), cache.delete("page")), (None, True, False))
        cache.set("brief", False, 1)
        servers.wait_for("the entry has expired", partial(cache.get, "brief", default=True))
        cache.clear()
        expect(cache.get("hits"), None)


def rate_limits(urls: list[str]) -> None:
    storages: list[Any] = [limits.storage.storage_from_string(url) for url in urls]
    limit = limits.parse("5/hour")
    for strategy in (limits.strategies.FixedWindowRateLimiter, limits.strategies.MovingWindowRateLimiter):
        limiters = [strategy(storage) for storage in storages]
        hits = [limiters[hit % len(limiters)].hit(limit, "ada") for hit in range(7)]
        expect(hits, [True] * 5 + [False] * 2)
        window = limiters[0].get_window_stats(limit, "ada")
        expect((window.remaining, 3500 < window.reset_time - time.time() <= 3601), (0, True))
        limiters[1].clear(limit, "ada")
        expect(limiters[2].test(limit, "ada"), True)


def redis_cli(urls: list[str]) -> None:
    session = 'SET greeting "hello world"\nGET greeting\nSADD tags a b\nSMEMBERS tags\n'
    expect(output("redis-cli", "-u", urls[0], stdin=session), "OK\nhello world\n2\na\nb\n")
    expect(output("redis-cli", "-3", "-u", urls[1], "INCRBY", "n", "5"), "5\n")
    loaded = output("redis-cli", "-u", urls[2], "--pipe", stdin="INCR n\r\n" * 1000)
    expect(loaded.splitlines()[-1], "errors: 0, replies: 1000")
    expect(output("redis-cli", "-u", urls[0], "GET", "n"), "1005\n")
    expect(sorted(output("redis-cli", "-u", urls[0], "--scan").split()), ["greeting", "n", "tags"])


def redis_benchmark(urls: list[str]) -> None:
    """The default suite, which exits with an error at the first error reply."""
    requests = 320
    for depth in (1, 16):
        options = ["-n", str(requests), "-c", "4", "-P", str(depth), "--csv"]
        tests = [row.split(",")[0] for row in output("redis-benchmark", "-u", urls[0], *options).splitlines()]
        expect({'"PING_INLINE"', '"SET"', '"SPOP"', '"ZPOPMIN"', '"MSET (10 keys)"'} - set(tests), set())
    counter: Any = redis.Redis.from_url(urls[1]).get("counter:__rand_int__")
    expect(int(counter) >= 2 * requests, True)


def ruby(urls: list[str]) -> None:
    expect(output("ruby", "-rredis", "-e", RUBY, urls[0]), RUBY_OUTPUT)


Check = Callable[[list[str]], None]
PYTHON: list[Check] = [redis_py, redis_py_lock, django_cache, rate_limits]
PROGRAMS: list[Check] = [redis_cli, redis_benchmark, ruby]
FAILOVERS = b"anser_update_failovers_total "
LOCK_ROUNDS_MAX = 5


def failovers(cluster: servers.Cluster) -> float:
    """How often a node has chosen another executor, because the usual one was slow to answer a probe."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    total = 0.0
    for port in cluster.ports:
        with opener.open(f"http://127.0.0.1:{port + 1}/metrics", timeout=30) as page:
            total += sum(float(row.split()[1]) for row in page if row.startswith(FAILOVERS))
    return total


def run(check: Check, cluster: servers.Cluster, mode: str) -> None:
    """In an available keyspace, a lock is not exclusive during a failover, so such a round is repeated."""
    urls = [f"redis://127.0.0.1:{port}/{servers.DATABASES[mode]}" for port in cluster.ports]
    is_best_effort = check is redis_py_lock and mode == "available"
    for rounds_left in reversed(range(LOCK_ROUNDS_MAX)):
        before = failovers(cluster)
        redis.Redis.from_url(urls[0]).flushdb()
        try:
            return check(urls)
        except (AssertionError, redis.exceptions.LockError) as error:
            if not (is_best_effort and rounds_left and failovers(cluster) > before):
                raise
            print(f"{mode}: repeating {check.__name__} after a failover: {error}", flush=True)


def main() -> int:
    parser = servers.arguments(__doc__)
    parser.add_argument("--python-only", action="store_true", help="skip the clients from Debian's packages")
    options = parser.parse_args()
    django.conf.settings.configure()
    with servers.anser(options.anser) as cluster:
        for mode in servers.DATABASES:
            for check in PYTHON if options.python_only else PYTHON + PROGRAMS:
                run(check, cluster, mode)
                print(f"{mode}: {check.__name__} passed", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
