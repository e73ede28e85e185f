#!/usr/bin/env python3
"""Cuts one link, and then isolates a node that stays up.

The single cut must show in `cluster status`, the console and the metrics, and go away again. The isolated
node's clients that use Sentinel must move to another node, and its other clients must stay connected. The
script runs in a network namespace of its own, and needs `unshare`, `ip`, `iptables`, Debian's ruby-redis and
the packages in requirements.txt.
"""

import json
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from typing import Any

import servers
from resp import Connection

with servers.requirements(__doc__):
    import redis

DATABASE = servers.DATABASES["linearizable"]
MOVES_WITHIN_S = 15
# Prints the port of its node after each successful command.
RUBY = """
require "redis"
$stdout.sync = true
sentinels = ARGV.drop(1).map { |port| { host: "127.0.0.1", port: port.to_i } }
redis = Redis.new(url: "redis://mymaster/#{ARGV[0]}", sentinels: sentinels)
600.times do
  begin
    redis.incr("ruby")
    puts redis.info["tcp_port"]
  rescue Redis::BaseError
  end
  sleep 0.1
end
"""


def console(cluster: servers.Cluster, node: int) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{cluster.ports[node] + 1}/console/state", timeout=5) as page:
        return str(page.read().decode())


def partial_cut_is_visible(cluster: servers.Cluster) -> None:
    def status() -> Any:
        return json.loads(cluster.run("cluster", "status", "--json"))

    assert status()["cuts"] == []
    cluster.cut([0], [2])
    servers.wait_for("the status lists the cut", lambda: status()["cuts"] == [["n1", "n3"]])
    for node, unreachable in enumerate([1, 0, 1]):
        servers.wait_for("the console shows it", lambda: "partial_cut" in console(cluster, node))  # noqa: B023
        servers.wait_for(
            "the metric counts it",
            lambda: cluster.metric(node, "anser_unreachable_members") == unreachable,  # noqa: B023
        )
    # Any node may answer, so all must have learned of the cut first.
    assert "partial cut: no connection between n1 and n3" in cluster.run("cluster", "status")
    cluster.heal()
    servers.wait_for("the status lists no cut", lambda: status()["cuts"] == [])
    print("a partial cut is visible", flush=True)


def succeeds(action: Callable[[], object]) -> bool:
    try:
        return bool(action())
    except redis.RedisError:
        return False


def sentinel_clients_leave_an_isolated_node(cluster: servers.Cluster) -> None:
    sentinel: Any = redis.Sentinel([("127.0.0.1", port) for port in cluster.ports], socket_timeout=10)
    master = sentinel.master_for("mymaster", db=DATABASE)
    master.incr("python")
    assert master.info()["tcp_port"] == cluster.ports[0]
    subscriber = master.pubsub(ignore_subscribe_messages=True)
    subscriber.subscribe("news")
    direct = Connection(cluster.ports[0], DATABASE)
    assert not direct.call("INCR", "direct").is_error
    elsewhere = Connection(cluster.ports[1], DATABASE)

    def hears_news() -> object:
        elsewhere.call("PUBLISH", "news", "hello")
        return subscriber.get_message(timeout=0.2)

    command = ["ruby", "-e", RUBY, str(DATABASE), *map(str, cluster.ports)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as ruby:
        try:
            assert ruby.stdout and int(ruby.stdout.readline()) == cluster.ports[0]
            cluster.partition(1)
            started = time.monotonic()
            servers.wait_for("redis-py moves", lambda: succeeds(lambda: master.incr("python")))
            servers.wait_for("its subscriber moves", lambda: succeeds(hears_news))
            assert any(int(line) != cluster.ports[0] for line in ruby.stdout), "redis-rb never moved"
        finally:
            ruby.kill()
    seconds = time.monotonic() - started
    print(f"the clients of Sentinel left an isolated node within {seconds:.1f} s", flush=True)
    assert seconds < MOVES_WITHIN_S
    assert direct.call("INCR", "direct").is_error
    cluster.heal()
    servers.wait_for("the direct connection works again", lambda: not direct.call("GET", "direct").is_error)


def main() -> int:
    options = servers.arguments(__doc__).parse_args()
    servers.enter_network_namespace()
    with servers.anser(options.anser) as cluster:
        partial_cut_is_visible(cluster)
        sentinel_clients_leave_an_isolated_node(cluster)
    return 0


if __name__ == "__main__":
    sys.exit(main())
