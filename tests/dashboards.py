#!/usr/bin/env python3
"""Asks a real Prometheus, which scrapes a real cluster, every query of the dashboards and of the alerts.

A cluster of two data centres, a backup writer and a Prometheus are started on free ports of 127.0.0.1, and get some requests. It fails if
Prometheus refuses a query, or if one finds nothing that a running cluster has: a metric or a label that is not called so.
Of an alert, each series that it looks at must be there; whether it fires is `promtool test rules`' business.

Prometheus must be installed (Debian: prometheus). It takes half a minute:

    tests/dashboards.py [--anser ANSER] [--prometheus PROMETHEUS]

With --url it starts nothing, and asks a running Prometheus, which must also scrape a backup writer.
"""

import argparse
import json
import re
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parent / "kit"))
import processes

ROOT = Path(__file__).resolve().parents[1]
DASHBOARDS = ROOT / "deploy/grafana"
ALERTS = ROOT / "deploy/prometheus/anser-alerts.yml"
REPOSITORY_ALERTS = ALERTS.with_name("anser-repository-alerts.yml")
VARIABLES = {"$__rate_interval": "1m", "$node": ".+", "$actor": ".+"}
"""What Grafana puts in the place of variables, where all is chosen."""
MAY_BE_ABSENT = re.compile(r"anser_(issuer|certificate_renewal)_")
"""The series that need an issuer. Their queries must only be valid."""
STARTS_WITHIN_S = 60.0
SCRAPED_FOR_S = 15.0
"""How long values are gathered: a rate is made of two."""


class Broken(Exception):
    """What is wrong; its text says it."""


@dataclass
class Prometheus:
    """A running one."""

    url: str

    def get(self, path: str, **parameters: str) -> Any:
        """What an API page answers."""
        url = f"{self.url}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=10) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as error:
            if error.code == HTTPStatus.SERVICE_UNAVAILABLE:
                raise  # It starts.
            raise Broken(json.load(error).get("error", str(error))) from error

    def numbers(self, query: str) -> list[float]:
        """The number of each series that a query finds now: NaN where nothing happened yet."""
        found = self.get("query", query=query)["result"]
        return [float(series["value"][1]) for series in found]

    def is_scraping(self) -> bool:
        """Whether it has read every node."""
        try:
            ups = self.numbers('up{job="anser"}')
        except OSError:
            return False
        return bool(ups) and all(ups)


def dashboard_queries() -> Iterator[tuple[str, str]]:
    """Every query of the dashboards, and where it stands."""
    for file in sorted(DASHBOARDS.glob("*.json")):
        board = json.loads(file.read_text())
        for variable in board["templating"]["list"]:
            if variable["type"] == "query":
                looked_up = re.fullmatch(
                    r"label_values\((.+), (\w+)\)", variable["query"]["query"]
                )
                if looked_up is None:
                    raise Broken(f"{file.name}: ${variable['name']} is no label_values")
                yield f"{file.name}: ${variable['name']}", looked_up[1]
        for panel in board["panels"]:
            for target in panel.get("targets", []):
                query = target["expr"]
                for variable, value in VARIABLES.items():
                    query = query.replace(variable, value)
                yield f"{file.name}: {panel['title']}", query


def alert_queries(prometheus: Prometheus) -> Iterator[tuple[str, str]]:
    """Every series that an alert looks at."""
    groups = prometheus.get("rules")["groups"]
    rules = [rule for group in groups for rule in group["rules"]]
    if not any(rule["name"].startswith("Anser") for rule in rules):
        raise Broken(f"Prometheus has not loaded {ALERTS.name}")
    for rule in rules:
        if rule["health"] == "err":
            raise Broken(f"{rule['name']}: {rule['lastError']}")
        for series in re.findall(r"\b(?:anser_\w+|up)\b(?:\{[^}]*\})?", rule["query"]):
            yield rule["name"], series


