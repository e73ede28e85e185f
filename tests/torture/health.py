"""What a cluster must reach by itself after its faults have ended."""

import json
import random
import time

from calls import Refused, Request, Unknown
from clients import Clients, perform
from cluster import Cluster
from history import LOCAL, Failure, Key, now
from machine import QUIC_PORT, Machine, metric_in
from redis_client import RedisClient

SITES_FOR_SPREAD_VOTES = 3
# A site of two nodes can spare neither for a local quorum. A refusal that is due to another member's
# condition continues with a colon instead.
INDISPENSABLE = f"keyspace {LOCAL.name} could not meet its default level local_quorum without this node;"
# Each of these metrics must return to 0.
PASSING_CONDITIONS = [
    "anser_holes",
    "anser_hole_keys",
    "anser_hole_ranges",
    "anser_certificate_rejected",
    "anser_certificate_renewal_failing",
    "anser_maintenance_end_timestamp_seconds",
]
OLDEST_TOMBSTONE = "anser_oldest_tombstone_timestamp_seconds{"
DROPPED_REPLY_DUE_S_MIN = 28 * 86400
TTL_S = 600
TTL_ERROR_MAX_S = 10
EXPIRY_PROBES_MAX = 12
EXPIRY_ATTEMPTS_MAX = 10


def dead_members(cluster: Cluster) -> list[str]:
    """The addresses of the members whose machines no longer exist."""
    members = cluster.machines[0].members_seen()
    addresses = {f"{machine.host.address}:{QUIC_PORT}" for machine in cluster.machines}
    return [member["address"] for member in members if member["address"] not in addresses]


def unhealed_node(cluster: Cluster, machine: Machine) -> str | None:
    settled = machine.page("/settled")
    if settled.status != 200 or not machine.has_joined:
        return f"{machine.name} has not settled: {settled.text}"
    safety = machine.page("/safe-to-stop")
    site = [one for one in cluster.machines if one.host.site == machine.host.site]
    is_indispensable = len(site) == 2 and INDISPENSABLE in safety.text
    if safety.status != 200 and not is_indispensable:
        return f"{machine.name} is not safe to stop: {safety.text}"
    metrics = machine.page("/metrics")
    if metrics.status != 200:
        return f"{machine.name} gives no metrics: {metrics.text}"
    for name in PASSING_CONDITIONS:
        if value := metric_in(metrics, name, absent=0):
            return f"{machine.name} still reports {name} {value:.0f}"
    return None


def unhealed(cluster: Cluster) -> str | None:
    addresses = {f"{machine.host.address}:{QUIC_PORT}" for machine in cluster.machines}
    for machine in cluster.machines:
        if machine.has_quarantined:
            raise Failure(f"{machine.name} has quarantined its data directory")
        if problem := unhealed_node(cluster, machine):
            return problem
    for machine in cluster.machines:
        members = machine.members_seen()
        alive = {member["address"] for member in members if member["state"] == "alive"}
        if alive != addresses:
            return f"{machine.name} sees {sorted(alive)} alive, instead of {sorted(addresses)}"
    # A removal may wait for an operator, with an alert, if the member might have the last copy of a write.
    dead = dead_members(cluster)
    if dead and "ANSER_CLUSTER_REMOVE_AFTER" in cluster.plan.timers:
        held = max(machine.metric("anser_removal_blocked_members", absent=0) for machine in cluster.machines)
        if held < len(dead):
            return f"the dead members at {dead} are not removed, and no alert says why"
    for machine in cluster.machines:
        if not dead and machine.metric("anser_hints_pending"):
            return f"{machine.name} has undelivered hints"
    return voting_majority(cluster) if len(cluster.sites) >= SITES_FOR_SPREAD_VOTES else None


def voting_majority(cluster: Cluster) -> str | None:
    """A majority of the voters remains after the loss of any one site."""
    status = cluster.run_command("cluster status --json")
    if not status.stdout:
        return f"the cluster gives no status: {status.stderr}"
    votes = {site["name"]: site["voters"] for site in json.loads(status.stdout).get("data_centres", [])}
    if 2 * max(votes.values(), default=0) >= sum(votes.values()):
        return f"the voting majority depends on one site: {votes}"
    return None


def stranded_client(clients: Clients) -> str | None:
    """Every long-lived client works again, in every keyspace."""
    for client in clients.veterans():
        for keyspace in clients.cluster.keyspaces:
            probe = perform(client, Request("put", keyspace, "probe", value="probe"))
            if not probe.is_ok:
                return f"a client cannot write to {keyspace.name}: {probe}"
    return None


def uncollected(cluster: Cluster) -> str | None:
    """No tombstone remains. The intents and commit records of transactions count as tombstones too.

    Only a tombstone that records the dropped reply of a dead gateway may stay. It is due weeks later.
    """
    for machine in cluster.machines:
        metrics = machine.page("/metrics")
        count = metric_in(metrics, "anser_tombstones")
        lines = [line for line in metrics.text.splitlines() if line.startswith(OLDEST_TOMBSTONE)]
        oldest = min(filter(None, (float(line.split()[-1]) for line in lines)), default=0)
        if count and oldest < time.time() + DROPPED_REPLY_DUE_S_MIN:
            due = f"the first is due in {oldest - time.time():.0f} s"
            return f"{machine.name} still has {count:.0f} tombstones, intents or commit records; {due}"
    return None


def check_new_expiry(clients: Clients, keys: list[Key], chance: random.Random) -> None:
    """A wrong clock has left no trace in the keys of that time: a new value expires on time."""
    clocks = [event for event in clients.cluster.events if event.name == "wrong_clock"]
    exposed = [
        key
        for key in keys
        if key.kind != "bank" and any(clock.overlaps(one) for clock in clocks for one in key.operations)
    ]
    client = RedisClient(clients.choose_host("redis", chance), 0)
    for key in chance.sample(exposed, min(len(exposed), EXPIRY_PROBES_MAX)):
        ttl_s = new_ttl(client, key)
        if not TTL_S - TTL_ERROR_MAX_S <= ttl_s <= TTL_S:
            raise Failure(f"a new value that expires in {TTL_S} s has the TTL {ttl_s}\n{key}")
    client.close()


def new_ttl(client: RedisClient, key: Key) -> int:
    for _ in range(EXPIRY_ATTEMPTS_MAX):
        try:
            client.prepare(key.keyspace.database)
            client.call("DEL", key.name)
            client.call("SET", key.name, "new", "EXAT", int(time.time()) + TTL_S)
            return int(client.call("TTL", key.name))
        except (Refused, Unknown) as error:
            problem = str(error)
    raise Failure(f"a key cannot be written after a wrong clock: {problem}\n{key}")


def check_certificates(cluster: Cluster) -> None:
    """Every node that has outlived its first certificate has renewed it, and no log reveals the token."""
    for machine in cluster.machines:
        has_renewed = "loaded new certificates" in machine.log.read_text(errors="replace")
        if now() - machine.joined > cluster.plan.certificate_s and not has_renewed:
            raise Failure(f"{machine.name} has not renewed its certificate")
    secret = (cluster.certs / "token").read_text().split(".")[1]
    for log in cluster.logs.glob("*.log"):
        if secret in log.read_text(errors="replace"):
            raise Failure(f"{log.name} reveals the join token")
