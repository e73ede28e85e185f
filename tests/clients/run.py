"""Tests the Python and JavaScript clients against real nodes. JavaScript runs on both Node.js and Deno.

- `scripted`: the syntax of profiles, and retries against scripted servers.
- `tls`: a profile with a client certificate, and the verification of the node.
- `api`: each operation, failover and lost replies.
- `cart`: six writers of each runtime add to one cart, while the sites are cut apart, nodes are killed and a
  site is stopped. No acknowledged item may be lost, no failed one may appear, and a watch and a feed must end
  at the final state.
- `take`: workers get and delete values in atomic batches, while a majority of the replicas is stopped. No
  batch may end with an unknown outcome, which would lose its value.

It needs `pip install ./wire/python`, Node.js 20, Deno and openssl. It runs in a network namespace of its own,
and so also needs `unshare`, `ip` and `iptables`.
"""

import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from unittest.mock import patch

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
sys.path += [str(ROOT / "tests/kit"), str(ROOT / "tests/redis")]
import processes  # noqa: E402
import servers  # noqa: E402

SUITES = ["scripted", "tls", "api", "cart", "take"]
WRITERS = 6
# The number of items that each writer must add in each phase of the faults.
ITEMS_PER_PHASE = 2
# The number of values that each runtime must take before and after an outage.
TAKES_PER_PHASE = 32
WITHIN_S = 180
# Longer than the clients wait for any other batch.
OUTAGE_S = 16
# An outage may find no batch of a runtime in its commit.
OUTAGES_MAX = 8
# Offsets from the first port.
CLOSED_PORT = 10
LOSSY_PORT = 11
TLS_CLUSTER_PORT = 12
TLS_API_PORT = 14
SPARE_PORT = 15
KEYSPACES = {
    "carts": "--read local_one --write local_one --feed 1h --grouped",
    "latest": "--conflicts last_write_wins --feed 1h",
    "bank": "--mode linearizable --grouped --feed 1h --ttl 1d",
}
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def read_cart(port: int, key: str, level: str = "all") -> set[str]:
    """Returns the union of the siblings. It does not use the clients under test."""
    body = json.dumps({"operations": [{"op": "get", "key": key}]}).encode()
    url = f"http://127.0.0.1:{port}/v1/batch/carts?consistency={level}&timeout=10s"
    with OPENER.open(url, body, WITHIN_S) as response:
        [result] = json.load(response)["results"]
    if result["status"] >= 500:
        raise ConnectionError(result["detail"])
    versions = [result] if result["status"] == 200 else result.get("versions", [])
    return {item for version in versions for item in json.loads(version["value"])}


@contextmanager
def lossy_proxy(port: int, node_port: int) -> Iterator[None]:
    """Forwards each request to a node, and closes the connection instead of passing on the response."""

    def forward(client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", node_port)) as node:
            while select.select([client, node], [], [], WITHIN_S)[0] == [client]:
                if not (data := client.recv(65536)):
                    return
                node.sendall(data)

    def serve() -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=forward, args=[listener.accept()[0]], daemon=True).start()

    with socket.create_server(("127.0.0.1", port)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield


@contextmanager
def tls_cluster(binary: Path, root: Path, base: int) -> Iterator[dict[str, str]]:
    """Runs one node whose API needs a client certificate. Yields the variables for the tests."""
    cert = root / "api.pem"
    key = root / "api.key"
    request = "req -x509 -newkey ed25519 -nodes -subj /CN=api -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(
        ["openssl", *request.split(), "-out", cert, "-keyout", key], check=True, capture_output=True
    )
    settings = {
        "ANSER_LISTEN_API": f"127.0.0.1:{base + TLS_API_PORT}",
        "ANSER_REDIS_CERT": str(cert),
        "ANSER_REDIS_KEY": str(key),
    }
    options = ["--nodes", "1", "--port", str(base + TLS_CLUSTER_PORT)]
    with ExitStack() as stack:
        with patch.dict(os.environ, settings):
            description = stack.enter_context(processes.dev_cluster(binary, root / "tls", *options))
        yield {
            "TLS_PROFILE": description["profile"],
            "TLS_PORT": str(base + TLS_API_PORT),
            "TLS_CA": str(cert),
        }


