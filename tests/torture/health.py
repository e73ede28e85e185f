"""What a cluster must reach by itself after its faults have ended."""

import json
import random
import time

from calls import Refused, Request, Unknown
from clients import Clients, perform
from cluster import Cluster
from history import Failure, Key, now
from machine import QUIC_PORT, Machine
from redis_client import RedisClient

TTL_S = 600
TTL_ERROR_MAX_S = 10
EXPIRY_PROBES_MAX = 12
EXPIRY_ATTEMPTS_MAX = 10


def members_seen_by(machine: Machine) -> list[dict[str, str]]:
    view = machine.page("/api/v1/cluster")
    # A node that is no member lists none.
    return json.loads(view.text).get("members", []) if view.status == 200 else []


def dead_members(cluster: Cluster) -> list[str]:
    """The addresses of the members whose machines no longer exist."""
    members = members_seen_by(cluster.machines[0])
    addresses = {f"{machine.host.address}:{QUIC_PORT}" for machine in cluster.machines}
    return [member["address"] for member in members if member["address"] not in addresses]


def unhealed(cluster: Cluster) -> str | None:
    addresses = {f"{machine.host.address}:{QUIC_PORT}" for machine in cluster.machines}
    for machine in cluster.machines:
        if machine.has_quarantined:
            raise Failure(f"{machine.name} has quarantined its data directory")
        # It is ready, no replica is moving, and all other replicas of its partitions are intact.
        safety = machine.page("/safe-to-stop")
        if safety.status != 200 or not machine.has_joined:
            return f"{machine.name} is not safe to stop: {safety.text}"
    for machine in cluster.machines:
        members = members_seen_by(machine)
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
    """No tombstone remains. The intents and commit records of transactions count as tombstones too."""
    for machine in cluster.machines:
        if count := machine.metric("anser_tombstones"):
            return f"{machine.name} still has {count:.0f} tombstones, intents or commit records"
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
