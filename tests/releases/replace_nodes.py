#!/usr/bin/env python3
"""Runs today's build beside real nodes of earlier releases. Each scenario takes about a minute.

upgrade   Replaces three released nodes with today's build. A released node and a new node lose their data
          on the way. Keyspaces are created and access is revoked meanwhile. Contexts from before the
          upgrade must still work, and quotas only once it is complete.
rollback  Upgrades two nodes, wipes a new and a released node, and returns to the released build.
queues    Upgrades three nodes under producers and BRPOP workers, and then restarts each. No job may be
          delivered twice. During the upgrade, a job may be lost only for a pop that ends with UNKNOWN or a
          closed connection. Afterwards, none may be lost: the workers then use the nodes that stay up.
refusal   Starts today's build beside retired nodes, with their data directory and with an empty one. It must
          give the remedy, and neither change the old directory nor raise the cluster's version.
init      Initializes a cluster with a retired member. Today's command must fail. After that of the retired
          release, the member must stay out until its upgrade.

The first two run under load. One writer overwrites, deletes and reads keys without contexts, with the
released client and with today's. The released `anser bench` and Redis clients use an available and a
linearizable keyspace, the latter also with scripts and transactions. No request may fail, no read may be
older than the last acknowledged write, and every increment must count once.
"""

import argparse
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path

import queues
import rolling
from contexts import HeldContexts
from rolling import READY_WITHIN_S, Broken, Node, Writer, replace, run, wait_for

RELEASED = "8df971ed"
"""The commit of the newest release. It also runs beside retired nodes."""
RETIRED = "dae24aaf48e2"
"""The commit of the newest release whose nodes today's build refuses."""
ROOT = Path(__file__).resolve().parents[2]
POLLS_S = 5.0
"""Long enough for every node to ask every other for its cluster version."""
STATUS_SAMPLES = 10
"""Enough for `cluster status` to choose a released node at least once."""


def build_today() -> Path:
    """Builds this checkout."""
    print("building today's anser", flush=True)
    run("cargo", "build", "--release", "--locked", "-p", "anser", cwd=ROOT)
    return ROOT / "target/release/anser"


def build_released(commit: str = RELEASED) -> Path:
    """Builds a released commit in a worktree of its own, which stays for the next time."""
    tree = ROOT / "target/releases" / commit
    if not tree.exists():
        # By force: `cargo clean` may have removed one that git still knows of.
        run("git", "worktree", "add", "--force", "--detach", tree, commit, cwd=ROOT)
    binary = tree / "target/release/anser"
    # In a worktree, Cargo would compile the command line again every time.
    if not binary.exists():
        print(f"building the released anser, {commit}", flush=True)
        run("cargo", "build", "--release", "--locked", "--bin", "anser", cwd=tree)
    return binary


@dataclass
class Builds:
    """The binaries. One that is not given is built when a scenario first needs it."""

    arguments: argparse.Namespace

    @cached_property
    def retired(self) -> Path:
        return Path(self.arguments.retired or build_released(RETIRED)).resolve()

    @cached_property
    def old(self) -> Path:
        return Path(self.arguments.old or build_released()).resolve()

    @cached_property
    def new(self) -> Path:
        return Path(self.arguments.new or build_today()).resolve()


def refuse_released_node(old: Path, new: Path, first: Node, port: int) -> None:
    """Checks that a node of the released build is not added to an upgraded cluster."""
    folder, certs = first.folder, first.folder / "certs"
    node = Node("n4", f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}", folder)
    run(old, "certs", "node", node.name, "--ca", certs, "--dir", certs)
    config = (folder / f"{first.name}.toml").read_text().replace(first.name, node.name)
    config = config.replace(first.quic, node.quic).replace(first.http, node.http)
    (folder / f"{node.name}.toml").write_text(config)
    node.start(old)
    try:
        wait_for("n4 is live", READY_WITHIN_S, lambda: node.answers("/live", 200))
        operator = ("--profile", folder / "alice.toml")
        run(new, "join", node.quic, "--no-wait", *operator, allowed=(3,))
    finally:
        node.stop()


def use_linearizable(old: Path, new: Path, profile: Path) -> None:
    """Checks that the released client's contexts are conditions in the keyspace `bank`."""
    options = ("--profile", profile)
    first = json.loads(run(old, "put", "bank/k", "1", "--json", *options))["context"]
    run(old, "put", "bank/k", "2", "--context", first, *options)
    run(old, "put", "bank/k", "3", "--context", first, *options, allowed=(5,))
    run(old, "keyspace", "list", *options)
    values = [run(client, "get", "bank/k", *options) for client in (old, new)]
    if values != ["2", "2"]:
        raise Broken(f"bank/k reads as {values} after a write with a stale context")


def check_nothing_lost(node: Node, writer: Writer) -> None:
    """Reads all that the load has written."""
    writer.read_all()
    rolling.check_counters(node, writer)
    print(f"nothing was lost in {writer.commands} commands and {len(writer.counters)} counters", flush=True)


