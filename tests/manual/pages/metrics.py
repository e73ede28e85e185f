"""The page of metrics, from the output of running nodes, an issuer and a backup writer."""

import re
import subprocess
import sys
import tempfile
import urllib.request
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from unittest.mock import patch

import processes
import servers

from . import ROOT, TIMEOUT_S, markdown

HELP_TEXTS = "node/server/src/metrics/names.rs"
INTRODUCTION = """\
These are the metrics that a node serves at `/metrics`, followed by those of the backup writer and the issuer.
[Monitoring](monitoring.md#prometheus-and-grafana) shows how to collect them, and which to watch first. The
Rust SDK has [its own metrics](../../node/docs/reference/sdk.md)."""
# The sections, each with the beginnings of its metrics' names after `anser_`. The first match counts.
SECTIONS = {
    "Requests": "request thread quorum extra siblings retries body",
    "Members and partitions": "member vacated removed ring partition voting healing removal maintenance"
    " unreachable stuttering clock",
    "Replication": "replication relay read_repairs sync hints",
    "Network": "wire wan",
    "Disk space and storage": "disk keyspace table sstables volume migration snapshot memtable tree index"
    " bloom cache value user log flush compaction commit",
    "Deleted and expired keys": "tombstone oldest stubs expired",
    "Damage": "hole damaged parity scrub quarantine",
    "Updates of data types": "update",
    "Linearizable keys and transactions": "linearizable transaction",
    "Collections": "collection",
    "Redis and pub/sub": "redis pubsub",
    "HTTP API, watches and feeds": "api watch feed",
    "Latency of puts": "put",
    "Certificates and access": "certificate client_certificate ca_ access",
    "Process and actors": "process build memory stalls actor",
    "Backup writer": "backup",
    "Issuer": "issuer",
}
OTHER_SECTION = "Other metrics"
# The labels whose values depend on the cluster, the machine or the build.
OPEN_LABELS = set(
    "address commit data_format dc directories keyspace live local_dc member message part peer protocol"
    " repository shard target thread token version zone".split()
)
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
# Each node takes two ports, and the issuer the next two.
NODES = 4


@dataclass
class Metric:
    help: str
    kind: str = ""
    labels: dict[str, set[str]] = field(default_factory=dict)

    def describe_labels(self) -> str:
        descriptions = []
        for label, values in sorted(self.labels.items()):
            if label in OPEN_LABELS:
                descriptions.append(f"`{label}`")
            elif label != "le":
                descriptions.append(f"`{label}`: {markdown.text(', '.join(sorted(values)))}")
        return "<br>".join(descriptions)


def parse(page: str) -> dict[str, Metric]:
    """Reads Prometheus' text format, in which a metric's help precedes its type and its series."""
    metrics: dict[str, Metric] = {}
    name = ""
    for line in filter(None, page.splitlines()):
        if line.startswith("# HELP "):
            name, text = line.removeprefix("# HELP ").split(" ", 1)
            metrics.setdefault(name, Metric(text.removesuffix(".")))
        elif line.startswith("# TYPE "):
            typed, kind = line.removeprefix("# TYPE ").split()
            if typed != name:
                sys.exit(f"{HELP_TEXTS}: add a help text for {typed}")
            metrics[name].kind = kind
        else:
            for label, value in LABEL.findall(line):
                metrics[name].labels.setdefault(label, set()).add(value)
    return metrics


def scrape(port: int) -> dict[str, Metric]:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{port}/metrics", timeout=TIMEOUT_S) as response:
        return parse(response.read().decode())


def scrape_all(ports: list[int]) -> dict[str, Metric]:
    """Waits until the servers export every metric that has a help text."""
    expected = set(re.findall(r'"(anser_\w+)"', (ROOT / HELP_TEXTS).read_text(encoding="utf-8")))
    metrics: dict[str, Metric] = {}

    def is_complete() -> bool:
        for port in ports:
            metrics.update(scrape(port))
        return expected <= metrics.keys()

    with suppress(TimeoutError):
        servers.wait_for("all metrics are exported", is_complete)
    if missing := expected - metrics.keys():
        sys.exit(f"not exported: {', '.join(sorted(missing))}; set each to 0 at startup, or rebuild Anser")
    return metrics


def collect(binary: Path, directory: Path) -> dict[str, Metric]:
    def run(*words: str | Path) -> None:
        command = [binary, *words]
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=TIMEOUT_S)
        if done.returncode != 0:
            sys.exit(f"{command} failed:\n{done.stderr}")

    port = servers.free_ports()
    issuer_address = f"127.0.0.1:{port + 2 * NODES}"
    issuer_metrics_port = port + 2 * NODES + 1
    ca = directory / "anser-dev/certs"
    issuer: list[str | Path] = [binary, "certs", "serve", "--ca", ca, "--listen", issuer_address]
    issuer += ["--seeds", f"127.0.0.1:{port}", "--metrics", f"127.0.0.1:{issuer_metrics_port}"]
    # Some metrics exist only with several data centres, or with several request threads.
    options = ["--port", str(port), "--dcs", "2", "--nodes", str(NODES // 2)]
    with (
        patch.dict("os.environ", ANSER_LIMITS_REQUEST_THREADS="2"),
        processes.dev_cluster(binary, directory / "anser-dev", *options),
    ):
        run("certs", "token", "create", "--ca", ca, "--issuer", issuer_address, "--out", "token")
        # The writer stores exact points only for such a keyspace.
        run("keyspace", "create", "bank", "--mode", "linearizable", "--replicas", "2", "--feed", "1h")
        run("backup", "--repository", directory / "backups", "--keep-for", "7d", "--metrics-file", "metrics")
        with processes.running(issuer, directory / "issuer.log"):
            metrics = scrape_all([port + 1, issuer_metrics_port])
    return metrics | parse((directory / "metrics").read_text(encoding="utf-8"))


def section_of(name: str) -> str:
    for title, beginnings in SECTIONS.items():
        if name.removeprefix("anser_").startswith(tuple(beginnings.split())):
            return title
    return OTHER_SECTION


def render(binary: Path) -> list[str]:
    with tempfile.TemporaryDirectory() as directory:
        metrics = collect(binary, Path(directory))
    blocks = ["# Metrics", INTRODUCTION]
    for title in [*SECTIONS, OTHER_SECTION]:
        rows = [
            [f"`{name}`<br>{metric.kind}", markdown.text(metric.help), metric.describe_labels()]
            for name, metric in sorted(metrics.items())
            if section_of(name) == title
        ]
        if rows:
            blocks += [f"## {title}", markdown.table(["metric", "meaning", "labels"], rows)]
    return blocks
