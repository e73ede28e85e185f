"""redis_exporter: it finds the node up, and its statistics follow the traffic."""

import os
import urllib.request

import redis

import harness

ADDRESS = f"127.0.0.1:{os.environ['SPARE_PORT']}"


def scrape():
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        page = opener.open(f"http://{ADDRESS}/metrics", timeout=30).read().decode()
    except OSError:
        return {}
    samples = (line.rsplit(" ", 1) for line in page.splitlines() if line.startswith("redis_"))
    return {name.removeprefix("redis_"): float(value) for name, value in samples}


def check():
    client = redis.from_url(harness.url(1))
    options = ["-redis.addr", harness.url(1), "-web.listen-address", ADDRESS]
    with harness.program("prometheus-redis-exporter", *options), client.pubsub() as subscriber:
        harness.wait_for("the exporter answers", scrape)
        before = scrape()
        subscriber.subscribe("news")
        for _ in range(100):
            client.set("key", "x" * 1000)
        after = scrape()
    assert after["up"] == 1 and after["pubsub_channels"] == 1
    assert 100 <= after["commands_processed_total"] - before["commands_processed_total"] < 130
    assert 100_000 < after["net_input_bytes_total"] - before["net_input_bytes_total"] < 110_000
    assert after["memory_used_bytes"] > 1 << 20 and after["cpu_user_seconds_total"] > 0