def check_format(node: Node, expected: int) -> None:
    """Checks the format of a node's data directory."""
    if node.data_format() != expected:
        raise Broken(f"{node.name} has data format {node.data_format()}, not {expected}")


def check_named_as_older(node: Node, new: Path, profile: Path) -> None:
    """Checks that the status names a node that is not upgraded, whichever member the command asks first."""
    for _ in range(STATUS_SAMPLES):
        status = run(new, "cluster", "status", "--profile", profile)
        if not any("latest release" in line and node.name in line for line in status.splitlines()):
            raise Broken(f"the status does not name {node.name} as an older member:\n{status}")


def check_failure(words: str, *command: str | Path) -> None:
    """Runs a command that must fail with these words."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=READY_WITHIN_S)
    if done.returncode == 0 or words not in done.stderr:
        raise Broken(f"{command}: exit {done.returncode} without {words!r}: {done.stderr.strip()}")


def check_stays_out(node: Node, remedy: str) -> None:
    """Checks that a node gives the remedy in its log and at /ready, and keeps waiting."""
    gives_remedy = partial(node.shows, "/ready", remedy)
    wait_for(f"{node.name} says {remedy!r}", READY_WITHIN_S, gives_remedy)
    time.sleep(POLLS_S)
    if not gives_remedy() or not node.logged(remedy):
        raise Broken(f"{node.name} has stopped waiting, or has not logged {remedy!r}")


def checksums(directory: Path) -> dict[Path, bytes]:
    """The checksum of every file under a directory."""
    files = [path for path in directory.rglob("*") if path.is_file()]
    return {path: hashlib.sha256(path.read_bytes()).digest() for path in files}


def restart(node: Node, build: Path) -> None:
    """Restarts a node with a build, and waits until it is ready."""
    node.stop()
    node.start(build)
    node.wait_ready()


def upgrade(builds: Builds, nodes: list[Node]) -> None:
    """A rolling upgrade loses nothing."""
    old = builds.old
    new = builds.new
    first, _, last = nodes
    writer = rolling.start_cluster(old, nodes)
    operator = ("--profile", first.folder / "alice.toml")
    held = HeldContexts(old, writer.profile)
    quota = (new, "keyspace", "alter", "bank", "--quota", "1GiB", *operator)
    for node in nodes:
        if node is last:
            replace(first, nodes, new, writer, (old, new), wipe=True)
            # The released node rejoins through nodes of today's build alone.
            replace(last, nodes, old, writer, (old, new), wipe=True)
        name = f"before-{node.name}"
        run(new, "keyspace", "create", name, "--mode", "linearizable", *operator)
        run(new, "access", "revoke", name, *operator)
        replace(node, nodes, new, writer, (old, new))
        held.change()
        if node is first and rolling.protocol(old) < rolling.protocol(new):
            check_named_as_older(last, new, writer.profile)
            check_failure("upgrade", *quota)
    rolling.speak_anew(nodes, rolling.protocol(new))
    run(*quota)
    run(new, "cluster", "top", *operator)
    refuse_released_node(old, new, first, builds.arguments.port + 6)
    use_linearizable(old, new, writer.profile)
    run(old, "keyspace", "create", "after", *operator)
    run(old, "access", "revoke", "after", *operator)
    # This restart opens a directory that has the new format.
    replace(first, nodes, new, writer, (old, new))
    print(run(new, "cluster", "status", "--profile", writer.profile), end="")
    held.change()
    held.check()
    check_nothing_lost(first, writer)


def rollback(builds: Builds, nodes: list[Node]) -> None:
    """A rollback before the last node's upgrade loses nothing."""
    old = builds.old
    new = builds.new
    first, second, last = nodes
    writer = rolling.start_cluster(old, nodes)
    old_format = first.data_format()
    # Today's build creates this directory, and the released one must open it.
    replace(first, nodes, new, writer, (old, new), wipe=True)
    replace(second, nodes, new, writer, (old, new))
    replace(last, nodes, old, writer, (old, new), wipe=True)
    for node in (first, second):
        replace(node, nodes, old, writer, (old, old))
    for node in nodes:
        check_format(node, old_format)
    check_nothing_lost(first, writer)


def restart_under_queue_load(node: Node, build: Path, load: queues.QueueLoad) -> None:
    """Restarts a node with a build. Every queue must deliver jobs before, meanwhile and afterwards."""
    load.wait_for_progress()
    node.stop()
    load.wait_for_progress()
    node.start(build)
    node.wait_ready()
    load.wait_for_progress()


