"""A scenario with one fault at a time. The clients that it does not affect must keep succeeding."""

from collections.abc import Callable
from typing import NamedTuple

from cluster import Cluster, Task
from history import LOCAL, Failure, Key, Operation, now, say
from machine import Machine
from network import Host, Impairment, checked_move
from trial import Trial

FAULT_S = 15
MOVES = 5
# The time that the nodes may take to detect a fault. Requests that start earlier may fail.
DETECTION_S = 4
SUCCESS_SHARE_MIN = 0.9
# A busy machine can fail requests too, but not each time.
ATTEMPTS_MAX = 3
# Requests of other workloads may fail for contention.
WORKLOADS = {"values", "redis_strings", "counters", "collections"}


def isolate(cluster: Cluster, victim: Machine) -> Task:
    with cluster.network.impaired(Impairment(lambda *link: victim.host in link, loss=1)):
        yield FAULT_S


def cut_site(cluster: Cluster, victim: Machine) -> Task:
    site = victim.host.site
    with cluster.network.impaired(
        Impairment(lambda *link: [one.site for one in link].count(site) == 1, loss=1)
    ):
        yield FAULT_S


def kill(_: Cluster, victim: Machine) -> Task:
    victim.kill(FAULT_S)
    yield FAULT_S


def pause(_: Cluster, victim: Machine) -> Task:
    victim.pause(FAULT_S)
    yield FAULT_S


def delay_syncs(machines: list[Machine], delay_s: float) -> Task:
    for machine in machines:
        machine.host.delay_syncs(delay_s)
    yield FAULT_S
    for machine in machines:
        machine.host.delay_syncs(0)


def shift_clock(victim: Machine, ahead_s: float) -> Task:
    victim.host.shift_clock(ahead_s)
    yield FAULT_S
    victim.host.shift_clock(0)


def move_clients(cluster: Cluster, move: Callable[[Host], None]) -> Task:
    for _ in range(MOVES):
        for host in cluster.applications:
            with checked_move(host, cluster.office):
                move(host)
        yield FAULT_S / MOVES


def is_elsewhere(_: Key, operation: Operation, victim: Machine) -> bool:
    return operation.host != victim.name


class Case(NamedTuple):
    name: str
    inject: Callable[[Cluster, Machine], Task]
    must_succeed: Callable[[Key, Operation, Machine], bool] = is_elsewhere


# The cases of each layout.
CASES = {
    "five_nodes": [
        Case("cut", isolate),
        Case("kill", kill),
        Case("pause", pause),
        Case("slow_disk", lambda cluster, _: delay_syncs(cluster.machines, 0.2), lambda *_: True),
        Case("slow_disk", lambda _, victim: delay_syncs([victim], 3)),
        Case("wrong_clock", lambda _, victim: shift_clock(victim, 1200)),
        Case("wrong_clock", lambda _, victim: shift_clock(victim, -1200)),
        Case("new_client_port", lambda cluster, _: move_clients(cluster, cluster.network.change_ports)),
        Case("new_client_address", lambda cluster, _: move_clients(cluster, Host.change_address)),
    ],
    # Both sides of the cut serve at local levels, and converge afterwards.
    "three_sites": [Case("cut", cut_site, lambda key, *_: key.keyspace == LOCAL)],
}


def shortfall(keys: list[Key], case: Case, victim: Machine, started: float) -> str | None:
    for keyspace in dict.fromkeys(key.keyspace for key in keys):
        operations = [
            operation
            for key in keys
            if key.keyspace == keyspace and key.workload in WORKLOADS
            for operation in key.operations
            if started + DETECTION_S < operation.started < started + FAULT_S
            and operation.action != "swap"
            and case.must_succeed(key, operation, victim)
        ]
        failed = [operation for operation in operations if not operation.is_ok]
        summary = (
            f"{len(operations) - len(failed)} of {len(operations)} requests to {keyspace.name} succeeded"
        )
        is_expected = case.must_succeed(Key("", keyspace, ""), Operation("", 0, 0), victim)
        if is_expected:
            say(summary)
        if is_expected and (not operations or len(failed) > (1 - SUCCESS_SHARE_MIN) * len(operations)):
            return "\n  ".join([f"during the fault {case.name}, only {summary}", *map(str, failed)])
    return None


def run(trial: Trial) -> None:
    cases = CASES[trial.cluster.plan.layout]
    for case in cases:
        for _ in range(ATTEMPTS_MAX):
            victim = trial.chance.choice(trial.cluster.machines)
            with trial.episode() as keys:
                started = now()
                with trial.cluster.event(case.name, f"case {cases.index(case) + 1}, at {victim.name}"):
                    trial.scheduler.complete("the fault", [case.inject(trial.cluster, victim)], 2 * FAULT_S)
            problem = shortfall(keys.all, case, victim, started)
            if not problem:
                break
        else:
            raise Failure(problem)