def check(prometheus: Prometheus) -> int:
    """Asks everything; how many queries there are."""
    queries = [*dashboard_queries(), *alert_queries(prometheus)]
    wrong = []
    for where, query in queries:
        try:
            found = prometheus.numbers(query)
        except Broken as error:
            wrong.append(f"{where}: {error}: {query}")
            continue
        if not found and not MAY_BE_ABSENT.search(query):
            wrong.append(f"{where}: nothing is found by {query}")
    if wrong:
        raise Broken("\n".join(wrong))
    return len(queries)


def free_port(count: int = 1) -> int:
    """The first of so many free ports."""
    for first in range(21_000, 31_000, 50):
        try:
            for port in range(first, first + count):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    with socket.socket(socket.AF_INET, kind) as one:
                        one.bind(("127.0.0.1", port))
        except OSError:
            continue
        return first
    raise Broken("no free ports were found")


@contextmanager
def backup_writer(anser: Path, profile: str, folder: Path) -> Iterator[str]:
    """Runs the writer of a repository with every kind of point. Yields the address of its metrics."""
    create = ("keyspace", "create", "bank", "--mode=linearizable", "--feed=1h")
    backup = ("backup", f"--repository={folder / 'repository'}", "--keep-for=1d")
    for words in (create, backup):
        command = (str(anser), *words, f"--profile={profile}")
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    # Prometheus takes the first of these ports.
    address = f"127.0.0.1:{free_port(2) + 1}"
    follow = ("--follow", f"--metrics-listen={address}", f"--profile={profile}")
    with processes.running((str(anser), *backup, *follow), folder / "backup.log"):
        yield address


@contextmanager
def started(anser: Path, prometheus: str) -> Iterator[Prometheus]:
    """A Prometheus with the alerts, and a cluster that it scrapes and that has had requests."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        shape = ("--dcs", "2", "--nodes", "3", "--port", str(free_port(12)))
        dev = processes.dev_cluster(anser, folder / "cluster", *shape)
        cluster = stack.enter_context(dev)
        writer = stack.enter_context(backup_writer(anser, cluster["profile"], folder))
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(ALERTS), str(REPOSITORY_ALERTS)],
            "scrape_configs": [
                {
                    "job_name": "anser",
                    "static_configs": [
                        {"targets": [node["http"] for node in cluster["nodes"]]}
                    ],
                },
                {"job_name": "anser-backup", "static_configs": [{"targets": [writer]}]},
            ],
        }
        # Whatever is JSON is YAML.
        (folder / "prometheus.yml").write_text(json.dumps(config))
        address = f"127.0.0.1:{free_port()}"
        scraper = (
            prometheus,
            f"--config.file={folder / 'prometheus.yml'}",
            f"--storage.tsdb.path={folder / 'series'}",
            f"--web.listen-address={address}",
        )
        stack.enter_context(processes.running(scraper, folder / "prometheus.log"))
        it = Prometheus(f"http://{address}")
        deadline = time.monotonic() + STARTS_WITHIN_S
        while not it.is_scraping():
            if time.monotonic() > deadline:
                raise Broken("Prometheus does not read every node")
            time.sleep(0.1)
        load = ("--workload", "a", "--keys", "500", "--load", "--rate", "100")
        seconds = ("--seconds", str(SCRAPED_FOR_S), "--profile", cluster["profile"])
        subprocess.run(
            [anser, "bench", *load, *seconds], check=True, stdout=subprocess.DEVNULL
        )
        yield it


def main() -> int:
    """Runs the test; its exit status."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument(
        "--anser", type=Path, default=ROOT / "target/release/anser", help="the program"
    )
    parser.add_argument("--prometheus", default="prometheus", help="the program")
    parser.add_argument("--url", help="a Prometheus that runs, with the alerts")
    args = parser.parse_args()
    try:
        if args.url:
            count = check(Prometheus(args.url.rstrip("/")))
        else:
            with started(args.anser, args.prometheus) as prometheus:
                count = check(prometheus)
    except (Broken, OSError, subprocess.CalledProcessError) as error:
        print(error, file=sys.stderr)
        return 1
    print(f"{count} queries, and each finds something")
    return 0


if __name__ == "__main__":
    sys.exit(main())