def upgrade_queues(builds: Builds, nodes: list[Node]) -> None:
    """A rolling upgrade loses no more jobs than the released build would, and a later restart loses none."""
    new = builds.new
    rolling.start_cluster(builds.old, nodes)
    for node in nodes:
        with queues.running(f"upgrade-{node.name}", nodes, nodes) as load:
            restart_under_queue_load(node, new, load)
        load.ledger.check(losses_max=len(load.ledger.pops_in_doubt))
        print(f"{node.name} was upgraded: {load.ledger.summary()}", flush=True)
    rolling.speak_anew(nodes, rolling.protocol(new))
    for node in nodes:
        # The closed connections of workers at this node would excuse the losses of the other workers.
        others = [other for other in nodes if other is not node]
        with queues.running(f"restart-{node.name}", nodes, others) as load:
            restart_under_queue_load(node, new, load)
        load.ledger.check(losses_max=0)
        print(f"{node.name} was restarted: {load.ledger.summary()}", flush=True)


def refusal(builds: Builds, nodes: list[Node]) -> None:
    """Today's build stays out of a cluster with a retired member."""
    first, second, last = nodes
    writer = rolling.start_cluster(builds.retired, nodes)
    retired_format = first.data_format()
    for key in rolling.KEYS:
        writer.write(key)
    check_failure("first install", builds.new, "get", "key", "--profile", writer.profile)

    restart(second, builds.old)
    first.stop()
    before = checksums(first.data())
    first.start(builds.new)
    check_stays_out(first, "reinstall the previous release")
    first.stop()
    if checksums(first.data()) != before:
        raise Broken(f"the data directory of {first.name} has changed")
    restart(first, builds.retired)
    writer.read_all()

    first.stop()
    shutil.rmtree(first.data())
    first.start(builds.new)
    check_stays_out(first, "upgrade the older members")
    first.stop()
    check_failure("format 11-empty", builds.retired, "node", "--config", first.folder / f"{first.name}.toml")
    first.start(builds.new)
    check_stays_out(first, "or install 0.6.0")
    check_format(second, retired_format)
    # With the remedy, the waiting node enters by itself.
    restart(last, builds.old)
    first.wait_ready()
    check_nothing_lost(first, writer)


def init(builds: Builds, nodes: list[Node]) -> None:
    """A retired member never serves beside today's build, even if an earlier command has listed both."""
    _, second, last = nodes
    for node, build in zip(nodes, (builds.new, builds.retired, builds.retired), strict=True):
        node.start(build)
        node.wait_started()
    run(builds.new, *rolling.init_words(nodes), allowed=(3,))
    # This directory has a retired format, but no members to wait for.
    second.stop()
    second.start(builds.new)
    second.wait_started()
    if "format 11-empty" not in (second.data() / "identity").read_text():
        raise Broken(f"the converted directory of {second.name} is not marked as empty")
    run(builds.retired, *rolling.init_words(nodes))
    wait_for("the retired member is refused", READY_WITHIN_S, partial(second.logged, "first install 0.6.0"))
    reaches_quorum = partial(last.answers, "/ready?quorum", 200)
    time.sleep(POLLS_S)
    if reaches_quorum():
        raise Broken(f"{last.name} reaches a quorum beside today's build")
    restart(last, builds.old)
    wait_for(f"{last.name} reaches a quorum", READY_WITHIN_S, reaches_quorum)
    for node in nodes:
        node.wait_ready()


SCENARIOS = {
    "upgrade": upgrade,
    "rollback": rollback,
    "queues": upgrade_queues,
    "refusal": refusal,
    "init": init,
}


def run_scenario(name: str, builds: Builds, folder: Path) -> None:
    """Runs a scenario on a new cluster."""
    nodes = rolling.found_cluster(builds.old, folder, builds.arguments.port)
    try:
        SCENARIOS[name](builds, nodes)
        for node in nodes:
            node.stop()
    finally:
        rolling.kill_all(nodes)
    # A rebuild would hide that a build cannot read a directory.
    if list(folder.glob("data/*.aside*")):
        raise Broken("a node has quarantined its data directory")


def main() -> int:
    """Parses the arguments, and runs the scenarios."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--scenario", action="append", choices=SCENARIOS, help="repeatable [default: all]")
    parser.add_argument("--retired", type=Path, help="the release before --old [default: it is built]")
    parser.add_argument("--old", type=Path, help="the released build [default: it is built]")
    parser.add_argument("--new", type=Path, help="today's build [default: it is built]")
    parser.add_argument("--port", type=int, default=17600, help="the first of eight ports [default: 17600]")
    arguments = parser.parse_args()
    builds = Builds(arguments)
    for name in arguments.scenario or SCENARIOS:
        folder = Path(tempfile.mkdtemp(prefix=f"anser-{name}-"))
        try:
            run_scenario(name, builds, folder)
        except Broken as broken:
            print(f"{name}: {broken}\nthe nodes' folders and logs are in {folder}", file=sys.stderr)
            return 1
        shutil.rmtree(folder)
        print(f"{name}: passed", flush=True)
    return 0


if __name__ == "__main__":
    os.environ.pop("ANSER_PROFILE", None)
    sys.exit(main())