@contextmanager
def cluster_of_two_sites(binary: Path, root: Path, base: int) -> Iterator[servers.Cluster]:
    options = ["--dcs", "2", "--nodes", "2", "--port", str(base)]
    with processes.dev_cluster(binary, root / "cluster", *options) as description:
        names = [node["node"] for node in description["nodes"]]
        cluster = servers.Cluster(binary, root / "cluster", base, names)
        for name, properties in KEYSPACES.items():
            cluster.run("keyspace", "create", name, "--replicas", "2", *properties.split())
        for port in cluster.ports:
            for name in KEYSPACES:
                url = f"http://127.0.0.1:{port + 1}/v1/feed/{name}"
                servers.wait_for(f"{url} serves", partial(has_feed, url))
        with patch.dict(os.environ, ANSER_PROFILE=description["profile"]):
            yield cluster


def has_feed(url: str) -> bool:
    with OPENER.open(url, b'{"cursor":"now"}', WITHIN_S):
        return True


def run_tests(runtimes: dict[str, list[str]], module: str, variables: dict[str, str]) -> None:
    """The runtimes share a cluster, so each has a name for its keys."""
    for name, command in runtimes.items():
        script = HERE / (module + (".py" if name == "python" else ".js"))
        command = [word.replace("{mode}", "test") for word in command]
        environment = os.environ | variables | {"RUNTIME": name}
        done = subprocess.run(
            [*command, script], env=environment, capture_output=True, text=True, timeout=WITHIN_S
        )
        assert done.returncode == 0, f"{module} failed on {name}:\n{done.stdout}{done.stderr}"
        print(f"{module}: {name} passed", flush=True)


class Program:
    """A process of a Python or JavaScript program, which reports on stdout and stops when stdin is closed."""

    def __init__(self, module: str, name: str, command: list[str]) -> None:
        self.name = name
        # All reported items of each kind.
        self.items: defaultdict[str, list[str]] = defaultdict(list)
        # The items of the latest report of each kind. `stopped` appears when the writers have stopped.
        self.views: dict[str, set[str]] = {}
        script = HERE / (module + (".py" if name == "python" else ".js"))
        words = [*(word.replace("{mode}", "run") for word in command), str(script), name]
        self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        threading.Thread(target=self.read_reports, daemon=True).start()

    def read_reports(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            kind, items = json.loads(line)
            self.items[kind] += items
            self.views[kind] = set(items)

    def wait_for(self, what: str, condition: Callable[[], bool]) -> None:
        def holds() -> bool:
            assert not self.process.poll(), f"{self.name} has failed before {what}"
            return condition()

        servers.wait_for(f"{self.name}: {what}", holds, WITHIN_S)

    def stop_writers(self) -> None:
        assert self.process.stdin
        self.process.stdin.close()

    def wait_until_stopped(self) -> None:
        self.wait_for("the writers have stopped", lambda: "stopped" in self.views)


class Taker(Program):
    """A process of `take.py` or `take.js`."""

    def wait_for_values(self) -> None:
        enough = len(self.items["taken"]) + TAKES_PER_PHASE
        self.wait_for("it has taken values", lambda: len(self.items["taken"]) >= enough)
        self.check()

    def count_outlasting_batches(self) -> int:
        return sum(float(seconds) >= OUTAGE_S for seconds in self.items["taken"])

    def check(self) -> None:
        assert not self.items["unknown"], f"{self.name} may have lost values: {self.items['unknown']}"


class Shopper(Program):
    """A process of `cart.py` or `cart.js`."""

    def __init__(self, name: str, command: list[str]) -> None:
        super().__init__("cart", name, command)
        self.key = f"{{{name}}}cart"

    @property
    def added(self) -> list[str]:
        return self.items["added"]

    def wait_for_items(self, start: int) -> None:
        def has_enough() -> bool:
            counts = Counter(item.partition("-")[0] for item in self.added[start:])
            return len(counts) == WRITERS and min(counts.values()) >= ITEMS_PER_PHASE

        self.wait_for("each writer has added items", has_enough)

    def has_diverged(self, ports: list[int]) -> bool:
        """Whether the site of each port has an item that the other one lacks."""
        first, second = (read_cart(port, self.key, "local_quorum") for port in ports)
        return bool(first - second and second - first)

    def check(self, port: int) -> None:
        self.wait_until_stopped()
        self.wait_for("the cart has every item", lambda: read_cart(port, self.key) >= set(self.added))
        for view in ("watch", "range", "feed"):
            self.wait_for(f"the {view} has the final state", partial(self.is_final, view, port))
        applied = read_cart(port, self.key) & set(self.items["failed"])
        assert not applied, f"{self.name}: writes that had failed were applied: {applied}"
        print(f"cart: {self.name} kept all {len(self.added)} items", flush=True)

    def is_final(self, view: str, port: int) -> bool:
        return self.views.get(view) == read_cart(port, self.key)


@contextmanager
def stopped(cluster: servers.Cluster, nodes: list[int]) -> Iterator[None]:
    with ExitStack() as stack:
        for pid in map(cluster.pid, nodes):
            os.kill(pid, signal.SIGSTOP)
            stack.callback(os.kill, pid, signal.SIGCONT)
        yield


def run_takes(runtimes: dict[str, list[str]], cluster: servers.Cluster) -> None:
    with ExitStack() as stack:
        takers = []
        for name, command in runtimes.items():
            takers.append(Taker("take", name, command))
            stack.callback(processes.kill, takers[-1].process)
        for taker in takers:
            taker.wait_for_values()
        for _ in range(OUTAGES_MAX):
            with stopped(cluster, [2, 3]):
                time.sleep(OUTAGE_S)
            for taker in takers:
                taker.wait_for_values()
            if all(taker.count_outlasting_batches() for taker in takers):
                break
        for taker in takers:
            taker.stop_writers()
        for taker in takers:
            taker.wait_until_stopped()
            taker.check()
            outlasting = taker.count_outlasting_batches()
            assert outlasting, f"no batch of {taker.name} has waited for the end of an outage"
            print(f"take: {outlasting} batches of {taker.name} outlasted an outage", flush=True)


def run_carts(runtimes: dict[str, list[str]], cluster: servers.Cluster) -> None:
    def wait_for_items() -> None:
        starts = [len(shopper.added) for shopper in shoppers]
        for shopper, start in zip(shoppers, starts, strict=True):
            shopper.wait_for_items(start)

    with ExitStack() as stack:
        shoppers = []
        for name, command in runtimes.items():
            shoppers.append(Shopper(name, command))
            stack.callback(processes.kill, shoppers[-1].process)
        wait_for_items()
        # It comes first, while both sites have writers.
        cluster.partition(2)
        wait_for_items()
        sites = [cluster.ports[0] + 1, cluster.ports[2] + 1]
        for shopper in shoppers:
            shopper.wait_for("both sites have items of their own", partial(shopper.has_diverged, sites))
        cluster.heal()
        # The clients of these nodes move to the site that is then stopped.
        for node in (0, 1):
            pid = cluster.kill(node)
            wait_for_items()
            cluster.wait_restarted(node, pid, servers.DATABASES["available"])
        with stopped(cluster, [2, 3]):
            wait_for_items()
        wait_for_items()
        for shopper in shoppers:
            shopper.stop_writers()
        for shopper in shoppers:
            shopper.check(cluster.ports[0] + 1)


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("--deno", default=str(ROOT / "target/deno/bin/deno"))
    parser.add_argument("--node", default=str(ROOT / "target/node/bin/node"))
    parser.add_argument("--only", nargs="+", choices=SUITES, default=SUITES)
    arguments = parser.parse_args()
    servers.enter_network_namespace()
    binary = arguments.anser.resolve()
    base = servers.free_ports()
    permissions = ["--allow-net=127.0.0.1", "--allow-read", "--allow-write", "--allow-env", "--allow-sys"]
    runtimes = {
        "python": [sys.executable, "-B"],
        "node": [arguments.node],
        "deno": [arguments.deno, "{mode}", "--quiet", "--no-check", *permissions],
    }
    started = time.monotonic()
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        os.environ |= {"DENO_DIR": str(root / "deno"), "DENO_NO_UPDATE_CHECK": "1"}
        os.environ |= {"no_proxy": "127.0.0.1", "NO_PROXY": "127.0.0.1"}
        if "scripted" in arguments.only:
            run_tests(runtimes, "profiles_test", {})
            run_tests(runtimes, "retries_test", {})
        if "tls" in arguments.only:
            with tls_cluster(binary, root, base) as variables:
                run_tests(runtimes, "tls_test", variables)
        if {"api", "take", "cart"} & set(arguments.only):
            with (
                cluster_of_two_sites(binary, root, base) as cluster,
                lossy_proxy(base + LOSSY_PORT, base + 1),
            ):
                if "api" in arguments.only:
                    variables = {
                        "CLOSED_URL": f"http://127.0.0.1:{base + CLOSED_PORT}",
                        "LOSSY_URL": f"http://127.0.0.1:{base + LOSSY_PORT}",
                        "SPARE_PORT": str(base + SPARE_PORT),
                    }
                    run_tests(runtimes, "api_test", variables)
                if "cart" in arguments.only:
                    run_carts(runtimes, cluster)
                if "take" in arguments.only:
                    run_takes(runtimes, cluster)
    print(f"passed in {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    main()
